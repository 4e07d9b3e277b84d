//! Outages: a job waits for an unreachable, slow or full party, up to the job's limit.

use holdfast_types::{ErrorCode, Fault, JobId, JobState, Millis, Party, TaskId};

use super::Apply;
use super::reports::with_task_context;
use crate::outage::Outage;
use crate::outcome::Outcome;

impl Apply<'_> {
    /// Handles a task's failure. The job waits for the responsible party, and fails if waiting
    /// cannot help.
    pub(super) fn task_failed_by(&mut self, task: TaskId, party: Option<Party>, fault: &Fault) {
        let at = self.at;
        let lease = (self.ledger.jobs.get(&task.job)).and_then(|job| job.tasks.lease(task.index));
        let worker = lease.map(|lease| lease.worker.clone());
        self.end_lease(task, true);
        // A cancelled task is not a failure, whether the worker stopped on request or by itself.
        if fault.code == ErrorCode::Cancelled {
            return self.advance_job(task.job);
        }
        let Some(job) = self.existing_job(task.job) else {
            return;
        };
        if let Some(work) = job.tasks.work_mut(task.index) {
            work.failed(at);
        }
        let member = job.tasks.member(task.index);
        let outage = Outage {
            member,
            party: job.responsible_party(member, party),
            worker,
            since: at,
            failed_at: at,
            waited: Millis(0),
            fault: with_task_context(job, task.index, fault),
        };
        self.wait_or_fail(task.job, outage);
    }

    /// Records that the leader cannot perform an effect for a job, or finds no worker for a part of
    /// it.
    pub(super) fn job_waits(
        &mut self,
        id: JobId,
        member: Option<u32>,
        party: Party,
        fault: &Fault,
    ) -> Result<Outcome, Fault> {
        let at = self.at;
        let job = self.job(id)?;
        let outage = Outage {
            member,
            party: job.responsible_party(member, Some(party)),
            worker: None,
            since: at,
            failed_at: at,
            waited: Millis(0),
            fault: fault.clone(),
        };
        self.wait_or_fail(id, outage);
        Ok(Outcome::State(self.job(id)?.state))
    }

    fn wait_or_fail(&mut self, id: JobId, failed: Outage) {
        let Some(limit) = (self.ledger.jobs.get(&id)).map(|job| self.ledger.outage_limit(job))
        else {
            return;
        };
        let Some(job) = self.existing_job(id) else {
            return;
        };
        let state = job.state;
        // A follower outlasts every error. It ends with its chain, at the latest when the hold
        // exceeds its budget.
        let last = if !failed.fault.is_retryable() && job.follow().is_none() {
            Some(failed.fault)
        } else if job.may_wait() {
            let is_known = job.outages.iter().any(|known| known.is_of(&failed));
            let outage = job.wait_for(failed);
            let last = (outage.waited >= limit).then(|| outage.given_up(job, limit));
            // Record only the first and last error of an outage, and only the last if the leader
            // reported it.
            if last.is_none() && !is_known && outage.worker.is_some() {
                self.note_error(id, None, outage.fault);
            }
            last
        } else {
            None
        };
        match last {
            Some(fault) if state == JobState::Reverting => {
                self.note_error(id, None, fault);
                self.revert_failed(id);
            }
            Some(fault) => {
                // This is refused if the job is about to be reverted anyway.
                let _ = self.fail_job_command(id, &fault);
            }
            None => {}
        }
        self.advance_job(id);
    }
}
