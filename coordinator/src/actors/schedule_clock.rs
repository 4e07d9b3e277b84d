//! The schedule clock submits the backups that are due.
//!
//! The ledger determines which run is due, and records each run once, so at most one leader
//! performs it. If the leader dies between submitting and recording a run, the next one finds the
//! job under the run's request key instead of creating another.
//!
//! After an outage, a schedule runs once as of the present, and then at its regular times. Missed
//! runs are not made up, and no run requests an instant that its source may have discarded.
//!
//! The keys of encrypted chains are decrypted for each run. Incrementals of a chain that began
//! before a key change continue with the earlier keys. The ledger records with each run which keys
//! opened the chain, so that older ones can be forgotten.
//!
//! When a chain has ended, a full follows immediately, and incrementals that are due before it are
//! skipped.

use futures::{StreamExt, stream};
use holdfast_client::Cron;
use holdfast_ledger::{Action, Outcome, RunDecision, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{
    ErrorCode, Fault, JobId, Millis, RequestKey, RunResult, ScheduleId, ScheduleVerb,
    ScheduledLayer, Timestamp, fail_point,
};
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::jobs::backup::submit_scheduled;
use crate::leader_term::LeaderTerm;
use crate::run_attempts::RunAttempts;
use crate::schedule::{
    ChainEnds, ClockWatch, additions_of, ends_chain, find_unused_time, make_request,
};

/// The interval between checks for due runs. Cron's resolution is a minute.
const SCHEDULE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a run that cannot be submitted is retried.
const RUN_RETRY_PERIOD: Millis = Millis(600_000);
/// The maximum number of runs that are submitted at once.
const AT_ONCE: usize = 8;

/// Starts the schedule clock of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("schedule clock", core, term, |core, term| async move {
        let mut clock_watch = ClockWatch::default();
        loop {
            clock_watch.rewind_schedules(&core).await;
            run_due_schedules(Arc::clone(&core), Arc::clone(&term)).await;
            tokio::time::sleep(SCHEDULE_POLL_INTERVAL).await;
        }
    })
}

/// The next action for a schedule.
enum ScheduleAction {
    /// Compute the schedule's next regular time.
    Next(ScheduleId, String),
    /// Run the schedule.
    Run(Box<DueRun>),
    /// Make the schedule due now, because its chain has ended for the given reason.
    Renew(ScheduleId, String),
}

/// A run that is due.
struct DueRun {
    record: ScheduleRecord,
    /// The time at which it became due.
    due: Timestamp,
    /// Whether the previous run is still in progress.
    is_running: bool,
    is_logged: bool,
    /// For an incremental, whether its chain has ended and a full follows.
    is_followed: bool,
    /// For an incremental, whether a full that starts another chain is in progress.
    is_renewed: bool,
}

async fn run_due_schedules(core: Arc<Core>, term: Arc<LeaderTerm>) {
    let tries = &term.run_attempts;
    let now = core.env.clock.now();
    let all: Vec<ScheduleAction> = core.replica.read(|ledger| {
        let ends = ChainEnds::of(ledger);
        let renewed = ends.fulls_due(now).into_iter();
        let renewed = renewed.map(|(full, why)| ScheduleAction::Renew(full, why));
        let due = ledger.schedules().filter_map(|record| {
            if record.needs_next() {
                return Some(ScheduleAction::Next(record.id, record.cron.clone()));
            }
            let due = record.due(now)?;
            let source = ledger.source(&record.template.source);
            Some(ScheduleAction::Run(Box::new(DueRun {
                record: record.clone(),
                due,
                is_running: ledger.has_earlier_run(record.id, due),
                is_logged: source.is_some_and(|source| source.kind.is_logged()),
                is_followed: ends.is_followed(record),
                is_renewed: record.layer == ScheduledLayer::Incremental
                    && ends.is_full_under_way(record),
            })))
        });
        due.chain(renewed).collect()
    });
    let perform = |due| {
        let core = &core;
        async move {
            let (id, action, ended) = match due {
                ScheduleAction::Next(id, cron) => {
                    let next = next_of(&cron, now);
                    let action = Action::PlanSchedule { schedule: id, next };
                    (id, Some(action), None)
                }
                ScheduleAction::Run(run) => (run.record.id, run.perform(core, tries).await, None),
                ScheduleAction::Renew(id, why) => {
                    let verb = ScheduleVerb::RunNow;
                    let action = Action::ControlSchedule { schedule: id, verb };
                    (id, Some(action), Some(why))
                }
            };
            let Some(action) = action else { return };
            match core.replica.propose(action).await {
                Ok(Outcome::Refused(fault)) => {
                    tracing::debug!(schedule = %id, %fault, "the schedule was already updated");
                }
                Ok(_) => {
                    tries.forget(id);
                    if let Some(why) = ended {
                        tracing::warn!(schedule = %id, why, "a chain has ended: starting a full backup");
                    }
                }
                // The run is still due, and will be retried.
                Err(fault) => {
                    tracing::debug!(schedule = %id, %fault, "cannot record a scheduled run")
                }
            }
        }
    };
    // Run concurrently, so that an unresponsive store does not delay other schedules for long.
    stream::iter(all)
        .for_each_concurrent(AT_ONCE, perform)
        .await;
}

