//! A job's progress and what it is waiting for. The ledger has no clock, so callers compute rates
//! and ETAs and detect stuck jobs.

use holdfast_types::{
    JobId, JobSpec, JobState, Locality, MemberName, Phase, TaskId, Timestamp, WorkerId,
};

use crate::job::Job;
use crate::ledger::Ledger;
use crate::queries::segment_of;

/// The progress of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobProgress {
    pub state: JobState,
    pub phase: Phase,
    /// Its progress in millionths. It never decreases, and reaches a million exactly when the job
    /// succeeds.
    pub fraction_millionths: u32,
    /// Estimated bytes of all spans.
    pub weight_total: u64,
    /// The completed part of `weight_total`.
    pub weight_done: u64,
    /// The progress per member. A verification has one entry, without a member.
    pub members: Vec<MemberProgress>,
}

impl JobProgress {
    /// Returns the progress from 0 to 1.
    #[must_use]
    pub fn fraction(&self) -> f64 {
        f64::from(self.fraction_millionths) / 1e6
    }
}

/// The progress of a job on one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member; `None` in a verification.
    pub member: Option<MemberName>,
    /// Estimated bytes of its spans.
    pub weight_total: u64,
    /// The completed part of `weight_total`.
    pub weight_done: u64,
    /// The number of its spans.
    pub spans_total: u32,
    /// The number of finished spans.
    pub spans_done: u32,
    /// The number of its tasks that are waiting for a worker.
    pub ready: u32,
    /// Its leased tasks.
    pub running: Vec<RunningTask>,
}

/// A task under a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningTask {
    /// The task's id.
    pub task: TaskId,
    /// A description: `member eu-1, relation bank.accounts`.
    pub name: String,
    /// The worker that holds it.
    pub worker: WorkerId,
    /// The time of its last progress, or else of its first lease. A stuck task has been stuck since
    /// then.
    pub moved_at: Timestamp,
    /// Failures since then.
    pub attempts: u32,
}

/// A member whose tasks no registered worker may take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StarvedMember {
    /// Index of the member in the job's specification; `None` in a verification.
    pub index: Option<u32>,
    /// The member; `None` in a verification.
    pub member: Option<MemberName>,
    /// The two localities that a worker must both be in.
    pub needs: (Locality, Locality),
}

/// The share of the progress for transferring. The rest is for finishing.
const TRANSFER_MILLIONTHS: u64 = 990_000;
const WHOLE_MILLIONTHS: u64 = 1_000_000;

impl Ledger {
    /// Returns a job's progress. The cost depends on its members and leases, not on its number of
    /// tasks.
    #[must_use]
    pub fn progress(&self, id: JobId) -> Option<JobProgress> {
        let job = self.jobs.get(&id)?;
        let specified = job.spec.members();
        let mut members: Vec<_> = (job.members().into_iter())
            .zip(&job.member_states)
            .map(|(member, member_state)| MemberProgress {
                member: member
                    .and_then(|index| specified.get(index as usize))
                    .map(|record| record.name.clone()),
                weight_total: member_state.weight_total,
                weight_done: member_state.weight_done,
                spans_total: member_state.spans_total,
                spans_done: member_state.spans_done,
                ready: self.ready_count(job, member),
                running: Vec::new(),
            })
            .collect();
        for &index in job.tasks.leased() {
            let member_state = job.tasks.member(index).unwrap_or_default() as usize;
            if let Some(work) = job.tasks.work(index)
                && let Some(lease) = &work.lease
                && let Some(member) = members.get_mut(member_state)
            {
                member.running.push(RunningTask {
                    task: TaskId { job: id, index },
                    name: job.describe_task(index),
                    worker: lease.worker.clone(),
                    moved_at: work.moved_at,
                    attempts: work.attempts,
                });
            }
        }
        Some(JobProgress {
            state: job.state,
            phase: job.phase,
            fraction_millionths: fraction_millionths(job),
            weight_total: job.counters.weight_total,
            weight_done: job.counters.weight_done,
            members,
        })
    }

    /// Returns the members that have ready tasks but no registered worker in the required locality.
    /// The job waits until such a worker joins.
    #[must_use]
    pub fn starved_members(&self, id: JobId) -> Vec<StarvedMember> {
        let Some(job) = self.jobs.get(&id) else {
            return Vec::new();
        };
        let specified = job.spec.members();
        job.members()
            .into_iter()
            .filter(|&member| self.ready_tasks_of(id, member).next().is_some())
            .filter(|&member| {
                !self
                    .workers
                    .values()
                    .filter(|worker| worker.missing_since().is_none())
                    .any(|worker| job.admits(&worker.locality, member))
            })
            .map(|member| StarvedMember {
                index: member,
                member: member
                    .and_then(|index| specified.get(index as usize))
                    .map(|record| record.name.clone()),
                needs: job.needed_localities(member),
            })
            .collect()
    }
}

/// Returns a job's progress in millionths. It is monotonic: it is 0 during planning, and then
/// depends only on counts that grow.
pub(crate) fn fraction_millionths(job: &Job) -> u32 {
    let counters = &job.counters;
    let millionths = if job.state == JobState::Succeeded {
        WHOLE_MILLIONTHS
    } else if let JobSpec::Expire(spec) = job.spec.as_ref() {
        // Add one, so that only success reaches 100%.
        let total = spec.chains.len() as u64 + 1;
        share(WHOLE_MILLIONTHS, job.expired().len() as u64, total)
    } else {
        match job.phase {
            Phase::Planning => 0,
            Phase::Transferring => share(
                TRANSFER_MILLIONTHS,
                counters.weight_done,
                counters.weight_total,
            ),
            Phase::Finishing => {
                // Add one, so that only success reaches 100%.
                let total = u64::from(counters.finishes_total) + 1;
                TRANSFER_MILLIONTHS
                    + share(
                        WHOLE_MILLIONTHS - TRANSFER_MILLIONTHS,
                        u64::from(counters.finishes_done),
                        total,
                    )
            }
        }
    };
    u32::try_from(millionths).unwrap_or(u32::MAX)
}

fn share(of: u64, done: u64, total: u64) -> u64 {
    let share = u128::from(of) * u128::from(done.min(total)) / u128::from(total.max(1));
    u64::try_from(share).unwrap_or(of)
}

/// Returns a member's total and finished spans, for the invariant checks.
pub(crate) fn member_spans(job: &Job, member: Option<u32>) -> Option<(u32, u32)> {
    segment_of(&job.tasks.segments, member).map(|segment| (segment.len(), segment.done()))
}
