//! Limits the WAL that a hold may retain on the server's disk.
//!
//! A slot that never advances fills the disk and stops the application, so each hold has a budget.
//! By default it is most of `max_slot_wal_keep_size`, so that the chain ends cleanly before the
//! server breaks it. If the server sets no limit, it is [`DEFAULT_BUDGET`].
//! [`crate::Limits::wal_budget`] overrides both. A hold that exceeds its budget is dropped, because
//! the application has priority on the disk.

use holdfast_postgres_log::hold;
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_server::session::Session;
use holdfast_source::Notes;
use holdfast_types::{ErrorCode, Fault, HoldId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::{PostgresMember, holds};

/// The budget in bytes if neither the server nor the operator sets one. The disk of a sizeable
/// database has this much space, and it fits a day of WAL for most applications.
pub const DEFAULT_BUDGET: u64 = 64 << 30;

/// The fraction of the server's limit that is used as the budget. The server only checks its limit
/// at checkpoints.
const SERVER_LIMIT_FRACTION: (u64, u64) = (9, 10);

/// The percentage of the budget at which the first warning is issued. Another follows every
/// `WARN_STEP` points.
const WARN_AT: u64 = 80;
const WARN_STEP: u64 = 5;

/// The minimum interval between two checks while parts are read.
const SLOT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of slots whose last check is remembered.
const MAX_TRACKED_SLOTS: usize = 1024;

/// The last check of a slot.
#[derive(Debug, Clone, Copy, Default)]
struct SlotCheck {
    at: Duration,
    /// The last step for which a warning was issued.
    warned: u64,
}

/// The last check of each slot.
#[derive(Debug, Default)]
pub(crate) struct SlotChecks(Mutex<BTreeMap<String, SlotCheck>>);

impl SlotChecks {
    fn is_fresh(&self, slot: &str, now: Duration) -> bool {
        let looks = self.0.lock();
        looks
            .get(slot)
            .is_some_and(|last_check| now.saturating_sub(last_check.at) < SLOT_CHECK_INTERVAL)
    }

    /// Records a check. Returns `true` if the usage has reached a new warning step.
    fn note(&self, slot: &str, now: Duration, percent: u64) -> bool {
        let mut looks = self.0.lock();
        if looks.len() >= MAX_TRACKED_SLOTS {
            looks.clear();
        }
        let last_check = looks.entry(slot.to_owned()).or_default();
        last_check.at = now;
        let step = match percent {
            WARN_AT.. => 1 + (percent - WARN_AT) / WARN_STEP,
            _ => 0,
        };
        let is_news = step > last_check.warned;
        last_check.warned = step;
        is_news
    }
}

/// Like [`check`], but does nothing if the slot was checked recently.
pub(crate) async fn check_now_and_then(
    member: &PostgresMember,
    session: &Session,
    hold: HoldId,
    names: &HoldNames,
    notes: &Notes,
) -> Result<(), Fault> {
    let now = member.env.clock.monotonic();
    if member.looks.is_fresh(&names.slot, now) {
        Ok(())
    } else {
        check(member, session, hold, names, Some(notes)).await
    }
}

/// Checks the WAL that a hold retains. If it exceeds the budget, releases the whole hold, because
/// all its slots retain the same WAL. `session` must be a control session, or between transactions.
///
/// From [`WARN_AT`] percent, adds a warning to the job's notes, or logs it if no job uses the hold.
///
/// # Errors
/// `HistoryGone` if the hold was released, or a server error.
pub(crate) async fn check(
    member: &PostgresMember,
    session: &Session,
    hold: HoldId,
    names: &HoldNames,
    notes: Option<&Notes>,
) -> Result<(), Fault> {
    let Some(state) = hold::state(session, &names.slot).await? else {
        // The code that needs the slot reports that it is missing.
        return Ok(());
    };
    let budget = budget(member, session).await?;
    let kept = state.retained_bytes;
    let percent =
        u64::try_from(u128::from(kept) * 100 / u128::from(budget.max(1))).unwrap_or(u64::MAX);
    if kept <= budget {
        let now = member.env.clock.monotonic();
        if member.looks.note(&names.slot, now, percent) {
            warn(&names.slot, percent, budget, notes);
        }
        return Ok(());
    }
    // Do not record this check. If the release is interrupted, the next call must find the hold
    // again immediately.
    holds::release(member, hold).await?;
    Err(Fault::new(
        ErrorCode::HistoryGone,
        format!(
            "replication slot {} retained {} MiB of WAL, and its budget is {} MiB: it was dropped to protect the server's disk",
            names.slot,
            kept >> 20,
            budget >> 20
        ),
    )
    .hint("take a full backup: it starts a new chain; back up more often, or raise the budget if the disk has enough space"))
}

fn warn(slot: &str, percent: u64, budget: u64, notes: Option<&Notes>) {
    let text = format!(
        "replication slot {slot} has used {percent} % of its WAL budget of {} MiB on the server's disk: it is dropped if it exceeds the budget",
        budget >> 20
    );
    match notes {
        Some(notes) => notes.add(text),
        None => tracing::warn!("{text}"),
    }
}

/// Returns the bytes of WAL that a hold may retain.
pub(crate) async fn budget(member: &PostgresMember, session: &Session) -> Result<u64, Fault> {
    if let Some(budget) = member.limits.wal_budget {
        return Ok(budget);
    }
    let row = session
        .query_one(
            "SELECT setting::pg_catalog.int8 FROM pg_catalog.pg_settings WHERE name = 'max_slot_wal_keep_size'",
            &[],
        )
        .await?;
    let mebibytes: i64 = row.get(0);
    Ok(match u64::try_from(mebibytes) {
        Ok(mebibytes) => (mebibytes << 20) / SERVER_LIMIT_FRACTION.1 * SERVER_LIMIT_FRACTION.0,
        Err(_) => DEFAULT_BUDGET,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_warned_of_once() {
        let looks = SlotChecks::default();
        let note =
            |second: u64, percent: u64| looks.note("s", Duration::from_secs(second), percent);
        assert!(!note(1, 79));
        assert!(note(2, 81) && !note(3, 84));
        assert!(note(4, 86) && note(5, 99));
        assert!(!note(6, 10) && note(7, 80));
        assert!(looks.is_fresh("s", Duration::from_secs(16)));
        assert!(!looks.is_fresh("s", Duration::from_secs(17)));
        assert!(!looks.is_fresh("t", Duration::from_secs(7)));
    }
}
