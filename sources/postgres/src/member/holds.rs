//! Holds after the backup: moved on, and ended.

use futures::{StreamExt, stream};
use holdfast_types::{ErrorCode, Fault, HoldId, Position};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::catalog::end_after;
use super::{PostgresMember, any_database};
use crate::catalog::{Database, databases};
use crate::hold;
use crate::session::{Session, is_lasting};

/// Databases that are looked into at once.
const AT_ONCE: usize = 3;

/// Holds of which this process has placed nothing on the server, because the backup took none.
#[derive(Debug, Default)]
pub(super) struct UnplacedHolds(Mutex<BTreeSet<HoldId>>);

impl UnplacedHolds {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<HoldId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, hold: HoldId) {
        self.lock().insert(hold);
    }

    pub(super) fn remove(&self, hold: HoldId) -> bool {
        self.lock().remove(&hold)
    }
}

/// See [`holdfast_source::LoggedSource::advance_hold`].
pub(super) async fn advance(
    member: &PostgresMember,
    hold: HoldId,
    to: Position,
) -> Result<(), Fault> {
    let upto = end_after(to)?;
    let session = any_database(member).await?;
    let mut outcome = Ok(());
    for database in databases(&session).await? {
        let names = member.hold_names(hold, database.oid)?;
        // Slots are seen from every database, and moved from their own.
        if hold::state(&session, &names.slot).await?.is_none() {
            continue;
        }
        let moving = async {
            let own = member.control(&database.name).await?;
            hold::advance(&own, &names.slot, upto).await
        };
        // One database that cannot be entered must not keep the others' log. The next layer begins anew with it, or drops its slot.
        match moving.await {
            Ok(_) => {}
            Err(fault) if is_lasting(&fault) || !fault.is_retryable() => {
                tracing::warn!(database = %database.name, %fault, "a slot is not moved");
            }
            Err(fault) => outcome = outcome.and(Err(fault.context(&database.name))),
        }
    }
    outcome
}

/// See [`holdfast_source::LoggedSource::release`].
pub(super) async fn release(member: &PostgresMember, hold: HoldId) -> Result<(), Fault> {
    let session = any_database(member).await?;
    if session.info().in_recovery {
        // Nothing can have been placed on a standby.
        return Ok(());
    }
    let present = databases(&session).await?;
    let is_unplaced = member.unplaced.remove(hold);
    let mut releases = Vec::new();
    for database in &present {
        // What can be dropped from here is looked for all the same: an earlier process may have placed it.
        let is_entered = database.allows_connections && database.may_connect && !is_unplaced;
        releases.push(release_one(member, &session, hold, database, is_entered));
    }
    // One database that cannot be entered must not keep the others' log.
    let released: Vec<_> = stream::iter(releases).buffered(AT_ONCE).collect().await;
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
    if !is_entered {
        // Its slot can be dropped from anywhere, and only that costs the server something.
        return hold::drop_slot(session, &names.slot).await;
    }
    let released = match member.control(&database.name).await {
        Ok(session) => hold::release(&session, &names).await,
        // It was dropped meanwhile, and all that was in it, or its files are damaged: then only its slot costs the server something.
        Err(fault) if fault.code == ErrorCode::NotFound || is_lasting(&fault) => {
            hold::drop_slot(session, &names.slot).await
        }
        Err(fault) => Err(fault),
    };
    released.map_err(|fault| fault.context(&database.name))
}
