//! The expiry clock submits the removal of chains that their schedules no longer keep.
//!
//! The ledger records an expiry as due from a run's success until its outcome is recorded. If the
//! leader dies in between, the next one finds the job under the expiry's request key instead of
//! creating another. Collections are processed one at a time, and a collection never has two such
//! jobs running.

use holdfast_types::ScheduleId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{ExpiryOutcome, due_expiries};
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;

/// The interval between checks for due expiries.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The backoff between two attempts.
const EXPIRY_RETRY_BACKOFF: Duration = Duration::from_secs(15);

/// When each schedule's unfinished expiry was last tried, on the monotonic clock.
type ExpiryAttempts = BTreeMap<ScheduleId, Duration>;

/// Starts the expiry clock of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("expiry clock", core, term, |core, _| async move {
        let mut tries = ExpiryAttempts::new();
        loop {
            tries = run_due_expiries(Arc::clone(&core), tries).await;
            tokio::time::sleep(EXPIRY_POLL_INTERVAL).await;
        }
    })
}

async fn run_due_expiries(core: Arc<Core>, before: ExpiryAttempts) -> ExpiryAttempts {
    let mut tries = ExpiryAttempts::new();
    for due in due_expiries(&core) {
        let id = due.schedule;
        let now = core.env.clock.monotonic();
        let last = before.get(&id).copied();
        if let Some(last) =
            last.filter(|last| now.saturating_sub(*last) < choose_pause(EXPIRY_RETRY_BACKOFF))
        {
            tries.insert(id, last);
            continue;
        }
        match due.start_expiry(&core).await {
            ExpiryOutcome::Again(why) => {
                tracing::debug!(schedule = %id, %why, "cannot submit an expiry, trying again soon");
                tries.insert(id, now);
            }
            ExpiryOutcome::Done(action) => {
                if let Err(fault) = core.replica.make(action).await {
                    tracing::debug!(schedule = %id, %fault, "cannot record the start of an expiry");
                }
            }
        }
    }
    tries
}
