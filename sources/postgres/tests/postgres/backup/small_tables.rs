//! Small relations. A full backup copies them at its end, many per statement, into shared objects.

use bytes::Bytes;
use holdfast_postgres::backup::Limits;
use holdfast_postgres::layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres::server::tuple::{Field, Tuple};
use holdfast_postgres_testing::{Options, Server, Version, connect};
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, Exclusions};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::backup::support::{Job, limits};
use crate::collection::SharedLayer;

/// Every kind of relation and column that needs special handling, among many plain ones.
const KINDS: &str = "
DO $$ BEGIN FOR i IN 1..150 LOOP
  EXECUTE format('CREATE TABLE plain_%s (id int PRIMARY KEY, v text)', i);
  EXECUTE format('INSERT INTO plain_%s SELECT g, repeat(''v'', g) FROM generate_series(1, %s) g', i, i % 7);
END LOOP; END $$;
CREATE TYPE mood AS ENUM ('glad', 'sad');
CREATE TYPE place AS (x int, y text);
CREATE TABLE kinds (id int PRIMARY KEY, m mood, p place, a int[], r int4range, n numeric, j jsonb, c regclass,
  twice int GENERATED ALWAYS AS (id * 2) STORED, gone int, d date DEFAULT '2026-01-01');
ALTER TABLE kinds DROP gone;
INSERT INTO kinds VALUES (1, 'sad', (1, 'one'), '{1,2,NULL}', '[1,5)', 1.50, '{\"a\": 1}', 'kinds'); INSERT INTO kinds (id) VALUES (2);
CREATE TABLE loose (v int, \"odd \"\"name\" text);
INSERT INTO loose VALUES (1, 'a'), (1, 'a'), (NULL, NULL);
CREATE TABLE bare ();
INSERT INTO bare DEFAULT VALUES; INSERT INTO bare DEFAULT VALUES;
CREATE UNLOGGED TABLE fleeting (id int PRIMARY KEY); INSERT INTO fleeting VALUES (1);
CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE heir (more int) INHERITS (parent);
INSERT INTO parent VALUES (1); INSERT INTO heir VALUES (2, 3);
CREATE SCHEMA tools;
CREATE FUNCTION tools.half(v int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT v / 2';
SET search_path = public, tools;
CREATE FUNCTION quarter(v int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT half(half(v))';
CREATE TABLE counted (id int PRIMARY KEY, v int); CREATE INDEX counted_quarter ON counted (quarter(v));
INSERT INTO counted SELECT i, i FROM generate_series(1, 9) i;
CREATE TABLE large (id int PRIMARY KEY, v text); ALTER TABLE large ALTER v SET STORAGE EXTERNAL;
INSERT INTO large SELECT i, repeat('x', 1000) FROM generate_series(1, 2000) i;
";

fn usual() -> Limits {
    Limits {
        small_relation: Limits::default().small_relation,
        ..limits()
    }
}

fn objects(job: &Job, layer: usize) -> usize {
    let layer = job.chain.0[layer].get();
    layer.tuples.len() + layer.rows.len()
}

async fn newest(job: &Job) -> DatabaseCatalog {
    let mut catalogs = job.catalogs().await.pop().expect("a layer");
    catalogs.pop().expect("a database")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn objects_follow_the_bytes_and_not_the_tables() {
    let server = Server::of_test();
    let database = server.create_database("kinds");
    server.psql(&database, KINDS);
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 61, usual());
    let planned = job.member.begin(&job.backup(false)).await.expect("a plan");
    let cut: Vec<&str> = planned
        .iter()
        .filter(|planned| !planned.settles)
        .map(|planned| planned.relation.name.table.as_str())
        .collect();
    assert_eq!(cut, ["public.large"], "only a large table has spans");
    job.run(false).await.expect("a full");
    // With this index, no query on the table can be planned under an empty search path. The
    // comparison runs such a query.
    server.psql(&database, "DROP INDEX counted_quarter");
    job.compare(&[&database]).await;
    let catalog = newest(&job).await;

    let content = |catalog: &DatabaseCatalog, name: &str| {
        let mut entries = catalog.relations.iter();
        let entry = entries.find(|entry| entry.layout.name == name);
        entry.expect(name).content.clone()
    };
    for name in ["plain_1", "kinds", "loose", "bare", "heir", "counted"] {
        let content = content(&catalog, name);
        assert!(matches!(content, Content::Shared { .. }), "{name}");
    }
    assert!(content(&catalog, "plain_7").is_whole(), "without rows");
    // The store also contains unreferenced objects from the killed settling attempt.
    assert!(objects(&job, 0) < 40, "{}", objects(&job, 0));

    // From now on they are tracked by their changes. Unchanged tables produce no objects.
    job.run(false).await.expect("an incremental of nothing");
    let unchanged = newest(&job).await;
    assert_eq!(content(&unchanged, "plain_1"), Content::Continued);
    assert!(unchanged.rows.is_empty());
    server.psql(
        &database,
        "UPDATE plain_1 SET v = 'new'; DELETE FROM plain_2 WHERE id = 1; INSERT INTO plain_7 VALUES (1, 'first'); TRUNCATE plain_3;
         ALTER TABLE plain_4 RENAME TO renamed; DROP TABLE plain_5; CREATE TABLE plain_5 (id int PRIMARY KEY); INSERT INTO plain_5 VALUES (5);
         ALTER TABLE plain_6 ADD w int DEFAULT 7; VACUUM FULL plain_8; INSERT INTO loose VALUES (2, 'b'); UPDATE kinds SET m = 'glad'",
    );
    job.run(true).await.expect("an incremental");
    job.compare(&[&database]).await;
    job.member.release(job.hold).await.expect("released");
}

/// An incremental measures only the tables that it copies. The server's estimates are all zero here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_grew_is_not_copied_as_a_small_one() {
    let server = Server::of_test();
    let database = server.create_database("grown");
    let create = |name: &str| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, v text) WITH (autovacuum_enabled = off);
             ALTER TABLE {name} ALTER v SET STORAGE EXTERNAL;"
        )
    };
    server.psql(
        &database,
        &["altered", "unkeyed", "small"].map(create).concat(),
    );
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 6101, usual());
    job.run(false).await.expect("a full");
    server.psql(&database, &create("added"));
    server.psql(
        &database,
        "INSERT INTO added SELECT i, repeat('x', 20000) FROM generate_series(1, 100) i;
         INSERT INTO altered TABLE added; ALTER TABLE altered ADD w float DEFAULT random();
         INSERT INTO unkeyed TABLE added; ALTER TABLE unkeyed DROP CONSTRAINT unkeyed_pkey;
         INSERT INTO small VALUES (1); ALTER TABLE small ADD w int DEFAULT 7",
    );
    job.run(false).await.expect("an incremental");
    job.compare(&[&database]).await;
    for entry in newest(&job).await.relations {
        let name = entry.layout.name;
        assert!(entry.content.is_whole(), "{name}");
        let is_shared = matches!(entry.content, Content::Shared { .. });
        assert_eq!(is_shared, name == "small", "{name}");
    }
    job.member.release(job.hold).await.expect("released");
}

