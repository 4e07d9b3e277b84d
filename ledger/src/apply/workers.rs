//! Registration and expiry of workers.

use holdfast_types::{ErrorCode, Fault, Incarnation, Locality, TaskId, WorkerId};

use super::Apply;
use crate::outcome::Outcome;
use crate::worker::WorkerRecord;

/// The maximum number of concurrent tasks per worker. Each holds one part in the worker's memory.
const MAX_SLOTS: u32 = 1024;

impl Apply<'_> {
    pub(super) fn register_worker(
        &mut self,
        id: &WorkerId,
        incarnation: Incarnation,
        locality: &Locality,
        slots: u32,
        version: &str,
    ) -> Result<Outcome, Fault> {
        if !(1..=MAX_SLOTS).contains(&slots) {
            return Err(Fault::invalid(format!("worker {id} offers {slots} slots"))
                .hint(format!("offer 1 to {MAX_SLOTS}")));
        }
        let mut record = WorkerRecord {
            id: id.clone(),
            incarnation,
            locality: locality.clone(),
            slots,
            version: version.to_owned(),
            registered_at: self.at,
            leases: Default::default(),
            slotless: 0,
            lingering: 0,
        };
        if let Some(before) = self.ledger.workers.get(id) {
            if before.incarnation != incarnation {
                return Err(Fault::new(
                    ErrorCode::AlreadyExists,
                    format!("another process is registered as worker {id}"),
                )
                .hint(
                    "give every worker its own id; if this one was restarted, the old process is \
                     removed when its lease expires",
                ));
            }
            let held = u32::try_from(before.leases.len()).unwrap_or(u32::MAX);
            let held = held.saturating_sub(before.slotless);
            if slots < held {
                return Err(Fault::precondition(format!(
                    "worker {id} holds {held} tasks and offers {slots} slots"
                ))
                .hint("release leases before offering fewer slots"));
            }
            record.registered_at = before.registered_at;
            record.leases = before.leases.clone();
            record.slotless = before.slotless;
            record.lingering = before.lingering;
            if *before == record {
                return Ok(Outcome::NoOp);
            }
        }
        self.ledger.workers.insert(id.clone(), record);
        self.dispatch = true;
        Ok(Outcome::Done)
    }

    pub(super) fn expire_worker(
        &mut self,
        id: &WorkerId,
        incarnation: Incarnation,
        clean: bool,
    ) -> Outcome {
        let Some(worker) = self.ledger.workers.get(id) else {
            return Outcome::NoOp;
        };
        if worker.incarnation != incarnation {
            return Outcome::NoOp;
        }
        let leases: Vec<TaskId> = worker.leases().collect();
        for &task in &leases {
            self.end_lease(task, !clean);
        }
        let lingering: Vec<_> = self
            .ledger
            .open_jobs()
            .filter(|job| !job.lingering.is_empty())
            .flat_map(|job| {
                let own = job.lingering().filter(|(_, _, lease)| lease.worker == *id);
                own.map(|(task, epoch, _)| (task, epoch))
            })
            .collect();
        for &(task, epoch) in &lingering {
            self.end_lingering(task, epoch);
        }
        self.ledger.workers.remove(id);
        let mut jobs: Vec<_> = leases
            .iter()
            .chain(lingering.iter().map(|(task, _)| task))
            .map(|task| task.job)
            .collect();
        jobs.dedup();
        for job in jobs {
            self.advance_job(job);
        }
        Outcome::Done
    }
}
