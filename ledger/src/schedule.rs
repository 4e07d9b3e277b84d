//! The ledger's records of schedules.

use std::sync::Arc;

use holdfast_types::{
    BackupTemplate, Fault, FormerKeys, JobId, Millis, OnFailure, OnPrevious, ScheduleId,
    ScheduleKeys, ScheduledLayer, Timestamp, added,
};
use serde::{Deserialize, Serialize};

use crate::access::Principal;

/// The first backoff of a failed run, if retries are enabled. It doubles with each further failure.
const FIRST_RETRY: Millis = Millis(60_000);
/// The maximum backoff of a failed run.
const MAX_RETRY_BACKOFF: Millis = Millis(3_600_000);
/// The maximum number of former keys that an incremental schedule keeps.
pub(crate) const MAX_FORMER_KEYS: usize = 8;
/// A run that is later than this backs up as of now, because the source may no longer have the
/// history of its due time.
const STALE: Millis = Millis(60_000);
/// The number of doublings after which the backoff stops growing.
const MAX_DOUBLINGS: u32 = 6;

/// A schedule of fulls, or of their incrementals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRecord {
    pub id: ScheduleId,
    /// Its user-visible name.
    pub label: String,
    /// The template for its backups.
    pub template: Arc<BackupTemplate>,
    /// Whether it takes fulls or incrementals.
    pub layer: ScheduledLayer,
    /// Its cadence: five-field cron, in UTC.
    pub cron: String,
    /// The other schedule of a pair.
    pub partner: Option<ScheduleId>,
    /// The policy for a failed run.
    pub on_failure: OnFailure,
    /// The policy for a run that is due while the previous one is still running.
    pub on_previous: OnPrevious,
    /// Whether an operator or a failure has paused it.
    pub paused: bool,
    /// For incrementals, whether the collection has no full yet.
    pub waits_for_full: bool,
    /// The time of the next run. `None` while the schedule is inactive, and until the leader has
    /// computed the next regular time.
    pub next_run: Option<Timestamp>,
    /// When the last run was due.
    pub last_due: Option<Timestamp>,
    /// The last run.
    pub last: Option<LastRun>,
    /// Failures since the last success.
    pub failures_in_a_row: u32,
    /// When it was created.
    pub created_at: Timestamp,
    /// The number of times that its keys were changed.
    pub keys_version: u32,
    /// For incrementals, the former keys, newest first. They are kept while the newest chain may
    /// use them.
    pub former_keys: Vec<FormerKeys>,
    /// Who created it. Its runs have the same owner.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub owner: Principal,
    /// When it was paused for an upgrade of its source's servers, while that pause lasts.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub upgrade_since: Option<Timestamp>,
    /// When its cadence or its collection last changed.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub cadence_since: Option<Timestamp>,
}

/// A run of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// The job, if one was submitted.
    pub job: Option<JobId>,
    /// The result, once the run has ended.
    pub result: Option<Result<(), Fault>>,
}

/// Whether a due run starts, waits or is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunDecision {
    /// The run is submitted.
    Runs,
    /// The run stays due until the previous one has ended.
    Waits,
    /// The run is skipped.
    IsSkipped,
}

impl ScheduleRecord {
    /// Returns whether its fulls start no chain. Only incrementals and a recovery point need one.
    #[must_use]
    pub fn keeps_no_hold(&self) -> bool {
        self.template.options.recovery_point.is_none()
            && self.layer != ScheduledLayer::Incremental
            && self.partner.is_none()
    }

    /// Returns the due time of the next run, if it has been reached.
    #[must_use]
    pub fn due(&self, now: Timestamp) -> Option<Timestamp> {
        self.next_run.filter(|next| *next <= now)
    }

    /// Decides how to handle a due run.
    #[must_use]
    pub fn turn(&self, is_running: bool) -> RunDecision {
        match (is_running, self.on_previous) {
            (true, OnPrevious::Wait) => RunDecision::Waits,
            (true, OnPrevious::Skip) => RunDecision::IsSkipped,
            (true, OnPrevious::Start) | (false, _) => RunDecision::Runs,
        }
    }

    /// Returns the AS OF time for a run that was due at `due`; `None` means now.
    #[must_use]
    pub fn as_of(&self, due: Timestamp, now: Timestamp) -> Option<Timestamp> {
        (now.since(due) <= STALE).then_some(due)
    }

    /// Returns whether the schedule runs, or will once the leader has computed its next time.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.paused && !self.waits_for_full
    }

    /// Returns whether its next regular time has yet to be computed.
    #[must_use]
    pub fn needs_next(&self) -> bool {
        self.is_active() && self.next_run.is_none()
    }

    /// Sets the next run, always later than the last due time.
    pub(crate) fn run_at(&mut self, time: Timestamp) {
        let after_last = self.last_due.map(|due| due.plus(Millis(1)));
        self.next_run = Some(after_last.map_or(time, |floor| floor.max(time)));
    }

    /// Applies the schedule's policy for failures.
    pub(crate) fn failed(&mut self, at: Timestamp) {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        match self.on_failure {
            OnFailure::Reschedule => {}
            OnFailure::Pause => self.pause(),
            OnFailure::Retry if self.is_active() => {
                let doublings = self.failures_in_a_row.saturating_sub(1).min(MAX_DOUBLINGS);
                let backoff = Millis((FIRST_RETRY.0 << doublings).min(MAX_RETRY_BACKOFF.0));
                let soon = at.plus(backoff);
                // Keep the regular time if it is sooner.
                if self.next_run.is_none_or(|next| soon < next) {
                    self.run_at(soon);
                }
            }
            OnFailure::Retry => {}
        }
    }

    /// Pauses the schedule.
    pub(crate) fn pause(&mut self) {
        self.paused = true;
        self.next_run = None;
    }

    /// Changes the keys for future chains. An incremental schedule also keeps those of its current
    /// chain.
    pub(crate) fn change_keys(&mut self, keys: &ScheduleKeys) {
        let mut template = self.template.as_ref().clone();
        let before = template.keys.replace(keys.clone());
        self.template = Arc::new(template);
        let former = FormerKeys {
            version: self.keys_version,
            keys: before,
        };
        self.keys_version = self.keys_version.saturating_add(1);
        if self.layer == ScheduledLayer::Incremental {
            self.former_keys.insert(0, former);
        }
    }

    /// Discards the keys that are older than those that opened the newest chain.
    pub(crate) fn forget_keys_before(&mut self, version: u32) {
        self.former_keys.retain(|former| former.version >= version);
    }

    /// Makes the schedule wait for a full.
    pub(crate) fn wait_for_full(&mut self) {
        self.waits_for_full = true;
        self.next_run = None;
    }
}
