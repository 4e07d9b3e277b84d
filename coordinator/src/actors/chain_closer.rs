//! The chain closer ends the chains that have lost their schedule.
//!
//! Nothing would advance such a chain's replication slots, but they hold commits that no backup has. So the
//! chain gets a last incremental, and its hold is dropped only when that has succeeded. A follower does
//! advance the slots, so its chain goes on for as long as its log is needed.

use futures::{StreamExt, stream};
use holdfast_ledger::{Action, HoldRecord, Ledger, ScheduleRecord};
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{BackupTemplate, Fault, HoldId, JobState, Millis, RequestKey, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::jobs::backup::submit_scheduled;
use crate::jobs::standby::StandbyJob;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;
use crate::schedule::{additions_of, ends_chain, make_request};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The wait after a last incremental that has failed, or was cancelled.
const RETRY_PAUSE: Millis = Millis(300_000);

/// The maximum number of chains that are closed at once.
const AT_ONCE: usize = 8;

/// What a closing chain needs next.
enum ClosingAction {
    /// An incremental by this schedule, on the full in this directory.
    BackUp(Box<ScheduleRecord>, String),
    DropHold,
}

/// Starts the chain closer of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("chain closer", core, term, |core, _| async move {
        // The holds of the last round, each with the error that it had.
        let mut last_round: BTreeMap<HoldId, Option<Fault>> = BTreeMap::new();
        loop {
            let now = core.env.clock.now();
            let due: Vec<_> = core.replica.read(|ledger| {
                let next = |hold: &HoldRecord| Some((hold.id, choose_action(ledger, hold, now)?));
                ledger.holds().filter_map(next).collect()
            });
            let (core, earlier) = (&core, &last_round);
            let outcomes = stream::iter(due).map(|(hold, action)| async move {
                // The first round is left to `unprotect`, which has stored the commits and drops the hold itself.
                let Some(last_error) = earlier.get(&hold) else {
                    return (hold, None);
                };
                (hold, advance(core, hold, action, last_error.as_ref()).await)
            });
            last_round = outcomes.buffer_unordered(AT_ONCE).collect().await;
            tokio::time::sleep(choose_pause(POLL_INTERVAL)).await;
        }
    })
}

fn choose_action(ledger: &Ledger, hold: &HoldRecord, now: Timestamp) -> Option<ClosingAction> {
    let closing = hold.closing.as_ref().filter(|_| hold.releasing.is_none())?;
    let chain = hold.chain.as_ref()?;
    if ledger.follower(hold.id).is_some() && is_log_needed(ledger, &closing.schedule.template) {
        return None;
    }
    if let Some(job) = ledger.job(hold.job) {
        let ended = job.finished_at()?;
        if hold.job != closing.after && job.request().is_some_and(RequestKey::is_of_a_run) {
            if job.state() == JobState::Succeeded {
                return Some(ClosingAction::DropHold);
            }
            if now.since(ended) < RETRY_PAUSE {
                return None;
            }
        }
    }
    let schedule = Box::new(closing.schedule.clone());
    Some(ClosingAction::BackUp(schedule, chain.layer.full.clone()))
}

/// Returns whether a standby reads a former schedule's collection, or a schedule of the same objects has no
/// chain yet, as after a move to another collection.
fn is_log_needed(ledger: &Ledger, former: &BackupTemplate) -> bool {
    let has_standby = ledger.open_jobs().any(|job| {
        !job.state().is_terminal()
            && job.spec().collection() == former.collection
            && StandbyJob::of(job).is_some()
    });
    let has_chain = |template: &BackupTemplate| {
        let holds = ledger
            .holds()
            .filter(|hold| hold.source == template.source && hold.closing.is_none());
        let mut chains = holds.filter_map(|hold| hold.chain.as_ref());
        chains.any(|chain| chain.collection == template.collection)
    };
    has_standby
        || ledger.schedules().any(|schedule| {
            let template = &schedule.template;
            !schedule.keeps_no_hold()
                && template.source == former.source
                && template.target.normal() == former.target.normal()
                && !has_chain(template)
        })
}

/// Performs an action, and returns its error. A chain that twice in a row accepts no incremental has no use
/// for its hold.
async fn advance(
    core: &Core,
    hold: HoldId,
    action: ClosingAction,
    last_error: Option<&Fault>,
) -> Option<Fault> {
    if let ClosingAction::BackUp(schedule, full) = action {
        let fault = Box::pin(back_up(core, &schedule, full)).await.err()?;
        if last_error.is_none() {
            tracing::warn!(%hold, %fault, "cannot take the last incremental of a chain yet");
        }
        if !ends_chain(None, &fault) || !last_error.is_some_and(|last| ends_chain(None, last)) {
            return Some(fault);
        }
    }
    core.replica.make(Action::DropHold { hold }).await.err()
}

async fn back_up(core: &Core, schedule: &ScheduleRecord, full: String) -> Result<(), Fault> {
    let key = RequestKey::of_run(schedule.id, core.env.clock.now()).to_string();
    let request = make_request(core, schedule, Layer::AppendTo(full), String::new(), key)?;
    let submitting = submit_scheduled(core, request, additions_of(core, schedule)?);
    submitting.await.map(drop)
}
