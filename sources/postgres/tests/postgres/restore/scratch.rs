//! Restore tests, which must leave the rest of the server alone.

use holdfast_postgres::backup::Limits;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::RestorePurpose;
use holdfast_source::{LoggedRestore, LoggedSource};
use holdfast_types::{ErrorCode, JobId, RestoreTest, ScratchMark, Target};
use std::time::Duration;

use crate::collection::Chain;
use crate::restore::driver::LoadCounter;
use crate::restore::{hidden, member, member_with, renamed, restorer};

const JOB: u64 = 950;
const MARK: &str = "1000000005";

/// Objects that would act outside their database if they were restored.
const LIVELY: &str = "CREATE VIEW failed_jobs AS SELECT * FROM cron.job_run_details;
    CREATE MATERIALIZED VIEW calls AS SELECT count(*) FROM maintenance.runs;
    CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
    CREATE EVENT TRIGGER on_ddl ON ddl_command_end EXECUTE FUNCTION on_ddl();
    CREATE SUBSCRIPTION listens CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)";

/// The versions of all rows that the databases of a server share, except those of restores.
const GLOBALS: &str =
    "SELECT datname::text, xmin::text FROM pg_database WHERE datname !~ '^holdfast'
    UNION ALL SELECT rolname, xmin::text FROM pg_authid
    UNION ALL SELECT subname, xmin::text FROM pg_subscription
    UNION ALL SELECT setconfig::text, xmin::text FROM pg_db_role_setting ORDER BY 1";

fn test_of(target: Target) -> LoggedRestore {
    let mut restore = renamed(JOB, "", "", None);
    restore.target = target;
    restore.databases.clear();
    restore.options.rights.skip_missing_roles = true;
    restore.purpose = RestorePurpose::Test(RestoreTest {
        scratch: ScratchMark::new(5),
        sample: None,
        is_private: false,
    });
    restore
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_test_changes_and_drops_only_its_own_databases() {
    let options = Options::default()
        .set("shared_preload_libraries", "pg_cron")
        .set("cron.database_name", "jobs");
    let server = Server::start(options);
    server.psql(
        "postgres",
        "CREATE ROLE app; CREATE ROLE gone; CREATE DATABASE jobs; ALTER DATABASE jobs SET work_mem = '8MB'",
    );
    server.psql("jobs", include_str!("../../ordinary/pg_cron.sql"));
    server.psql("jobs", LIVELY);
    let source = member(&server, "scratch");
    let mut store = Chain::default();
    store
        .backup(&source, 41, Target::Source, false, |_| {})
        .await;
    server.psql("postgres", "DROP ROLE gone");
    let before = server.psql("postgres", GLOBALS);

    let restore = test_of(Target::Source);
    let restorer = restorer(&server);
    let sum = store.restore(&restorer, &restore).await.expect("restored");
    assert_eq!(sum.rows.0, 200);
    let notes = restore.notes.take_all();
    assert!(notes.iter().all(|note| !note.is_problem), "{notes:?}");
    assert!(notes.iter().any(|note| note.text.contains("pg_cron")));
    assert_eq!(server.psql("postgres", GLOBALS), before);
    let name = hidden(&server, JOB, &[]);
    assert!(name.ends_with(MARK), "{name}");
    let dormant = "SELECT (SELECT count(*) FROM pg_event_trigger), to_regnamespace('cron'),
        (SELECT relispopulated FROM pg_class WHERE relname = 'calls')";
    assert_eq!(server.psql(&name, dormant), "0||f");
    let again = restorer.finish(&restore, &store).await;
    assert_eq!(again, Ok(sum), "another worker may finish it again");

    // Without its mark, the database is somebody else's.
    let limit = |limit: &str| format!("ALTER DATABASE {name} CONNECTION LIMIT {limit}");
    server.psql("postgres", &limit("-1"));
    let loading = restorer.begin(&restore, &store).await.map(drop);
    for outcome in [loading, restorer.discard(JobId(JOB)).await] {
        let fault = outcome.expect_err("no mark");
        assert!(fault.message.contains("lacks the mark"), "{fault}");
    }
    server.psql("postgres", &limit(MARK));
    restorer.discard(JobId(JOB)).await.expect("dropped");
    assert_eq!(hidden(&server, JOB, &[]), "");
    assert_eq!(server.psql("postgres", GLOBALS), before);

    // The original database must not stand in for a scratch database that is gone.
    let fault = restorer.finish(&restore, &store).await.expect_err("gone");
    assert_eq!(fault.code, ErrorCode::NotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_test_stops_before_its_wal_ends_a_chain() {
    let server = Server::start(Options::default());
    let database = server.create_database("wal");
    server.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
         CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
             IF current_database() ~ '^holdfast' THEN PERFORM pg_sleep(600); END IF; RETURN $1; END $$;
         CREATE INDEX ON t (slow(id))",
    );
    let limits = Limits {
        wal_budget: Some(64 << 20),
        ..Limits::default()
    };
    let source = member_with(&server, "wal", limits);
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store
        .backup(&source, 42, target.clone(), false, |_| {})
        .await;
    let restore = test_of(target.clone());
    let restorer = restorer(&server);
    let mut counter = LoadCounter::default();
    let loaded = store.load(&restorer, &restore, &mut counter).await;
    loaded.expect("loaded");

    let writing = async {
        let building = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        while server.psql("postgres", building) == "0" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let wal = "SELECT pg_logical_emit_message(true, 'p', repeat('x', 36 << 20))";
        server.psql("postgres", wal);
    };
    let (finished, ()) = tokio::join!(source.finish_restore(&restore, &store), writing);
    let fault = finished.expect_err("stopped");
    assert!(fault.message.contains("to protect a chain"), "{fault}");
    source.discard_restore(JobId(JOB)).await.expect("dropped");
    assert_eq!(hidden(&server, JOB, &[]), "");
    // The chain continues.
    store.backup(&source, 42, target, false, |_| {}).await;
}

/// The first table is compared by its checksum. The second has a type of its own, and so is counted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_test_fails_if_a_table_has_lost_a_row() {
    let server = Server::start(Options::default());
    let database = server.create_database("lossy");
    server.psql(
        &database,
        "CREATE TABLE summed (id int PRIMARY KEY); INSERT INTO summed SELECT generate_series(1, 100);
         CREATE TYPE mood AS ENUM ('fine'); CREATE TABLE counted (id int PRIMARY KEY, feeling mood DEFAULT 'fine');
         INSERT INTO counted (id) SELECT generate_series(1, 100)",
    );
    let source = member(&server, "lossy");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database]);
    store
        .backup(&source, 43, target.clone(), false, |_| {})
        .await;
    for table in ["summed", "counted"] {
        let restore = test_of(target.clone());
        let worker = restorer(&server);
        let mut counter = LoadCounter::default();
        let loaded = Box::pin(store.load(&worker, &restore, &mut counter)).await;
        loaded.expect("loaded");
        let name = hidden(&server, JOB, &[]);
        server.psql(&name, &format!("DELETE FROM public.{table} WHERE id = 7"));
        let finished = Box::pin(worker.finish(&restore, &store)).await;
        let fault = finished.expect_err("a row is missing");
        assert_eq!(fault.code, ErrorCode::Corrupted, "{fault}");
        let expected = format!("{table}: 100 rows were loaded, but the target has 99 rows");
        assert!(fault.message.contains(&expected), "{fault}");
        worker.discard(JobId(JOB)).await.expect("dropped");
    }
}
