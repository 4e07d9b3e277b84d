//! Clean-up of terminal jobs.

use holdfast_types::{ByteCount, Fault, JobId, Millis};

use super::Apply;
use crate::job::Job;
use crate::job_body::SweepTotals;
use crate::outcome::Outcome;
use crate::settings::Setting;

/// The extra retention for a terminal backup that could not be swept. After that, its store is
/// assumed to be gone.
const UNSWEPT_RETENTION: Millis = Millis(14 * 24 * 3600 * 1000);

impl Apply<'_> {
    pub(super) fn job_swept(
        &mut self,
        id: JobId,
        objects: u64,
        bytes: ByteCount,
    ) -> Result<Outcome, Fault> {
        let job = self.job_mut(id)?;
        let state = job.state;
        let Some(backup) = job.backup_mut().filter(|_| state.is_terminal()) else {
            return Err(Fault::precondition(format!(
                "job {id} ({state}) has nothing to sweep"
            )));
        };
        if backup.swept.is_some() {
            return Ok(Outcome::NoOp);
        }
        backup.swept = Some(SweepTotals { objects, bytes });
        job.forget_key();
        self.advance_job(id);
        Ok(Outcome::Done)
    }

    /// Forgets the listed jobs whose retention has ended.
    pub(super) fn forget_jobs(&mut self, jobs: &[JobId]) -> Outcome {
        let retention = Millis(self.ledger.settings.get(Setting::JobRetention));
        let mut forgotten = false;
        for id in jobs {
            let Some(job) = self.ledger.jobs.get(id) else {
                continue;
            };
            if !self.may_forget(job, retention) {
                continue;
            }
            if let Some(key) = job.request.clone() {
                self.ledger.requests.remove(&key);
            }
            self.ledger.jobs.remove(id);
            self.ledger.attention.remove(id);
            forgotten = true;
        }
        if forgotten {
            Outcome::Done
        } else {
            Outcome::NoOp
        }
    }

    fn may_forget(&self, job: &Job, retention: Millis) -> bool {
        let Some(finished_at) = job.finished_at else {
            return false;
        };
        let age = self.at.since(finished_at);
        let settled = !job.needs_sweep() || age >= retention + UNSWEPT_RETENTION;
        age >= retention && settled && job.lingering.is_empty()
    }
}
