//! Standbys. Replay from the primary cancels their reads, and they lack the primary's slots.

use bytes::Bytes;
use holdfast_postgres::backup::Limits;
use holdfast_postgres_testing::{Options, Server, connect, gated_pg_dump};
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, Relation};
use std::pin::pin;

use crate::backup::support::{Job, limits};
use crate::collection::SharedLayer;
use crate::waiting::{IS_LOCK_AWAITED, eventually, run_until};

pub(crate) async fn follows(primary: &Server, standby: &Server) {
    let end = primary.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    let has_replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{end}'");
    eventually(standby, "postgres", &has_replayed, "t").await;
}

/// Starts a standby whose snapshots have an open transaction for as long as the client lives, so that none
/// is exported.
async fn start_busy_standby(primary: &'static Server) -> (&'static Server, tokio_postgres::Client) {
    let standby = Server::standby_of(primary).keep_for_test();
    let writer = connect(primary, "postgres").await;
    let write = "BEGIN; CREATE TABLE uncommitted ()";
    writer.batch_execute(write).await.expect("a transaction");
    primary.psql("postgres", "CREATE TABLE later ()");
    follows(primary, standby).await;
    (standby, writer)
}

/// The one session changes its encoding between readers, and outlives a reader's error.
#[tokio::test]
async fn one_session_reads_a_busy_standby_past_a_damaged_table() {
    let primary = Server::of_test();
    primary.psql(
        "postgres",
        "CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'",
    );
    primary.psql(
        "latin",
        "CREATE TABLE bad AS SELECT md5(n::text) FROM generate_series(1, 3000) n;
         CREATE TABLE grün AS SELECT 'é' || n AS text FROM generate_series(1, 3000) n;
         SELECT lo_from_bytea(0, 'kept')",
    );
    let (standby, _writer) = start_busy_standby(primary).await;
    standby.overwrite_page("latin", "'bad'", 5, &[0xff; 24]);
    primary.psql("postgres", "CREATE TABLE after_restart ()");
    follows(primary, standby).await;
    let mut jobs = Vec::new();
    for (hold, small_relation) in [(64, 0), (65, 1 << 20)] {
        let limits = Limits {
            small_relation,
            ..limits()
        };
        let mut job = Job::over(standby, &standby.dsn("postgres"), "latin", hold, limits);
        job.run(false).await.expect("a backup");
        let notes = format!("{:?}", job.notes.take_all());
        assert!(notes.contains("one session reads"), "{notes}");
        assert!(notes.contains("public.bad"), "{notes}");
        jobs.push(job);
    }
    primary.psql("latin", "DROP TABLE bad");
    follows(primary, standby).await;
    for job in jobs {
        job.compare(&["latin"]).await;
    }
}

/// pg_dump takes a later snapshot than the one session.
#[tokio::test]
async fn a_schema_that_changes_before_its_dump_on_a_standby_is_read_again() {
    let primary = Server::of_test();
    // The backup must not give way at the lock that holds its pg_dump up.
    primary.psql(
        "postgres",
        "ALTER ROLE postgres SET deadlock_timeout = '100s'",
    );
    let database = primary.create_database("late");
    primary.psql(&database, "CREATE TABLE early AS SELECT 1 AS id");
    let (standby, _writer) = start_busy_standby(primary).await;
    let tools = tempfile::tempdir().expect("a directory");
    let limits = Limits {
        tools: Some(gated_pg_dump(
            standby,
            tools.path().to_str().expect("UTF-8"),
        )),
        ..limits()
    };
    let mut job = Job::over(standby, &standby.dsn("postgres"), &database, 66, limits);
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    let gate = connect(standby, &database).await;
    gate.batch_execute("SELECT pg_advisory_lock(1)")
        .await
        .expect("a lock");
    let altering = async {
        eventually(standby, "postgres", IS_LOCK_AWAITED, "t").await;
        primary.psql(&database, "CREATE TABLE late AS SELECT 2 AS id");
        follows(primary, standby).await;
        drop(gate);
    };
    let layer = SharedLayer::default();
    let settling = relations.iter().find(|relation| relation.settles);
    let settling = job.settle(
        &backup,
        &settling.expect("a database").relation,
        &relations,
        &layer,
    );
    tokio::join!(settling, altering).0.expect("a backup");
    job.chain.0.push(layer);
    job.compare(&[&database]).await;
}