/// Returns the next regular time, or the maximum timestamp if none is found.
pub(crate) fn next_of(cron: &str, after: Timestamp) -> Timestamp {
    let cron = Cron::read(cron).ok();
    cron.and_then(|cron| cron.next_after(after))
        .unwrap_or(Timestamp::MAX)
}

impl DueRun {
    /// Performs the run, and returns the action that records it in the ledger. Returns `None` if
    /// the run must wait.
    async fn perform(&self, core: &Core, tries: &RunAttempts) -> Option<Action> {
        let id = self.record.id;
        let monotonic = core.env.clock.monotonic();
        if tries.backs_off(id, monotonic) {
            return None;
        }
        let mut opened_by = None;
        let result = match self.record.turn(self.is_running) {
            RunDecision::Waits => return None,
            RunDecision::IsSkipped => RunResult::Skipped,
            RunDecision::Runs if self.is_followed => RunResult::Skipped,
            RunDecision::Runs => match self.submit(core).await {
                Ok((job, version)) => {
                    opened_by = version;
                    RunResult::Job(job)
                }
                Err(fault) if self.is_renewed && ends_chain(None, &fault) => RunResult::Skipped,
                Err(fault) if self.may_try_again(&fault, core.env.clock.now()) => {
                    if tries.note(id, monotonic, fault.clone()) {
                        tracing::info!(schedule = %id, %fault, "cannot submit a scheduled run yet, retrying");
                    }
                    return None;
                }
                Err(fault) => {
                    tracing::warn!(schedule = %id, %fault, "cannot submit a scheduled run");
                    RunResult::Refused(fault)
                }
            },
        };
        let now = core.env.clock.now();
        let regular = next_of(&self.record.cron, now.max(self.due));
        Some(Action::FireSchedule {
            schedule: id,
            due: self.due,
            next: core
                .replica
                .read(|ledger| find_unused_time(ledger, id, regular)),
            result: Box::new(result),
            opened_by,
        })
    }

    /// Returns whether a refused run may still be accepted: the store is unavailable, or another
    /// job is writing to the chain. A bit flipped in transit can also make the chain appear to be
    /// gone.
    fn may_try_again(&self, fault: &Fault, now: Timestamp) -> bool {
        let is_transient = match fault.code {
            // It is unknown whether a job exists. Retry without a time limit, because the request
            // key resolves that.
            ErrorCode::Unknown | ErrorCode::NoLeader => return true,
            ErrorCode::FailedPrecondition => true,
            ErrorCode::NotFound | ErrorCode::Corrupted => {
                self.record.layer == ScheduledLayer::Incremental
            }
            _ => fault.is_retryable(),
        };
        is_transient && now.since(self.due) < RUN_RETRY_PERIOD
    }

    /// Submits the run. Returns its job, and the version of the schedule's keys that opened the
    /// chain.
    async fn submit(&self, core: &Core) -> Result<(JobId, Option<u32>), Fault> {
        let as_of = if self.is_logged {
            None
        } else {
            self.record.as_of(self.due, core.env.clock.now())
        };
        let as_of = as_of.map(|at| at.to_string()).unwrap_or_default();
        let request = self.request(core, as_of.clone())?;
        let submitted = submit_scheduled(core, request, additions_of(core, &self.record)?).await;
        let submitted = match submitted {
            // Retry once without an as-of time, because a chain ends only if the error repeats. The
            // first error has three possible transient causes. Another backup ends at the same
            // instant, which only one may. Or the newest chain ends there, because its full was due
            // at the same time and overtook a waiting incremental. Or another layer was added while
            // the chain was being read.
            Err(fault)
                if fault.code == ErrorCode::ChainRule
                    || (fault.code == ErrorCode::AlreadyExists && !as_of.is_empty()) =>
            {
                let request = self.request(core, String::new())?;
                submit_scheduled(core, request, additions_of(core, &self.record)?).await?
            }
            other => other?,
        };
        let opened_by = submitted.opened_by.and_then(|number| self.version(number));
        Ok((JobId(submitted.response.job), opened_by))
    }

    /// Returns the version of a key set. Number 0 is the schedule's current keys, and higher
    /// numbers are its former keys.
    fn version(&self, number: usize) -> Option<u32> {
        match number.checked_sub(1) {
            None => Some(self.record.keys_version),
            Some(at) => self.record.former_keys.get(at).map(|former| former.version),
        }
    }

    /// Returns the run's request key, so that a repeated submission gets the existing job.
    fn request_key(&self, core: &Core) -> String {
        let key = RequestKey::of_run(self.record.id, self.due);
        if fail_point::is_active("fires-twice") {
            format!("{key}-{}", core.ids.next(core.env.clock.now()))
        } else {
            key.to_string()
        }
    }

    fn request(&self, core: &Core, as_of: String) -> Result<v1::SubmitBackupRequest, Fault> {
        let layer = match self.record.layer {
            ScheduledLayer::Full => Layer::Full(true),
            ScheduledLayer::Incremental => Layer::AppendToLatest(true),
        };
        make_request(core, &self.record, layer, as_of, self.request_key(core))
    }
}
