//! Nothing is held for the length of a table: neither the log, nor a snapshot, nor the server's cache.

use bytes::Bytes;
use holdfast_postgres::backup::Limits;
use holdfast_postgres::layer::catalog::{Content, RelationEntry};
use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_source::{LoggedRelation, LoggedSource};
use holdfast_types::KeyRange;

use crate::backup::support::{Job, limits};
use crate::collection::SharedLayer;
use crate::restore::{contents, renamed, restorer};
use crate::waiting::eventually;

const TABLE: &str = "
    CREATE TABLE t (id int PRIMARY KEY, n int, body text) WITH (fillfactor = 10);
    ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
    INSERT INTO t SELECT i, i, repeat('x', CASE WHEN i % 50 = 0 THEN 3000 ELSE 30 END) FROM generate_series(1, 3000) i";

/// Returns a job that reads every table early.
fn start_job(server: &'static Server, database: &str, hold: u64) -> Job {
    let limits = Limits {
        snapshot_bytes: 0,
        ..limits()
    };
    Job::over(server, &server.dsn("postgres"), database, hold, limits)
}

/// Changes rows in every way, by their keys. One update leaves a large value out of the log.
fn change_rows(job: &Job, database: &str, table: &str, round: usize) {
    let sql = format!(
        "UPDATE {table} SET n = n + 1 WHERE id IN (1, 50 * {round});
         UPDATE {table} SET id = -id WHERE id = 2000 + {round};
         DELETE FROM {table} WHERE id = 2500 + {round};
         INSERT INTO {table} (id, n) VALUES (5000 + {round}, 0)"
    );
    job.server.psql(database, &sql);
}

/// Takes a layer, and calls `during` with 0 before its spans and with 1 after them. Returns its plan.
async fn back_up(job: &mut Job, during: impl Fn(&Job, usize)) -> Vec<LoggedRelation> {
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("a plan");
    let layer = SharedLayer::default();
    during(job, 0);
    job.read_all(&relations, &layer).await;
    during(job, 1);
    let database = &relations.last().expect("a database").relation;
    job.settle(&backup, database, &relations, &layer)
        .await
        .expect("settled");
    job.chain.0.push(layer);
    relations
}

async fn find_entry(job: &Job, table: &str) -> RelationEntry {
    let mut newest = job.catalogs().await.pop().expect("a layer");
    let mut entries = newest.remove(0).relations.into_iter();
    entries
        .find(|entry| entry.layout.name == table)
        .expect("the table")
}

async fn assert_restores(job: &Job, database: &str) {
    let number = job.hold.0 * 100 + job.chain.0.len() as u64;
    let name = format!("{database}_{number}");
    let restore = renamed(number, database, &name, None);
    job.chain
        .restore(&restorer(job.server), &restore)
        .await
        .expect("restored");
    assert_eq!(contents(job.server, &name), contents(job.server, database));
}

/// Asserts that no session has copied from a table since it imported a final snapshot.
fn assert_no_copy_under_a_final_snapshot(server: &Server) {
    let log = server.log();
    let mut importers = std::collections::BTreeSet::new();
    for (pid, statement) in log.lines().filter_map(|line| line.split_once(" LOG:")) {
        if statement.contains("SET TRANSACTION SNAPSHOT") {
            importers.insert(pid);
        } else if statement.contains("BEGIN") {
            importers.remove(pid);
        } else if statement.contains("TO STDOUT") && statement.contains("public") {
            assert!(!importers.contains(pid), "{statement}");
        }
    }
    assert!(!importers.is_empty(), "statements are logged");
}

