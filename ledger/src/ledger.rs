//! The ledger's state.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    ClusterId, ConnectionName, ConnectionRecord, Digest, HoldId, JobId, RequestKey, ScheduleId,
    SourceName, SourceRecord, TaskId, Timestamp, UserName, UserRecord, WorkerId,
};
use serde::{Deserialize, Serialize};

use crate::access::AccessState;
use crate::apply::Apply;
use crate::audit::AuditLog;
use crate::catalogue::Catalogue;
use crate::chain_digest;
use crate::command::Command;
use crate::effect::Effect;
use crate::hold::{FormerHold, FormerHoldKey, HoldRecord};
use crate::job::Job;
use crate::keep::KeepRecord;
use crate::notify::NotifyState;
use crate::outcome::Outcome;
use crate::refresh::RefreshRecord;
use crate::restore_test::RestoreTestRecord;
use crate::schedule::ScheduleRecord;
use crate::settings::Settings;
use crate::snapshot;
use crate::tasks::Lease;
use crate::trend::TrendDay;
use crate::worker::WorkerRecord;

/// The position of an entry in the replicated log.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct LogPosition {
    /// The term in which it was proposed.
    pub term: u64,
    /// Its index; the first is 1, and 0 means that nothing was applied yet.
    pub index: u64,
}

/// The replicated state of a cluster, as a pure state machine.
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    pub(crate) applied: LogPosition,
    pub(crate) chain: Digest,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) settings: Settings,
    /// The command level that every coordinator can read.
    pub(crate) command_level: u32,
    pub(crate) sources: BTreeMap<SourceName, SourceRecord>,
    pub(crate) workers: BTreeMap<WorkerId, WorkerRecord>,
    pub(crate) jobs: BTreeMap<JobId, Job>,
    pub(crate) holds: BTreeMap<HoldId, HoldRecord>,
    /// The holds that may remain on members' former servers.
    pub(crate) former_holds: BTreeMap<FormerHoldKey, FormerHold>,
    pub(crate) catalogue: Catalogue,
    pub(crate) connections: BTreeMap<ConnectionName, ConnectionRecord>,
    pub(crate) users: BTreeMap<UserName, UserRecord>,
    pub(crate) access: AccessState,
    pub(crate) audit: AuditLog,
    pub(crate) notify: NotifyState,
    pub(crate) trends: BTreeMap<SourceName, BTreeMap<Timestamp, TrendDay>>,
    pub(crate) acknowledgements: BTreeMap<String, Timestamp>,
    pub(crate) requests: BTreeMap<RequestKey, JobId>,
    pub(crate) schedules: BTreeMap<ScheduleId, ScheduleRecord>,
    /// The retention records, keyed by full schedule.
    pub(crate) keeps: BTreeMap<ScheduleId, KeepRecord>,
    /// The restore tests, keyed by full schedule.
    pub(crate) restore_tests: BTreeMap<ScheduleId, RestoreTestRecord>,
    /// The refreshes, keyed by full schedule.
    pub(crate) refreshes: BTreeMap<ScheduleId, RefreshRecord>,
    /// The jobs that may have a pending effect or hold a lease: live jobs, and terminal jobs with
    /// clean-up pending. This derived index keeps the thousands of jobs retained for display from
    /// costing time.
    pub(crate) attention: BTreeSet<JobId>,
}

impl Ledger {
    /// Creates the state before the first command.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the entry at `position`. A refused command changes only the position and the chain
    /// digest. Returns the outcome and the newly pending effects, in a fixed order and without
    /// duplicates.
    pub fn apply(&mut self, position: LogPosition, command: &Command) -> (Outcome, Vec<Effect>) {
        let mut step = Apply::new(self, command);
        let outcome = step.perform(&command.action);
        if let Some(call) = command.call.as_ref().filter(|_| outcome.took_effect()) {
            step.record_call(call, &outcome);
        }
        let effects = step.into_effects();
        self.applied = position;
        self.chain = chain_digest::fold(self.chain, position, command, &outcome);
        (outcome, effects)
    }

    /// Records an entry without a command, such as a membership change or a leader's blank entry.
    pub fn advance_to(&mut self, position: LogPosition) {
        self.applied = position;
    }

    /// Returns the position of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// Returns the running digest of all commands and outcomes, in O(1). Two nodes have the same
    /// digest only if they have the same history.
    #[must_use]
    pub fn chain_digest(&self) -> Digest {
        self.chain
    }

    /// Returns the digest of the bytes that [`Ledger::write_snapshot`] writes. It costs as much as
    /// writing a snapshot.
    #[must_use]
    pub fn digest(&self) -> Digest {
        snapshot::digest(self)
    }

    /// Returns the cluster's identity, once it has one.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns the level of commands that may be proposed, because every coordinator can read them.
    /// See [`crate::COMMAND_LEVEL`].
    #[must_use]
    pub fn command_level(&self) -> u32 {
        self.command_level
    }

    /// Grants a lease. Only this function records it in the task, the job and the worker.
    pub(crate) fn bind_lease(&mut self, task: TaskId, lease: Lease, at: Timestamp) {
        let is_slotless = self.is_slotless(task);
        if let Some(worker) = self.workers.get_mut(&lease.worker) {
            worker.leases.insert(task);
            worker.slotless += u32::from(is_slotless);
        }
        if let Some(job) = self.jobs.get_mut(&task.job) {
            job.tasks.grant(task.index, lease, at);
        }
    }

    /// Ends a lease and makes the task ready again. It updates the task, the job and the worker
    /// together.
    pub(crate) fn unbind_lease(&mut self, task: TaskId) -> Option<Lease> {
        let lease = self.jobs.get_mut(&task.job)?.tasks.release(task.index)?;
        self.take_from_worker(task, &lease.worker);
        Some(lease)
    }

    /// Removes a task whose lease has ended from its worker.
    pub(crate) fn take_from_worker(&mut self, task: TaskId, worker: &WorkerId) {
        let is_slotless = self.is_slotless(task);
        if let Some(worker) = self.workers.get_mut(worker) {
            worker.leases.remove(&task);
            worker.slotless = worker.slotless.saturating_sub(u32::from(is_slotless));
        }
    }

    /// Returns whether a task runs beside the slots of its worker.
    pub(crate) fn is_slotless(&self, task: TaskId) -> bool {
        let job = self.jobs.get(&task.job);
        job.is_some_and(|job| !job.kind().uses_slots())
    }

    /// Recomputes the derived state after reading a snapshot.
    pub(crate) fn rebuild(&mut self) {
        self.attention = self
            .jobs
            .values()
            .filter(|job| job.needs_attention())
            .map(|job| job.id)
            .collect();
        for job in self.jobs.values_mut() {
            job.tasks.rebuild();
            for &index in job.tasks.leased() {
                let task = TaskId { job: job.id, index };
                if let Some(lease) = job.tasks.lease(index)
                    && let Some(worker) = self.workers.get_mut(&lease.worker)
                {
                    worker.leases.insert(task);
                    worker.slotless += u32::from(!job.kind().uses_slots());
                }
            }
            for lingering in job.lingering.values() {
                if let Some(worker) = self.workers.get_mut(&lingering.worker) {
                    worker.lingering += 1;
                }
            }
        }
    }
}
