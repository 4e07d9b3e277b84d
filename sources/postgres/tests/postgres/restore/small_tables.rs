//! Many small tables are loaded in one transaction, each exactly once.

use holdfast_postgres::backup::Limits;
use holdfast_postgres::layer::catalog::DatabaseCatalog;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, HoldId, KeyRange, Lsn, Position, Relation, TableName, Target};

use crate::collection::Chain;
use crate::restore::driver::LoadCounter;
use crate::restore::{contents, member, member_with, renamed, restorer};

/// More tables than fit into one transaction. Some of them are loaded individually.
const TABLES: &str = "
DO $$ BEGIN FOR i IN 1..200 LOOP
  EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY, v text, at timestamptz DEFAULT ''2026-01-01'')', i);
  EXECUTE format('INSERT INTO t%s SELECT g, ''ä'' || g FROM generate_series(1, %s) g', i, i % 9);
END LOOP; END $$;
CREATE TABLE loose (v text); INSERT INTO loose VALUES ('a'), ('a');
CREATE TABLE named (id int PRIMARY KEY, c regclass); INSERT INTO named VALUES (1, 't1');
CREATE TABLE bare (); INSERT INTO bare DEFAULT VALUES;
CREATE UNLOGGED TABLE fleeting (id int PRIMARY KEY); INSERT INTO fleeting VALUES (1);
CREATE TYPE pair AS (a int, b text);
CREATE TABLE paired (id int PRIMARY KEY, p pair, l pair[]); INSERT INTO paired VALUES (1, (1, 'x'), ARRAY[(2, 'y')::pair]);
";

const CHANGES: &str = "UPDATE t1 SET v = 'new'; DELETE FROM t2; INSERT INTO t9 VALUES (1, 'first'); TRUNCATE t3; DROP TABLE t4;
    UPDATE t5 SET id = -id; CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1); UPDATE paired SET p.a = 7";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn workers_and_the_server_are_killed_and_every_row_is_there_once() {
    let server = Server::start_alike(Options::default());
    let database = server.create_database("together");
    server.psql(&database, TABLES);
    let source = member_with(&server, "together", Limits::default());
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 3, target(), false, |_| {}).await;
    let first = contents(&server, &database);
    server.psql(&database, CHANGES);
    store.backup(&source, 3, target(), true, |_| {}).await;
    source.release(HoldId(3)).await.expect("released");
    let truth = contents(&server, &database);

    let name = format!("{database}_again");
    let restore = renamed(701, &database, &name, None);
    let mut stops = 0;
    for stop_at in 1.. {
        let mut progress = LoadCounter {
            stop_at: Some(stop_at),
            ..LoadCounter::default()
        };
        // Each attempt is a new worker.
        match store
            .load(&restorer(&server), &restore, &mut progress)
            .await
        {
            Ok(_) => break,
            Err(fault) => assert_eq!(fault.code, ErrorCode::Cancelled, "{fault}"),
        }
        stops += 1;
        if stops == 2 {
            server.kill();
            server.launch();
        }
    }
    assert!((4..60).contains(&stops), "{stops} steps for 200 tables");
    let worker = restorer(&server);
    worker.finish(&restore, &store).await.expect("finished");
    assert_eq!(contents(&server, &name), truth);

    // Restore only the first layer, without interruption.
    let older = Chain(store.0[..1].to_vec());
    let name = format!("{database}_older");
    let restore = renamed(702, &database, &name, None);
    let restored = older.restore(&restorer(&server), &restore).await;
    restored.expect("restored");
    assert_eq!(contents(&server, &name), first);

    // A release without batching loaded some tables individually, and this one resumes the restore.
    let name = format!("{database}_apart");
    let restore = renamed(704, &database, &name, None);
    let worker = restorer(&server);
    worker.begin(&restore, &older).await.expect("begun");
    let catalog = DatabaseCatalog::decode(&older.0[0].catalogs()[0]).expect("a catalog");
    for entry in catalog.relations.iter().take(12) {
        let relation = Relation {
            id: catalog.relation_id(entry.layout.oid),
            name: TableName {
                database: database.clone(),
                table: entry.layout.name.clone(),
            },
            created_at: Position::Lsn(Lsn::ZERO),
            dropped_at: None,
            definition: Vec::new(),
        };
        let mut progress = LoadCounter::default();
        let all = KeyRange::all();
        let loaded = worker.load(&restore, &relation, all, &older, &mut progress);
        loaded.await.expect("loaded");
    }
    worker.finish(&restore, &older).await.expect("finished");
    assert_eq!(contents(&server, &name), first);
}