/// Journals all writes into a table without a key, in the order of each row's changes. The journal
/// is also copied under the final snapshot, so it shows what the other tables must contain at that
/// point.
const WATCHED: &str = "
CREATE SEQUENCE nth;
CREATE TABLE journal (nth bigint, relation oid, op text, id int, v int);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF TG_OP = 'TRUNCATE' THEN INSERT INTO journal VALUES (nextval('nth'), TG_RELID, 'T'); RETURN NULL; END IF;
  IF TG_OP <> 'INSERT' THEN INSERT INTO journal VALUES (nextval('nth'), TG_RELID, 'D', OLD.id); END IF;
  IF TG_OP <> 'DELETE' THEN INSERT INTO journal VALUES (nextval('nth'), TG_RELID, 'P', NEW.id, NEW.v); END IF;
  RETURN NULL; END $$;
CREATE PROCEDURE make(name text) LANGUAGE plpgsql AS $$ BEGIN
  EXECUTE format('CREATE TABLE %I (id int PRIMARY KEY, v int)', name);
  EXECUTE format('CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON %I FOR EACH ROW EXECUTE FUNCTION note()', name);
  EXECUTE format('CREATE TRIGGER note_all AFTER TRUNCATE ON %I FOR EACH STATEMENT EXECUTE FUNCTION note()', name);
  EXECUTE format('INSERT INTO %I SELECT i, i FROM generate_series(1, 20) i', name);
END $$;
DO $$ BEGIN FOR i IN 0..79 LOOP CALL make('s' || i); END LOOP; END $$;
";

/// The number of steps that a writer runs during one backup, however long they take.
const STEPS: u64 = 400;

/// The maximum attempts per backup. A real job also retries if tables keep changing.
const TRIES: usize = 10;

