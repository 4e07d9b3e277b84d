//! Ensures that only the process that holds a lease reports under it.

use holdfast_ledger::Ledger;
use holdfast_proto::Lease;
use holdfast_types::{ErrorCode, Fault, Incarnation, WorkerId};

/// Rejects a report under a lease that belongs to another worker or has not been granted yet. The
/// ledger judges leases only by their epochs, because a logged report does not record its sender.
/// The sender must therefore be checked here. An epoch belongs to one lease for ever, so the result
/// still holds when the report is applied.
pub(super) fn check_holder(
    ledger: &Ledger,
    lease: Lease,
    worker: &WorkerId,
    incarnation: Incarnation,
) -> Result<(), Fault> {
    let is_own =
        |held: &holdfast_ledger::Lease| held.worker == *worker && held.incarnation == incarnation;
    if let Some(task) = ledger.task(lease.task) {
        if lease.epoch > task.epoch {
            return Err(foreign(lease, worker, "was never granted"));
        }
        if let Some(held) = &task.lease
            && lease.epoch == task.epoch
            && !is_own(held)
        {
            return Err(foreign(lease, worker, "belongs to another worker"));
        }
    }
    let revoked = ledger.job(lease.task.job).and_then(|job| {
        job.lingering()
            .find(|(task, epoch, _)| (*task, *epoch) == (lease.task, lease.epoch))
            .map(|(_, _, held)| is_own(held))
    });
    match revoked {
        Some(false) => Err(foreign(lease, worker, "belonged to another worker")),
        Some(true) | None => Ok(()),
    }
}

fn foreign(lease: Lease, worker: &WorkerId, why: &str) -> Fault {
    Fault::new(
        ErrorCode::StaleEpoch,
        format!(
            "worker {worker} reported under a lease that it does not hold: the lease of task {} under epoch {} {why}",
            lease.task, lease.epoch
        ),
    )
}
