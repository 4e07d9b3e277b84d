//! Standbys. Replay from the primary cancels their reads, and they lack the primary's slots.

use bytes::Bytes;
use holdfast_postgres::backup::Limits;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, Relation};
use std::pin::pin;
use std::time::Duration;

use crate::backup::support::{Job, limits};
use crate::collection::SharedLayer;
use crate::waiting::run_until;

pub(crate) async fn follows(primary: &Server, standby: &Server) {
    let end = primary.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    for _ in 0..400 {
        let sql = format!("SELECT pg_last_wal_replay_lsn() >= '{end}'");
        if standby.try_psql("postgres", &sql).as_deref() == Ok("t") {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the standby does not follow");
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