/// Changes rows, and at first also tables. Early attempts may have to be repeated, and the last
/// attempt still sees concurrent row changes.
async fn disturb(server: &'static Server, database: String, seed: u64) {
    let client = connect(server, &database).await;
    let mut n = seed;
    for step in 0..STEPS {
        n = n.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let one = (n >> 33) % 80;
        let other = (n >> 40) % 80;
        let id = (n >> 48) % 30;
        let sql = match step {
            30 | 130 => format!("BEGIN; TRUNCATE s{one}; INSERT INTO s{one} VALUES (1, 1); COMMIT"),
            55 | 155 => format!(
                "BEGIN; ALTER TABLE s{one} RENAME TO tmp{seed}; ALTER TABLE s{other} RENAME TO s{one};
                 ALTER TABLE tmp{seed} RENAME TO s{other}; COMMIT"
            ),
            80 | 180 => format!("VACUUM FULL s{one}"),
            105 | 205 => format!("BEGIN; DROP TABLE s{one}; CALL make('s{one}'); COMMIT"),
            _ => format!(
                "BEGIN; UPDATE s{one} SET v = v + 1 WHERE id > {id}; DELETE FROM s{other} WHERE id = {id};
                 INSERT INTO s{other} VALUES ({id} + 30, {one}) ON CONFLICT DO NOTHING; COMMIT"
            ),
        };
        // Two writers may deadlock.
        if client.batch_execute(&sql).await.is_err() {
            client.batch_execute("ROLLBACK").await.expect("a session");
        }
        tokio::time::sleep(Duration::from_millis(4)).await;
    }
}

/// Takes a backup as a job does.
async fn take(job: &mut Job, history: bool) {
    for _ in 0..TRIES {
        match job.run(history).await {
            Ok(()) => return,
            Err(fault) => assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}"),
        }
    }
    panic!("{TRIES} tries came to no end");
}

/// Returns the bytes of each column of a row.
fn numbers(row: &[u8], columns: usize) -> Vec<Option<Vec<u8>>> {
    let tuple = Tuple::parse(row.to_vec().into(), columns).expect("a row");
    let value = |field| match field {
        Field::Value(bytes) => Some(bytes.to_vec()),
        _ => None,
    };
    tuple.fields().map(value).collect()
}

/// Compares every table with its journal entries.
async fn follow_their_journal(job: &Job, database: &str) -> usize {
    type Rows = BTreeMap<Option<Vec<u8>>, Option<Vec<u8>>>;
    let content = job.content().await;
    let journal = &content[&format!("{database}.public.journal")];
    let mut entries: Vec<_> = journal.iter().map(|row| numbers(row, 5)).collect();
    entries.sort();
    let mut truth: BTreeMap<Vec<u8>, Rows> = BTreeMap::new();
    for entry in &entries {
        let rows = truth
            .entry(entry[1].clone().expect("a relation"))
            .or_default();
        match entry[2].as_deref() {
            Some(b"T") => rows.clear(),
            Some(b"D") => drop(rows.remove(&entry[3])),
            _ => drop(rows.insert(entry[3].clone(), entry[4].clone())),
        }
    }
    let mut compared = 0;
    for entry in newest(job).await.relations {
        let layout = &entry.layout;
        if !layout.name.starts_with('s') {
            continue;
        }
        let rows = content[&format!("{database}.{}", layout.display_name())].iter();
        let rows = rows.map(|row| numbers(row, 2));
        let rows: Rows = rows.map(|row| (row[0].clone(), row[1].clone())).collect();
        let expected = &truth[&layout.oid.0.to_be_bytes().to_vec()];
        assert!(rows == *expected, "{} differs", layout.display_name());
        compared += 1;
    }
    assert_eq!(compared, 80);
    entries.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn small_tables_are_exact_whatever_happens_to_them_meanwhile() {
    let server = Server::of_test();
    let database = server.create_database("watched");
    server.psql(&database, WATCHED);
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 62, usual());
    let mut seen = 0;
    for (number, history) in [false, false, true].into_iter().enumerate() {
        let sql = format!("INSERT INTO s0 VALUES (1000 + {number}, 0)");
        server.psql(&database, &sql);
        let writers: Vec<_> = (1..3)
            .map(|seed| tokio::spawn(disturb(server, database.clone(), seed + 10 * number as u64)))
            .collect();
        take(&mut job, history).await;
        for writer in writers {
            writer.await.expect("a writer");
        }
        let now = follow_their_journal(&job, &database).await;
        assert!(now > seen, "the load goes on");
        seen = now;
    }
    job.member.release(job.hold).await.expect("released");
}