/// Many plain tables, plus an index that the server refuses to rebuild, and functions in an index
/// and a check that depend on a search path.
const PARTICULAR: &str = "
DO $$ BEGIN FOR i IN 1..70 LOOP
  EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY, v int UNIQUE)', i);
  EXECUTE format('INSERT INTO t%s SELECT g, g FROM generate_series(1, 3) g', i);
END LOOP; END $$;
CREATE FUNCTION picky(v int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
  IF current_setting('picky.is_calm', true) IS DISTINCT FROM 'yes' THEN RAISE 'not now'; END IF; RETURN v; END $$;
SET picky.is_calm = 'yes';
CREATE INDEX picky_index ON t7 (picky(v));
CREATE SCHEMA tools;
CREATE FUNCTION tools.half(v int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT v / 2';
SET search_path = public, tools;
CREATE FUNCTION quarter(v int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT half(half(v))';
CREATE TABLE counted (id int PRIMARY KEY, v int CHECK (quarter(v) < 9));
CREATE INDEX counted_quarter ON counted (quarter(v));
INSERT INTO counted SELECT i, i FROM generate_series(1, 9) i;
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn what_is_refused_of_one_small_table_is_named_and_the_others_hold() {
    let server = Server::of_test();
    let database = server.create_database("particular");
    server.psql(
        &database,
        &format!("ALTER DATABASE {database} SET search_path = public, tools"),
    );
    server.psql(&database, PARTICULAR);
    let source = member_with(server, "particular", Limits::default());
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 4, target, false, |_| {}).await;
    source.release(HoldId(4)).await.expect("released");

    let name = format!("{database}_again");
    let restore = renamed(703, &database, &name, None);
    let restored = store.restore(&restorer(server), &restore).await;
    restored.expect("restored");
    assert_eq!(contents(server, &name), contents(server, &database));
    let notes = restore.notes.take_all().into_iter();
    let problems: Vec<String> = notes
        .filter(|note| note.is_problem)
        .map(|note| note.text)
        .collect();
    assert!(!problems.is_empty());
    let are_of_it = problems
        .iter()
        .all(|problem| problem.contains("picky_index"));
    assert!(are_of_it, "{problems:#?}");
    let indexes = "SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' AND indexname <> 'picky_index' ORDER BY 1";
    assert_eq!(server.psql(&name, indexes), server.psql(&database, indexes));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_of_one_part_needs_no_vacuum() {
    let server = Server::of_test();
    let database = server.create_database("frozen");
    server.psql(&database, "CREATE TABLE t (id int PRIMARY KEY) WITH (autovacuum_enabled = off); INSERT INTO t SELECT generate_series(1, 900)");
    let source = member(server, "frozen");
    let mut chain = Chain::default();
    chain
        .backup(
            &source,
            4705,
            Target::Databases(vec![database.clone()]),
            false,
            |_| {},
        )
        .await;
    source.release(HoldId(4705)).await.expect("released");
    let name = format!("{database}_again");
    chain
        .restore(&restorer(server), &renamed(4705, &database, &name, None))
        .await
        .expect("restored");
    let pages = "SELECT reltuples, relallvisible = relpages FROM pg_class WHERE relname = 't'";
    assert_eq!(server.psql(&name, pages), "900|t");
}
