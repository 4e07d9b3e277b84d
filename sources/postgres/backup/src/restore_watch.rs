//! Stops a step of a restore that would harm the server's application.
//!
//! * A restore into a live database gives way to a concurrent index build.
//! * A slot retains all WAL of its server, including that of scratch databases. A restore test therefore
//!   fails as soon as a hold there has used half of its budget. The other half is the application's.

use futures::future::{Either, select};
use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::throttle;
use holdfast_source::LoggedRestore;
use holdfast_types::{ByteCount, Fault};
use std::time::Duration;

use crate::yielding::{Lookout, WorkSessions, YieldingWork};
use crate::{PostgresMember, any_database, wal_budget};

/// The interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs one step of a restore.
///
/// # Errors
/// `FailedPrecondition` if a test was stopped, `Unavailable` if the step gave way, or the step's own error.
pub(crate) async fn watched<T>(
    member: &PostgresMember,
    restore: &LoggedRestore,
    step: impl Future<Output = Result<T, Fault>> + Unpin,
) -> Result<T, Fault> {
    if restore.purpose.is_test() {
        return watch_wal(member, step).await;
    }
    if !restore.into_existing {
        return step.await;
    }
    let work = YieldingWork {
        database: "",
        sessions: WorkSessions::Restoring(&member.dsn.application_name),
        is_cheap: false,
    };
    Lookout::new(member).watch(work, step).await
}

/// Stops a restore test's step once a hold retains too much WAL.
async fn watch_wal<T>(
    member: &PostgresMember,
    step: impl Future<Output = Result<T, Fault>> + Unpin,
) -> Result<T, Fault> {
    let session = any_database(member).await?;
    throttle::check_spare_connections(&session).await?;
    let budget = wal_budget::budget(member, &session).await?;
    check(&session, budget).await?;
    let watch = Box::pin(async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(fault) = check(&session, budget).await {
                return fault;
            }
        }
    });
    match select(step, watch).await {
        Either::Left((outcome, _)) => outcome,
        Either::Right((fault, _)) => Err(fault),
    }
}

/// Checks the Holdfast slot that retains the most WAL.
async fn check(session: &Session, budget: u64) -> Result<(), Fault> {
    let sql = include_str!("restore_watch/oldest_slot.sql");
    let rows = session.query(sql, &[&PREFIX]).await?;
    let Some(row) = rows.first() else {
        return Ok(());
    };
    let bytes = |count: i64| u64::try_from(count).unwrap_or(0);
    let retained = bytes(row.get("retained_bytes"));
    // The server's own limit may be lower than the budget.
    let safe: Option<i64> = row.get("safe_bytes");
    let limit = safe.map_or(budget, |safe| budget.min(retained + bytes(safe)));
    if retained <= limit / 2 {
        return Ok(());
    }
    let slot: String = row.get("slot");
    let message = format!(
        "the restore test was stopped to protect a chain: replication slot {slot} retains {} of WAL, more than half of the {} at which it is dropped",
        ByteCount(retained),
        ByteCount(limit)
    );
    Err(Fault::precondition(message)
        .hint("give the restore test a scratch source on another server, or raise the WAL budget"))
}
