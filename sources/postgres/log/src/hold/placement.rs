//! Places a hold: creates the slot and any publication, and waits for logged commits to become
//! visible.

use holdfast_env::Env;
use holdfast_postgres_server::database_lock::yield_database;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::{CreatedSlot, ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

use super::blockers::{Blocker, remaining, writers};
use super::{HoldNames, publication, slot};
use crate::snapshot::{import, log_end};

/// The interval between two polls of the blocking transactions.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a standby's hold waits without any new WAL. A primary that writes lists its transactions every 15 s.
const QUIET_DEADLINE: Duration = Duration::from_secs(30);

/// A hold that is ready, so the first range may be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedHold {
    /// The names of the slot and the publication.
    pub names: HoldNames,
    /// The start LSN. The slot yields the transactions that commit at or after it.
    pub start: WalPosition,
    /// The server's identity when the hold was placed.
    pub identity: SystemIdentity,
}

/// The reason that placing a hold is waiting, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HoldWait {
    /// The slot waits for the transactions that were writing when it was requested.
    ForWriters(Vec<Blocker>),
    /// Transactions have a commit record but are not yet visible. They wait for a standby or for
    /// the disk.
    ForVisibility(Vec<Blocker>),
    /// A standby's slot waits until the primary has listed its transactions in the WAL, and those have ended.
    ForPrimary,
}

/// Places a hold on a database. Waits for all transactions that are currently writing, in any
/// database of the server.
///
/// With `published` relations, the slot is for `pgoutput`. Periodically reports the blocking
/// transactions to `show`.
///
/// # Errors
/// * `DeadlineExceeded`, naming the blocking transactions. Only the publication is left behind.
/// * `AlreadyExists` if the slot exists. Release it first.
/// * `ResourceExhausted` if no slot or WAL sender is free.
/// * Any other server error.
pub async fn place(
    env: &Env,
    dsn: &Dsn,
    names: &HoldNames,
    published: Option<&[Layout]>,
    deadline: Duration,
    show: &(dyn Fn(&HoldWait) + Send + Sync),
) -> Result<PlacedHold, Fault> {
    let session = Session::connect(env, dsn, Purpose::Control).await?;
    let plugin = Plugin::of_publication(published);
    if let Some(layouts) = published {
        publication::publish(&session, &names.publication, layouts).await?;
    }
    let mut slots = ReplicationSession::connect(env, dsn).await?;
    let identity = slots.identify().await?;
    let began = env.clock.monotonic();
    let ready = async {
        let slot = create(
            &session,
            &mut slots,
            (&names.slot, plugin),
            false,
            deadline,
            show,
        )
        .await?;
        let left = deadline.saturating_sub(env.clock.monotonic().saturating_sub(began));
        let snapshot = Snapshot::of_slot(env, dsn, &slot).await?;
        // Any command releases the exported snapshot, which the wait does not need.
        slots.identify().await?;
        wait_until_visible(&session, &snapshot, left, show).await?;
        Ok::<_, Fault>(slot)
    };
    let slot = match ready.await {
        Ok(slot) => slot,
        // The existing slot was not created by this call, so do not drop it.
        Err(fault) if fault.code == ErrorCode::AlreadyExists => return Err(fault),
        Err(fault) => {
            // The slot may have been created just as the wait was abandoned.
            drop(slots);
            slot::drop_slot(&session, &names.slot).await?;
            return Err(fault);
        }
    };
    Ok(PlacedHold {
        names: names.clone(),
        start: slot.consistent_point,
        identity,
    })
}

