//! Advances and releases holds after a backup.

use futures::{StreamExt, stream};
use holdfast_postgres_layer::catalog::end_after;
use holdfast_postgres_log::hold;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_schema::system_catalog::{Database, databases};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::provider::is_provider_database;
use holdfast_postgres_server::session::{Purpose, Session, is_permanent_read_error, sql_state};
use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault, HoldId, Position};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;

use crate::follow::idle::is_slot_followed;
use crate::log_drain::is_drained;
use crate::{PostgresMember, any_database};

/// The number of databases that are processed concurrently.
const CONCURRENT_RELEASES: usize = 3;

/// The holds for which this process placed nothing on the server, because the backup did not need
/// one.
#[derive(Debug, Default)]
pub(crate) struct UnplacedHolds(Mutex<BTreeSet<HoldId>>);

impl UnplacedHolds {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<HoldId>> {
        self.0.lock()
    }

    pub(crate) fn add(&self, hold: HoldId) {
        self.lock().insert(hold);
    }

    pub(crate) fn remove(&self, hold: HoldId) -> bool {
        self.lock().remove(&hold)
    }
}

/// Returns the position that the slot must not have passed, for a window that begins at `start`.
/// With a collected or drained log there is none, and reading the window detects any gap.
pub(crate) fn needed_from(backup: &LoggedBackup, start: WalPosition) -> WalPosition {
    if backup.log.is_some() || is_drained(backup) {
        WalPosition(u64::MAX)
    } else {
        start
    }
}

/// Advances the slot of a chain without a log to the end of an incremental's parent. The slot is behind
/// if the parent's command was interrupted, or if another database of the parent ended earlier.
pub(crate) async fn catch_up(
    backup: &LoggedBackup,
    session: &Session,
    slot: &str,
    upto: WalPosition,
) {
    if backup.log.is_some() {
        return;
    }
    // The backup does not depend on this, and a cluster may be advancing the slot too.
    if let Err(fault) = hold::advance(session, slot, upto).await {
        tracing::debug!(%fault, "cannot advance a replication slot");
    }
}

/// See [`holdfast_source::LoggedSource::advance_hold`].
pub(crate) async fn advance(
    member: &PostgresMember,
    hold: HoldId,
    to: Position,
) -> Result<(), Fault> {
    let upto = end_after(to)?;
    let session = any_database(member).await?;
    // The server went back in time, and the next backup needs the slots as they are to see that.
    if !session.info().in_recovery && log_end(&session).await? < upto {
        return Ok(());
    }
    let mut outcome = Ok(());
    for database in databases(&session).await? {
        let names = member.hold_names(hold, database.oid)?;
        // A slot is visible from every database, but can only be advanced from its own.
        if hold::state(&session, &names.slot).await?.is_none()
            || is_slot_followed(&session, &names.slot).await?
        {
            continue;
        }
        let moving = async {
            // The new layer lacks a database that has moved, so nothing needs its WAL.
            if database.new_place.is_some() {
                return hold::drop_slot(&session, &names.slot).await;
            }
            let own = session
                .unless_database_wanted(member.control(&database.name))
                .await?;
            hold::advance(&own, &names.slot, upto).await.map(drop)
        };
        // One inaccessible database must not stop the other slots from advancing. The next layer
        // starts that database afresh, or drops its slot.
        match moving.await {
            Ok(()) => {}
            Err(fault) if is_permanent_read_error(&fault) || !fault.is_retryable() => {
                tracing::warn!(database = %database.name, %fault, "cannot advance a replication slot");
            }
            Err(fault) => outcome = outcome.and(Err(fault.context(&database.name))),
        }
    }
    outcome
}

/// See [`holdfast_source::LoggedSource::release`].
pub(crate) async fn release(member: &PostgresMember, hold: HoldId) -> Result<(), Fault> {
    let is_unplaced = member.unplaced.remove(hold);
    // An idle session may be with a former primary, which only matters if there is a slot.
    let idle = if is_unplaced {
        member
            .idle
            .take(&member.dsn.database, Purpose::Control)
            .await
    } else {
        None
    };
    let session = match idle {
        Some(session) => session,
        None => any_database(member).await?,
    };
    if session.info().in_recovery {
        for database in databases(&session).await? {
            let slot = member.hold_names(hold, database.oid)?.slot;
            if hold::is_standbys_own(&session, &slot).await? {
                hold::drop_slot(&session, &slot).await?;
            }
        }
        return Ok(());
    }
    if is_unplaced && !hold::has_slots(&session, &member.hold_tag(hold)).await? {
        // Neither this process nor an earlier process has created a slot.
        return Ok(());
    }
    let present = databases(&session).await?;
    let mut releases = Vec::new();
    for database in &present {
        let is_entered = database.allows_connections && database.may_connect;
        releases.push(release_one(member, &session, hold, database, is_entered));
    }
    // One inaccessible database must not stop the other slots from being released.
    let released: Vec<_> = stream::iter(releases)
        .buffered(CONCURRENT_RELEASES)
        .collect()
        .await;
    released.into_iter().collect()
}

async fn release_one(
    member: &PostgresMember,
    session: &Session,
    hold: HoldId,
    database: &Database,
    is_entered: bool,
) -> Result<(), Fault> {
    let names = member.hold_names(hold, database.oid)?;
    let has_slot = hold::state(session, &names.slot).await?.is_some();
    // A session in template1 makes CREATE DATABASE fail, and a pooler would keep that session for minutes.
    let is_spared =
        !has_slot && (database.name == "template1" || is_provider_database(&database.name));
    if !is_entered || is_spared {
        // The slot can be dropped from any database, and only the slot uses server resources.
        return hold::drop_slot(session, &names.slot).await;
    }
    let released = match session
        .unless_database_wanted(member.control(&database.name))
        .await
    {
        Ok(session) => hold::release(&session, &names).await,
        // The database was dropped with all its contents, or its files are damaged. Only its slot
        // still uses server resources.
        Err(fault) if fault.code == ErrorCode::NotFound || is_permanent_read_error(&fault) => {
            hold::drop_slot(session, &names.slot).await
        }
        // pg_hba.conf keeps the role out, as at a provider's database, so no backup has been in it.
        Err(fault) if !has_slot && sql_state(&fault) == Some("28000") => Ok(()),
        Err(fault) => Err(fault),
    };
    released.map_err(|fault| fault.context(&database.name))
}