/// Vacuum on the primary removes rows that the standby's backup still sees, so the standby cancels
/// the backup. The error is transient, and the restarted backup of the database is correct.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_on_a_standby_passes() {
    let options = Options::default()
        .set("max_standby_streaming_delay", "200ms")
        .set("hot_standby_feedback", "off");
    let primary = Server::start_alike(options).keep_for_test();
    let database = primary.create_database("conflict");
    primary.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY, v text) WITH (autovacuum_enabled = off); INSERT INTO t SELECT i, repeat(md5(i::text), 10) FROM generate_series(1, 12000) i",
    );
    let standby = Server::standby_of(primary).keep_for_test();
    follows(primary, standby).await;
    let slow = Limits {
        bytes_per_second: Some(1 << 20),
        ..limits()
    };
    let job = Job::over(standby, &standby.dsn("postgres"), &database, 63, slow);
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    let planned: Vec<Relation> = Vec::new();
    let settling = relations.iter().find(|relation| relation.settles);
    let settling = &settling.expect("a database").relation;
    let layer = SharedLayer::default();
    let mut span = layer.span(settling.id, Bytes::new(), None);
    let outcome = {
        let mut settle = pin!(job.member.settle(&backup, settling, &planned, &mut span));
        let is_reading = format!(
            "SELECT EXISTS (SELECT FROM pg_stat_activity
             WHERE datname = '{database}' AND query LIKE '%COPY %' AND backend_xmin IS NOT NULL)"
        );
        run_until(settle.as_mut(), standby, &is_reading).await;
        primary.psql(&database, "DELETE FROM t WHERE id % 2 = 0");
        // A commit makes the primary send the vacuum's records.
        primary.psql(&database, "VACUUM t; CREATE SCHEMA later");
        follows(primary, standby).await;
        settle.await
    };
    let fault = outcome.expect_err("the rows that it reads are gone");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
    let conflicts = standby.psql(
        "postgres",
        &format!(
            "SELECT confl_snapshot FROM pg_stat_database_conflicts WHERE datname = '{database}'"
        ),
    );
    assert_ne!(conflicts, "0", "{fault}");
    drop(span);

    follows(primary, standby).await;
    layer.get().spans.clear();
    let mut again = Job::new(standby, &database, 63);
    let mut span = layer.span(settling.id, Bytes::new(), None);
    let settled = again
        .member
        .settle(&backup, settling, &planned, &mut span)
        .await
        .expect("begun again");
    span.settled();
    again.settled.push(settled);
    again.chain.0.push(layer);
    again.compare(&[&database]).await;
    assert_eq!(
        again.content().await.values().map(Vec::len).sum::<usize>(),
        6000
    );
}

/// While a primary restarts, its address may point to a standby, which has none of its slots. The
/// error is transient and does not end the chain.
#[tokio::test]
async fn a_standby_that_answers_for_its_primary_ends_no_chain() {
    let primary = Server::of_test();
    let database = primary.create_database("restarts");
    primary.psql(&database, "CREATE TABLE t (id int PRIMARY KEY)");
    let mut job = Job::new(primary, &database, 67);
    job.run(false).await.expect("a full");
    let standby = Server::standby_of(primary).keep_for_test();
    follows(primary, standby).await;
    let mut elsewhere = Job::new(standby, &database, 67);
    elsewhere.chain = job.chain.clone();
    let begun = elsewhere.member.begin(&elsewhere.backup(false)).await;
    let fault = begun.expect_err("there is no slot");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
    job.run(false).await.expect("an incremental on the primary");
    job.member.release(job.hold).await.expect("released");
}
