//! Followers that may still run, although their worker has lost its leases. A pause waits for them.

use holdfast_types::{Epoch, Incarnation, TaskId, WorkerId};

use super::Apply;
use crate::{Lease, Outcome};

impl Apply<'_> {
    pub(super) fn note_lone_followers(
        &mut self,
        worker: &WorkerId,
        incarnation: Incarnation,
    ) -> Outcome {
        let is_own = |lease: &Lease| lease.worker == *worker && lease.incarnation == incarnation;
        let mut leases = Vec::new();
        for job in self.ledger.open_jobs().filter(|job| job.follow().is_some()) {
            let current = job
                .leased_tasks()
                .filter(|task| task.lease.as_ref().is_some_and(is_own));
            leases.extend(current.map(|task| (task.id, task.epoch)));
            let revoked = job.lingering().filter(|(_, _, lease)| is_own(lease));
            leases.extend(revoked.map(|(task, epoch, _)| (task, epoch)));
        }
        if leases.is_empty() {
            return Outcome::NoOp;
        }
        for (task, epoch) in leases {
            if let Some(body) = self.existing_job(task.job).and_then(|job| job.follow_mut()) {
                body.lone_leases.insert((task.index, epoch));
            }
        }
        Outcome::Done
    }

    pub(super) fn forget_lone_follower(&mut self, task: TaskId, epoch: Epoch) -> Outcome {
        let body = self.existing_job(task.job).and_then(|job| job.follow_mut());
        let Some(body) = body else {
            return Outcome::NoOp;
        };
        if !body.lone_leases.remove(&(task.index, epoch)) {
            return Outcome::NoOp;
        }
        self.advance_job(task.job);
        Outcome::Done
    }
}
