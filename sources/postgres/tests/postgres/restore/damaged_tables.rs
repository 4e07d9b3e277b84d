//! Restores of layers that omit a damaged table.

use holdfast_postgres_testing::{Options, Server};
use holdfast_source::{LoggedRestore, LoggedSource};
use holdfast_types::{ErrorCode, HoldId, TableName, Target};

use crate::collection::Chain;
use crate::restore::history::now;
use crate::restore::{member, renamed, restorer, rows_of};

/// A table with out-of-line values, which are not logged when `n` is updated.
const SOURCE: &str = "CREATE TABLE doc (id int PRIMARY KEY, n int, body text); ALTER TABLE doc ALTER body SET STORAGE EXTERNAL;
    INSERT INTO doc SELECT i, 0, repeat(md5(i::text), 200) FROM generate_series(1, 40) i; CREATE VIEW seen AS SELECT n FROM doc;
    CREATE TABLE good (id int PRIMARY KEY, n int); INSERT INTO good SELECT i, 0 FROM generate_series(1, 100) i";

const VALUES: &str = "(SELECT reltoastrelid FROM pg_class WHERE oid = 'doc'::regclass)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn everything_but_a_damaged_table_comes_back() {
    let server = Server::start_alike(Options::default().set("autovacuum", "off"));
    let database = server.create_database("part");
    server.psql(&database, SOURCE);
    let source = member(&server, "damaged");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 41, target(), false, |_| {}).await;
    let before = server.overwrite_page(&database, VALUES, 0, &[0; 8192]);
    let good = "SELECT md5(string_agg(g::text, ',' ORDER BY id)) FROM good g";
    server.psql(
        &database,
        "UPDATE doc SET id = -id WHERE id < 4; UPDATE good SET n = 1 WHERE id < 9",
    );
    let inside = (922, Some(now(&server)), server.psql(&database, good));
    server.psql(&database, "DELETE FROM good WHERE id > 30");
    store.backup(&source, 41, target(), true, |_| {}).await;
    let end = (921, None, server.psql(&database, good));
    for (job, as_of, truth) in [end, inside] {
        let name = format!("{database}_{job}");
        let restore = renamed(job, &database, &name, as_of);
        let restored = store.restore(&restorer(&server), &restore).await;
        restored.unwrap_or_else(|fault| panic!("{as_of:?}: {fault}"));
        let there = "SELECT string_agg(relname, ' ') FROM pg_class WHERE relkind IN ('r', 'v') AND relnamespace = 'public'::regnamespace";
        assert_eq!(server.psql(&name, there), "good", "{as_of:?}");
        assert_eq!(server.psql(&name, good), truth, "{as_of:?}");
        let notes = restore.notes.take_all();
        let named = notes.iter().any(|note| {
            note.is_problem
                && note
                    .text
                    .contains("table public.doc is missing: the backup")
        });
        assert!(named, "{notes:#?}");
    }
    // Once repaired, the table is restored again, even if the layer that lacks it was merged with
    // the next one.
    server.overwrite_page(&database, VALUES, 0, &before);
    // The server has marked the index entries of the lost values as dead.
    server.psql(&database, "REINDEX TABLE doc");
    store.backup(&source, 41, target(), false, |_| {}).await;
    source.release(HoldId(41)).await.expect("released");
    let merged = store.merge(&source, 1..=2).await;
    for (job, chain) in [(923, &store), (924, &merged)] {
        let name = format!("{database}_{job}");
        let restore = renamed(job, &database, &name, None);
        let restored = chain.restore(&restorer(&server), &restore).await;
        restored.expect("restored");
        assert_eq!(rows_of(&server, &name), rows_of(&server, &database));
    }
}

/// A partitioned table's rows are all in its partitions. When named, it is restored completely or
/// not at all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_table_without_a_partition_is_refused_by_name() {
    let server = Server::start_alike(Options::default().set("autovacuum", "off"));
    let database = server.create_database("parted");
    server.psql(
        &database,
        "CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (1000);
         CREATE TABLE high PARTITION OF p FOR VALUES FROM (1000) TO (2000); INSERT INTO p SELECT i, md5(i::text) FROM generate_series(0, 1999) i",
    );
    server.overwrite_page(&database, "'low'", 2, &[0xff; 24]);
    let source = member(&server, "parted");
    let mut store = Chain::default();
    let table = TableName {
        database: database.clone(),
        table: "public.p".to_owned(),
    };
    let target = || Target::Tables(vec![table.clone()]);
    store.backup(&source, 42, target(), false, |_| {}).await;
    source.release(HoldId(42)).await.expect("released");
    let name = format!("{database}_again");
    let mut restore = LoggedRestore {
        target: target(),
        ..renamed(925, &database, &name, None)
    };
    let refused = restorer(&server).begin(&restore, &store).await;
    let refused = refused.expect_err("half of its rows are missing");
    assert_eq!(refused.code, ErrorCode::NotCovered, "{refused}");
    assert!(refused.message.contains("public.low"), "{refused}");
    restore.options.exclude.tables = vec!["public.low".to_owned()];
    let restored = store.restore(&restorer(&server), &restore).await;
    restored.expect("restored");
    let rows = "SELECT count(*) FROM p WHERE id >= 1000";
    assert_eq!(server.psql(&name, rows), "1000");
}