/// Creates a slot, and reports the transactions that it waits for to `show`.
///
/// # Errors
/// `DeadlineExceeded`, naming the blocking transactions; `Unavailable` if a statement wants the database; or any other
/// server error.
pub(crate) async fn create(
    session: &Session,
    slots: &mut ReplicationSession,
    (name, plugin): (&str, Plugin),
    temporary: bool,
    deadline: Duration,
    show: &(dyn Fn(&HoldWait) + Send + Sync),
) -> Result<CreatedSlot, Fault> {
    let waiter = slots.pid();
    let creation = slots.create_slot(name, plugin, temporary, deadline);
    tokio::pin!(creation);
    if session.info().in_recovery {
        show(&HoldWait::ForPrimary);
        return tokio::select! {
            created = creation => created,
            Ok(()) = wait_until_quiet(session), if !temporary => Err(explain_quiet_primary()),
        };
    }
    // Without this lock, `DROP DATABASE` would fail for as long as the slot waits.
    if !session.try_lock_database().await? {
        return Err(yield_database());
    }
    let mut blockers = Vec::new();
    let result = loop {
        tokio::select! {
            created = &mut creation => break created,
            () = tokio::time::sleep(LOOK_INTERVAL) => {
                if session.is_database_wanted().await? {
                    // The slot must be gone before the lock is.
                    session.query("SELECT pg_catalog.pg_terminate_backend($1, 2000)", &[&waiter]).await?;
                    break Err(yield_database());
                }
                session.execute("SELECT pg_catalog.pg_stat_clear_snapshot()").await?;
                match blocking(session, waiter).await {
                    Ok(found) => {
                        blockers = found;
                        show(&HoldWait::ForWriters(blockers.clone()));
                    }
                    // The report is only informational, so keep waiting.
                    Err(_) => session.execute("ROLLBACK TO locked").await?,
                }
            }
        }
    };
    session.execute("ROLLBACK").await?;
    result.map_err(|fault| match fault.code {
        ErrorCode::DeadlineExceeded => overdue(
            "creating a replication slot has to wait for write transactions",
            &blockers,
        ),
        _ => fault,
    })
}

/// Returns once a standby has replayed nothing for [`QUIET_DEADLINE`].
async fn wait_until_quiet(session: &Session) -> Result<(), Fault> {
    loop {
        let replayed = log_end(session).await?;
        tokio::time::sleep(QUIET_DEADLINE).await;
        if log_end(session).await? == replayed {
            return Ok(());
        }
    }
}

fn explain_quiet_primary() -> Fault {
    let message = "a standby can create a replication slot only while its primary writes, or runs SELECT pg_log_standby_snapshot()";
    Fault::new(ErrorCode::DeadlineExceeded, message)
}

/// Returns the transactions that block the slot's creation. If the backend's locks do not identify
/// them, returns all writers.
async fn blocking(session: &Session, waiter: i32) -> Result<Vec<Blocker>, Fault> {
    let rows = session
        .query(
            "SELECT l.transactionid::text::int8 FROM pg_catalog.pg_locks l
             WHERE l.pid = $1 AND l.locktype = 'transactionid' AND NOT l.granted",
            &[&waiter],
        )
        .await?;
    let awaited: BTreeSet<u32> = rows
        .iter()
        .filter_map(|row| u32::try_from(row.get::<_, i64>(0)).ok())
        .collect();
    let writers = writers(session).await?;
    let named: Vec<Blocker> = writers
        .iter()
        .filter(|writer| awaited.contains(&writer.xid))
        .cloned()
        .collect();
    Ok(if named.is_empty() { writers } else { named })
}

fn overdue(what: &str, blockers: &[Blocker]) -> Fault {
    let names: Vec<String> = blockers.iter().take(5).map(Blocker::to_string).collect();
    let names = if names.is_empty() {
        "unknown".to_owned()
    } else {
        names.join("; ")
    };
    Fault::new(ErrorCode::DeadlineExceeded, format!("{what}, and the deadline passed: {names}"))
        .hint("end these transactions (commit or roll back prepared ones), or try again when they have ended")
}

/// Waits until every transaction that committed before the slot's consistent point is visible to
/// new snapshots.
///
/// Such a transaction is in the slot's snapshot, which is built from commit records. It also holds
/// the lock on its id until it is visible, because `ProcArrayEndTransaction` runs before locks are
/// released. This function therefore waits for the transactions that both hold such a lock and are
/// in the slot's snapshot. Other lock holders commit later, so the slot yields them. An ordinary
/// snapshot cannot distinguish the two groups, because it lists both as running.
async fn wait_until_visible(
    session: &Session,
    snapshot: &Snapshot,
    deadline: Duration,
    show: &(dyn Fn(&HoldWait) + Send + Sync),
) -> Result<(), Fault> {
    let waited: BTreeSet<u32> = writers(session)
        .await?
        .into_iter()
        .map(|writer| writer.xid)
        .filter(|xid| snapshot.shows(*xid))
        .collect();
    let reason =
        "transactions are committed but not yet visible (they may be waiting for a standby)";
    let show = |blockers| show(&HoldWait::ForVisibility(blockers));
    wait_for_end(session, &waited, deadline, reason, show).await
}