fn start_logging_server() -> (&'static Server, String) {
    let options = Options::default().set("log_line_prefix", "%p ");
    let server = Server::start_alike(options).keep_for_test();
    let database = server.create_database("large");
    server.psql(&database, TABLE);
    server.psql(
        &database,
        &format!("ALTER DATABASE {database} SET log_statement = 'all'"),
    );
    (server, database)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_scan_and_copy_an_altered_table_while_it_is_written() {
    let (server, database) = start_logging_server();
    let mut job = start_job(server, &database, 750);
    back_up(&mut job, |_, _| {}).await;
    let deploys = [
        ("ALTER TABLE t ADD added int DEFAULT 7", "t", true),
        // The layer's own changes lack this deletion, so all keys must be sorted.
        (
            "ALTER TABLE t RENAME TO u; DELETE FROM u WHERE id = 7",
            "u",
            true,
        ),
        ("ALTER TABLE u ALTER n TYPE bigint USING n * 2", "u", false),
    ];
    for (number, (ddl, table, is_carried)) in deploys.into_iter().enumerate() {
        server.psql(&database, ddl);
        change_rows(&job, &database, table, 3 * number + 1);
        let write = |job: &Job, step| change_rows(job, &database, table, 3 * number + 2 + step);
        assert_eq!(back_up(&mut job, write).await.len(), 2, "{ddl}");
        let content = find_entry(&job, table).await.content;
        assert_eq!(
            matches!(content, Content::Carried { .. }),
            is_carried,
            "{ddl}"
        );
        assert_no_copy_under_a_final_snapshot(server);
        assert_restores(&job, &database).await;
    }
    let notes = job.notes.take().join("\n");
    assert!(!notes.contains("differed"), "{notes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deploy_during_a_backup_is_read_in_ranges_too() {
    let (server, database) = start_logging_server();
    let mut job = start_job(server, &database, 751);
    for layer in 1..=2 {
        let deploy = |job: &Job, step| {
            server.psql(
                &database,
                &format!("ALTER TABLE t ADD c_{layer}_{step} int DEFAULT {layer}"),
            );
            change_rows(job, &database, "t", 2 * layer + step);
        };
        back_up(&mut job, deploy).await;
        assert_no_copy_under_a_final_snapshot(server);
    }
    assert_restores(&job, &database).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn spans_compare_a_table_that_is_written_and_find_a_change_that_the_chain_lacks() {
    let (server, database) = start_logging_server();
    let mut job = start_job(server, &database, 752);
    job.options.compare = true;
    back_up(&mut job, |_, _| {}).await;
    let first = find_entry(&job, "t").await.equal;
    server.psql(&database, "DELETE FROM t WHERE id = 9");
    back_up(&mut job, |job, step| {
        change_rows(job, &database, "t", 1 + step)
    })
    .await;
    let entry = find_entry(&job, "t").await;
    assert_eq!(entry.content, Content::Continued);
    assert!(entry.equal > first, "{entry:?}");

    for (_, blocks) in job.chain.0[0].get().tuples.values_mut() {
        let mut block = blocks[0].to_vec();
        let letter = block.windows(30).rposition(|text| text == [b'x'; 30]);
        block[letter.expect("a body")] = b'y';
        blocks[0] = block.into();
    }
    back_up(&mut job, |job, step| {
        change_rows(job, &database, "t", 3 + step)
    })
    .await;
    let notes = job.notes.take().join("\n");
    assert!(
        notes.contains("the chain has other values than the server"),
        "{notes}"
    );
    assert_no_copy_under_a_final_snapshot(server);
    assert_restores(&job, &database).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_type_that_is_altered_during_a_comparison_does_not_fail_the_backup() {
    let (server, database) = start_logging_server();
    server.psql(
        &database,
        "CREATE TYPE pair AS (a int, b cidr[]); ALTER TABLE t ADD p pair DEFAULT ROW(1, NULL)",
    );
    let mut job = start_job(server, &database, 769);
    back_up(&mut job, |_, _| {}).await;
    job.options.compare = true;
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("a plan");
    assert_eq!(relations.len(), 2, "a span compares the table");
    let layer = SharedLayer::default();

    // The reader learns the old type, and gets its lock after the change.
    let migration = connect(server, &database).await;
    let sql = "BEGIN; LOCK t; ALTER TYPE pair DROP ATTRIBUTE a";
    migration.batch_execute(sql).await.expect("altered");
    let count_locks = || server.log().matches("LOCK TABLE ONLY").count();
    let earlier = count_locks();
    let committing = async {
        while count_locks() == earlier {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        migration.batch_execute("COMMIT").await.expect("committed");
    };
    let table = &relations[0].relation;
    let mut span = layer.span(table.id, Bytes::new(), None);
    let reading = job.member.read(&backup, table, KeyRange::all(), &mut span);
    let (read, ()) = tokio::join!(reading, committing);
    read.expect("the comparison is only given up");
    job.settle_all(&backup, &relations, &layer)
        .await
        .expect("settled");
    job.chain.0.push(layer);
    assert_restores(&job, &database).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_stores_its_log_and_advances_its_slot_while_it_reads() {
    let server = Server::start_alike(Options::default()).keep_for_test();
    for (hold, is_published) in [(753, false), (754, true)] {
        let database = server.create_database("drained");
        server.psql(&database, TABLE);
        server.psql(&database, "CREATE TABLE cards (number text PRIMARY KEY)");
        let mut job = start_job(server, &database, hold);
        job.options.publication = is_published;
        job.options.exclude.tables.push("cards".to_owned());
        let backup = job.backup(false);
        let relations = job.member.begin(&backup).await.expect("a plan");
        let layer = SharedLayer::default();
        job.read_all(&relations, &layer).await;

        // This worker never gets through its span, so the changes are only in the log.
        let crawling = Limits {
            bytes_per_second: Some(1),
            wal_budget: Some(96 << 20),
            ..limits()
        };
        let slow = Job::over(server, &server.dsn("postgres"), &database, hold, crawling);
        let table = &relations[0].relation;
        let mut span = SharedLayer::default().span(table.id, Bytes::new(), None);
        let reading = slow.member.read(&backup, table, KeyRange::all(), &mut span);
        let writing = async {
            for round in 1..=2 {
                change_rows(&job, &database, "t", round);
                server.psql(
                    &database,
                    &format!("INSERT INTO cards VALUES ('secret {round}')"),
                );
                let written = server.psql(
                    "postgres",
                    "SELECT pg_logical_emit_message(true, '', repeat('x', 13 << 20))",
                );
                let passed = format!(
                    "SELECT confirmed_flush_lsn >= '{written}' FROM pg_replication_slots WHERE database = '{database}'"
                );
                eventually(server, "postgres", &passed, "t").await;
            }
        };
        tokio::select! {
            ended = reading => panic!("{ended:?}"),
            () = writing => {}
        }
        assert!(!job.work_files.contains(b"secret"));
        change_rows(&job, &database, "t", 3);
        job.settle_all(&backup, &relations, &layer)
            .await
            .expect("settled");
        job.chain.0.push(layer);
        assert_eq!(find_entry(&job, "t").await.content, Content::Base);
        server.psql(&database, "DROP TABLE cards");
        job.compare(&[&database]).await;
        job.run(false).await.expect("the chain goes on");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_full_leaves_the_applications_pages_in_the_cache() {
    const CACHED: &str = "SELECT count(*) FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('hot') AND relforknumber = 0";
    let options = Options::default()
        .set("shared_buffers", "16MB")
        .set("autovacuum", "off");
    let server = Server::start(options).keep_for_test();
    let database = server.create_database("cache");
    server.psql(
        &database,
        "CREATE EXTENSION pg_buffercache;
         CREATE TABLE big (id int PRIMARY KEY, body text) WITH (fillfactor = 10);
         CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n';
         CREATE FUNCTION four_times(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT public.twice(public.twice(n))';
         CREATE INDEX ON big (four_times(id));
         INSERT INTO big SELECT i, repeat('x', 200) FROM generate_series(1, 45000) i;
         DELETE FROM big WHERE id < 200 OR id BETWEEN 24000 AND 25000;
         CREATE TABLE hot WITH (fillfactor = 10) AS SELECT * FROM big LIMIT 900",
    );
    for (hold, split_tables) in [(755, false), (756, true)] {
        // Another scan has stopped in the middle of the table.
        server.psql(&database, "SELECT body FROM big OFFSET 20000 LIMIT 1");
        let mut job = Job::new(server, &database, hold);
        job.options.split_tables = split_tables;
        let count_cached = |_: &Job, step| {
            if step == 0 {
                server.psql(&database, &"SELECT count(*) FROM hot;".repeat(5));
                return;
            }
            let cached: u32 = server.psql(&database, CACHED).parse().expect("a count");
            assert_eq!(cached >= 270, !split_tables, "{cached} of 300 pages");
        };
        let plan = back_up(&mut job, count_cached).await;
        assert_eq!(plan[0].spans.len() > 1, split_tables);
        job.compare(&[&database]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_table_without_a_key_is_read_before_the_final_snapshot_and_again_if_it_loses_a_row() {
    let (server, database) = start_logging_server();
    server.psql(
        &database,
        "DROP TABLE t;
         CREATE TABLE events AS SELECT n % 7 AS n, repeat('x', 100) AS body FROM generate_series(1, 1000) n;
         CREATE TABLE links AS TABLE events; ALTER TABLE links REPLICA IDENTITY FULL;
         CREATE TABLE tags AS TABLE events; CREATE TABLE visits AS TABLE events",
    );
    let slow = Limits {
        snapshot_bytes: 0,
        bytes_per_second: Some(64 << 10),
        wal_budget: Some(96 << 20),
        ..limits()
    };
    let mut job = Job::over(server, &server.dsn("postgres"), &database, 760, slow);
    let count_copies = |table: &str| {
        let is_copy = |line: &&str| line.contains("TO STDOUT") && line.contains(table);
        server.log().lines().filter(is_copy).count()
    };
    let writing = async {
        while count_copies("events") == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        // This call blocks the backup, which shares its task.
        server.psql(
            &database,
            "INSERT INTO events SELECT * FROM events LIMIT 20; INSERT INTO visits VALUES (1);
             DELETE FROM links WHERE n = 1; UPDATE tags SET n = 9 WHERE n = 1;
             SELECT pg_logical_emit_message(true, '', repeat('x', 13 << 20))",
        );
    };
    tokio::join!(back_up(&mut job, |_, _| {}), writing);

    assert_eq!(
        ["events", "links", "tags", "visits"].map(count_copies),
        [1, 2, 2, 1]
    );
    assert_eq!(find_entry(&job, "events").await.rows, Some(1020));
    assert_restores(&job, &database).await;
    server.psql(&database, "INSERT INTO events VALUES (1)");
    back_up(&mut job, |_, _| {}).await;
    assert_restores(&job, &database).await;
}