/// Takes a backup of table `t` in snapshot mode. `sql` commits after the first snapshot is taken,
/// and before the table is read.
async fn backup_across(server: &'static Server, sql: &str) -> (Job, String) {
    const IS_READ: &str = "SELECT count(*) > 0 FROM pg_stat_activity
        WHERE wait_event_type = 'Lock' AND query LIKE 'COPY%'";
    let database = server.create_database("across");
    // A locked table cannot be measured, so it needs an estimate of its size.
    server.psql(
        &database,
        "CREATE TABLE t (x int, y int); INSERT INTO t VALUES (1, 2); ANALYZE t",
    );
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 65, usual());
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("a plan");
    let relation = &relations[0].relation;
    let (writer, watcher) = tokio::join!(connect(server, &database), connect(server, &database));
    let begun = writer.batch_execute(&format!("BEGIN; LOCK t; {sql}")).await;
    begun.expect("locked");
    let committing = async {
        let is_read = async || watcher.query_one(IS_READ, &[]).await.expect("an answer");
        while !is_read().await.get::<_, bool>(0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        writer.batch_execute("COMMIT").await.expect("committed");
    };
    let layer = SharedLayer::default();
    let mut span = layer.span(relation.id, Bytes::new(), None);
    let settling = async {
        let settled = job.member.settle(&backup, relation, &[], &mut span).await;
        settled.expect("settled");
    };
    tokio::join!(settling, committing);
    span.settled();
    job.chain.0.push(layer);
    (job, database)
}

/// Rows are read by the names of their columns, which do not follow the snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_column_that_took_another_ones_name_is_not_read_in_its_place() {
    let options = Options::of(Version::V15).set("wal_level", "replica");
    // The read must not give way before the writer commits.
    let options = options.set("deadlock_timeout", "100s");
    let server = Server::start(options).keep_for_test();
    for sql in [
        "ALTER TABLE t RENAME x TO z; ALTER TABLE t RENAME y TO x; ALTER TABLE t RENAME z TO y",
        "ALTER TABLE t DROP x, ADD x int DEFAULT 7",
    ] {
        let (job, database) = backup_across(server, sql).await;
        job.compare(&[&database]).await;
    }

    let (job, _) = backup_across(server, "CREATE TABLE unrelated (id int)").await;
    let relations = newest(&job).await.relations;
    assert_eq!(relations.len(), 1, "the first snapshot is kept");
    assert!(matches!(relations[0].content, Content::Shared { .. }));
}

/// The table's rows vanish from each snapshot soon after it is taken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_table_that_is_truncated_all_the_time_keeps_no_backup_from_its_end() {
    let server = Server::of_test();
    let database = server.create_database("restless");
    server.psql(
        &database,
        "CREATE TABLE restless (id int PRIMARY KEY, v int); INSERT INTO restless VALUES (1, 0), (2, 0), (3, 0);
         CREATE TABLE calm (id int PRIMARY KEY); INSERT INTO calm VALUES (1)",
    );
    let client = connect(server, &database).await;
    let writer = tokio::spawn(async move {
        for v in 1..2000 {
            let sql = format!(
                "BEGIN; TRUNCATE restless; INSERT INTO restless SELECT i, {v} FROM generate_series(1, 3) i; COMMIT"
            );
            client.batch_execute(&sql).await.expect("truncated");
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
    });
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 64, usual());
    take(&mut job, false).await;
    assert!(!writer.is_finished(), "the backup waited for the table");
    writer.abort();
    let content = job.content().await;
    let rows = content[&format!("{database}.public.restless")].iter();
    let rows: Vec<_> = rows.map(|row| numbers(row, 2)).collect();
    assert_eq!(rows.len(), 3);
    assert!(rows.iter().all(|row| row[1] == rows[0][1]), "{rows:?}");
    assert_eq!(content[&format!("{database}.public.calm")].len(), 1);
    job.member.release(job.hold).await.expect("released");
}

#[tokio::test]
async fn what_is_left_out_goes_with_no_others() {
    let server = Server::of_test();
    let database = server.create_database("without");
    server.psql(
        &database,
        "DO $$ BEGIN FOR i IN 1..5 LOOP EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY)', i);
           EXECUTE format('INSERT INTO t%s VALUES (%s)', i, i); END LOOP; END $$",
    );
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 65, usual());
    job.options.exclude = Exclusions {
        tables: vec!["t3".to_owned()],
        ..Exclusions::default()
    };
    for history in [false, true] {
        job.run(history).await.expect("a backup");
        let names: Vec<String> = job.content().await.into_keys().collect();
        let expected = [1, 2, 4, 5].map(|i| format!("{database}.public.t{i}"));
        assert_eq!(names, expected);
        server.psql(&database, "DELETE FROM t1; DELETE FROM t3");
    }
    job.member.release(job.hold).await.expect("released");
}