/// Waits for every transaction that is currently writing or committing. Afterwards, all earlier
/// commits are visible. Use this for a slot whose snapshot no longer exists.
///
/// # Errors
/// `DeadlineExceeded`, naming the blocking transactions, or a server error.
pub async fn wait_for_writers(
    session: &Session,
    deadline: Duration,
    show: &(dyn Fn(&HoldWait) + Send + Sync),
) -> Result<(), Fault> {
    if session.info().in_recovery {
        show(&HoldWait::ForPrimary);
        let waited = tokio::time::timeout(deadline, wait_for_replayed_writers(session)).await;
        return waited.map_err(|_| overdue("the primary has open write transactions", &[]))?;
    }
    let writing = writers(session).await?;
    let waited: BTreeSet<u32> = writing.iter().map(|writer| writer.xid).collect();
    let reason = "the new replication slot has to wait for write transactions";
    let show = |blockers| show(&HoldWait::ForWriters(blockers));
    wait_for_end(session, &waited, deadline, reason, show).await
}

/// Waits until a standby has replayed the end of each transaction that the standby knows of. Locks
/// cannot show this, because the primary's transactions do not lock their ids on a standby.
async fn wait_for_replayed_writers(session: &Session) -> Result<(), Fault> {
    const OLDEST_AND_NEXT: &str =
        "SELECT x::text::int8, x::text::int8 + pg_catalog.age(x::pg_catalog.xid)
        FROM pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot()) AS x";
    let mut ids = session.query_one(OLDEST_AND_NEXT, &[]).await?;
    let next: i64 = ids.get(1);
    while ids.get::<_, i64>(0) < next {
        tokio::time::sleep(LOOK_INTERVAL).await;
        ids = session.query_one(OLDEST_AND_NEXT, &[]).await?;
    }
    Ok(())
}

/// Polls until the `waited` transactions have ended. `reason` describes the wait if it times out.
async fn wait_for_end(
    session: &Session,
    waited: &BTreeSet<u32>,
    deadline: Duration,
    reason: &str,
    show: impl Fn(Vec<Blocker>),
) -> Result<(), Fault> {
    let ends = tokio::time::sleep(deadline);
    tokio::pin!(ends);
    loop {
        let blockers = remaining(session, waited).await?;
        if blockers.is_empty() {
            return Ok(());
        }
        show(blockers.clone());
        tokio::select! {
            () = tokio::time::sleep(LOOK_INTERVAL) => {}
            () = &mut ends => return Err(overdue(reason, &blockers)),
        }
    }
}

/// The set of transactions that are visible in a snapshot.
#[derive(Debug)]
struct Snapshot {
    /// The snapshot's `xmax`: the first transaction id that is not visible.
    end: u64,
    /// The transactions before `end` that were still running.
    running: BTreeSet<u64>,
}

impl Snapshot {
    async fn of_slot(env: &Env, dsn: &Dsn, slot: &CreatedSlot) -> Result<Self, Fault> {
        let session = Session::connect(env, dsn, Purpose::Control).await?;
        import(&session, &slot.snapshot).await?;
        let row = session
            .query_one(
                "SELECT pg_catalog.pg_snapshot_xmax(s)::text::int8,
                        ARRAY(SELECT x::text::int8 FROM pg_catalog.pg_snapshot_xip(s) AS x)
                 FROM pg_catalog.pg_current_snapshot() AS s",
                &[],
            )
            .await?;
        let number = |wide: i64| u64::try_from(wide).unwrap_or(0);
        Ok(Self {
            end: number(row.get(0)),
            running: row.get::<_, Vec<i64>>(1).into_iter().map(number).collect(),
        })
    }

    /// Whether a current or recent transaction is visible in the snapshot. `xid` has 32 bits and
    /// must be within 2³¹ of `end`, on either side.
    fn shows(&self, xid: u32) -> bool {
        let end = u32::try_from(self.end & u64::from(u32::MAX)).unwrap_or(0);
        let distance = i64::from(i32::from_ne_bytes(xid.wrapping_sub(end).to_ne_bytes()));
        match self.end.checked_add_signed(distance) {
            Some(wide) => wide < self.end && !self.running.contains(&wide),
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_widened_around_the_snapshot() {
        let epoch = 1_u64 << 32;
        let snapshot = Snapshot {
            end: epoch + 2,
            running: BTreeSet::from([epoch - 1, epoch + 1]),
        };
        assert!(snapshot.shows(0), "of this epoch, ended");
        assert!(!snapshot.shows(1), "running");
        assert!(!snapshot.shows(2), "not begun");
        assert!(!snapshot.shows(u32::MAX), "running, of the epoch before");
        assert!(snapshot.shows(u32::MAX - 1), "ended, of the epoch before");
        let young = Snapshot {
            end: 800,
            running: BTreeSet::new(),
        };
        assert!(young.shows(799) && !young.shows(800) && !young.shows(u32::MAX));
    }
}
