//! Effects that are pending, computed from the state alone.

use holdfast_types::{HoldId, Incarnation, JobId, JobKind, JobState, Phase, TaskId, WorkerId};

use crate::effect::Effect;
use crate::job::Job;
use crate::ledger::Ledger;
use crate::tasks::Lease;

impl Ledger {
    /// Returns all pending effects, in a fixed order. A new leader starts from these. Cheap: it
    /// visits only live jobs, their leases, and the holds being released.
    #[must_use]
    pub fn pending_effects(&self) -> Vec<Effect> {
        let mut effects = Vec::new();
        for job in self.attention.iter().filter_map(|id| self.jobs.get(id)) {
            pending_for_job(job, &mut effects);
        }
        for &hold in self.holds.keys() {
            self.pending_for_hold(hold, &mut effects);
        }
        self.pending_for_former_holds(&mut effects);
        effects
    }

    /// Adds the releases of holds on former servers. Waits until no job uses a hold, because a
    /// running job may be placing it at the new address.
    pub(crate) fn pending_for_former_holds(&self, effects: &mut Vec<Effect>) {
        for former in self.former_holds.values() {
            let job = self.holds.get(&former.hold);
            let job = job.and_then(|hold| self.jobs.get(&hold.job));
            if job.is_some_and(|job| !job.state.is_terminal() || !job.lingering.is_empty()) {
                continue;
            }
            effects.push(Effect::ReleaseFormerHold {
                hold: former.hold,
                source: former.source.clone(),
                member: former.member.name.clone(),
                address: former.member.address.clone(),
            });
        }
    }

    /// Adds a hold's pending advances, and its releases on the members that may have it. Waits
    /// until no worker can still place it.
    pub(crate) fn pending_for_hold(&self, id: HoldId, effects: &mut Vec<Effect>) {
        let Some(hold) = self.holds.get(&id) else {
            return;
        };
        let quiet = self
            .jobs
            .get(&hold.job)
            .is_none_or(|job| job.lingering.is_empty());
        if !quiet {
            return;
        }
        if let (None, Some(chain)) = (&hold.releasing, &hold.chain) {
            for (member, to) in &chain.behind {
                effects.push(Effect::AdvanceHold {
                    hold: id,
                    source: hold.source.clone(),
                    member: member.clone(),
                    layer: chain.layer.clone(),
                    to: *to,
                });
            }
        }
        for member in hold.releasing.iter().flatten() {
            effects.push(Effect::ReleaseHold {
                hold: id,
                source: hold.source.clone(),
                member: member.clone(),
            });
        }
    }

    /// Returns the jobs that have tasks to lease.
    pub(crate) fn dispatchable(&self) -> impl Iterator<Item = JobId> + '_ {
        self.attention
            .iter()
            .filter_map(|id| self.jobs.get(id))
            .filter(|job| job.has_ready())
            .map(|job| job.id)
    }
}

/// Adds a job's pending effects.
pub(crate) fn pending_for_job(job: &Job, effects: &mut Vec<Effect>) {
    let id = job.id;
    for (task, epoch, lease) in job.lingering() {
        effects.push(stop(task, epoch, lease));
    }
    match job.state {
        JobState::Pending => effects.push(Effect::StartJob { job: id }),
        JobState::Running => {
            if job.has_ready() {
                effects.push(Effect::Dispatch { job: id });
            }
            if let Some((part, _)) = job.sealed_part() {
                effects.push(Effect::WritePart { job: id, part });
            }
            if job.is_committing() && !job.is_committed() {
                effects.push(Effect::CommitLayer { job: id });
            }
            if let (Phase::Finishing, Some(chain)) = (job.phase, job.next_to_expire()) {
                effects.push(expire(id, chain));
            }
        }
        JobState::PauseRequested | JobState::CancelRequested => {
            for &index in job.tasks.leased() {
                if let Some(work) = job.tasks.work(index)
                    && let Some(lease) = &work.lease
                {
                    effects.push(stop(TaskId { job: id, index }, work.epoch, lease));
                }
            }
            // Finish the current chain, because a half-removed chain is useless.
            effects.extend(job.expiring().map(|chain| expire(id, chain)));
        }
        JobState::Reverting => {
            if job.has_ready() {
                effects.push(Effect::Dispatch { job: id });
            }
        }
        JobState::Paused => {}
        JobState::Succeeded | JobState::Failed | JobState::Canceled | JobState::RevertFailed => {
            if job.needs_sweep() && job.lingering.is_empty() {
                effects.push(Effect::SweepJob { job: id });
            }
        }
    }
}

fn expire(job: JobId, chain: &str) -> Effect {
    Effect::ExpireChain {
        job,
        chain: chain.to_owned(),
    }
}

fn stop(task: TaskId, epoch: holdfast_types::Epoch, lease: &Lease) -> Effect {
    let worker: WorkerId = lease.worker.clone();
    let incarnation: Incarnation = lease.incarnation;
    Effect::StopTask {
        task,
        epoch,
        worker,
        incarnation,
    }
}

/// The kind of task that a job can currently lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeasableTasks {
    /// None.
    Idle,
    /// The plans.
    Plans,
    Spans,
    Finishes,
    Reverts,
}

impl Job {
    /// Returns the kind of task that can currently be leased.
    pub(crate) fn stage(&self) -> LeasableTasks {
        match (self.state, self.phase) {
            (JobState::Reverting, _) if self.lingering.is_empty() => LeasableTasks::Reverts,
            (JobState::Running, Phase::Planning) => LeasableTasks::Plans,
            (JobState::Running, Phase::Transferring) => LeasableTasks::Spans,
            // A restore test drops its scratch databases before it succeeds.
            (JobState::Running, Phase::Finishing) if self.tasks.is_dropping() => {
                LeasableTasks::Reverts
            }
            (JobState::Running, Phase::Finishing)
                if matches!(self.kind(), JobKind::Restore | JobKind::Copy) =>
            {
                LeasableTasks::Finishes
            }
            _ => LeasableTasks::Idle,
        }
    }

    /// Returns whether any task is waiting for a worker.
    pub(crate) fn has_ready(&self) -> bool {
        match self.stage() {
            LeasableTasks::Idle => false,
            LeasableTasks::Plans => self.tasks.plans.ready().next().is_some(),
            LeasableTasks::Spans => self.tasks.segments.iter().any(|run| run.has_ready()),
            LeasableTasks::Finishes => self.tasks.finishes.ready().next().is_some(),
            LeasableTasks::Reverts => self.tasks.reverts.ready().next().is_some(),
        }
    }
}
