//! Starting, pausing, resuming, cancelling and failing jobs.

use holdfast_types::{ControlVerb, EventOutcome, Fault, JobEvent, JobId, JobState};

use super::Apply;
use crate::job::{FailureReason, JobError};
use crate::outcome::Outcome;

/// The maximum length of a job's reason, in bytes. It is displayed, replicated and stored.
const MAX_REASON_BYTES: usize = 4096;

impl Apply<'_> {
    pub(super) fn start_job(&mut self, id: JobId) -> Result<Outcome, Fault> {
        if self.job(id)?.state != JobState::Pending {
            return Ok(Outcome::NoOp);
        }
        self.fire(id, JobEvent::Start)?;
        self.advance_job(id);
        Ok(Outcome::Done)
    }

    pub(super) fn control_job(
        &mut self,
        id: JobId,
        verb: ControlVerb,
        reason: Option<&str>,
    ) -> Result<Outcome, Fault> {
        if reason.is_some_and(|reason| reason.len() > MAX_REASON_BYTES) {
            return Err(Fault::invalid(format!(
                "the reason is longer than {MAX_REASON_BYTES} bytes"
            )));
        }
        let event_outcome = self.fire(id, JobEvent::Control(verb))?;
        if matches!(event_outcome, EventOutcome::Move(_)) {
            let job = self.job_mut(id)?;
            job.reason = match verb {
                ControlVerb::Pause | ControlVerb::Cancel => reason.map(str::to_owned),
                ControlVerb::Resume => None,
            };
            if verb == ControlVerb::Cancel {
                job.failure_reason = Some(FailureReason::Canceled);
            }
            self.advance_job(id);
        }
        Ok(Outcome::State(self.job(id)?.state))
    }

    pub(super) fn fail_job_command(&mut self, id: JobId, fault: &Fault) -> Result<Outcome, Fault> {
        let job = self.job_mut(id)?;
        // Stop waiting for a chain that cannot be removed. It keeps its expiry marker.
        let expiring = job.expiry_mut().and_then(|expiry| expiry.expiring.take());
        let gives_up = expiring.is_some() && job.state == JobState::CancelRequested;
        if !gives_up {
            self.fail_job(id, fault.clone())?;
        }
        self.note_error(id, None, fault.clone());
        self.advance_job(id);
        Ok(Outcome::State(self.job(id)?.state))
    }

    /// Fails a job permanently: revokes every lease and starts reverting its work.
    pub(super) fn fail_job(&mut self, id: JobId, fault: Fault) -> Result<(), Fault> {
        self.fire(id, JobEvent::Fail)?;
        self.revoke_leases(id);
        self.job_mut(id)?.failure_reason = Some(FailureReason::Failed(fault));
        self.begin_reverting(id);
        Ok(())
    }

    /// Records an error with a job, for display.
    pub(super) fn note_error(&mut self, id: JobId, task: Option<u32>, fault: Fault) {
        let at = self.at;
        if let Some(job) = self.existing_job(id) {
            let task = task.map(|index| holdfast_types::TaskId { job: id, index });
            job.note_error(JobError { at, task, fault });
        }
    }
}
