//! Records the end of a worker process in the ledger.

use holdfast_ledger::{Action, Ledger};
use holdfast_types::{Fault, Incarnation, WorkerId};

use crate::core::Core;

/// The maximum number of missing workers that are listed. The list would otherwise grow without
/// bound if every process has a new name.
const MAX_MISSING_WORKERS: usize = 200;

/// Ends a process's leases, and lists its worker as missing until it returns or is removed. Returns
/// whether the process was registered. Nothing changes if another process has the worker's name.
/// `clean` means that it said goodbye, so nothing was in flight.
pub(crate) async fn note_missing(
    core: &Core,
    worker: &WorkerId,
    incarnation: Incarnation,
    clean: bool,
) -> Result<bool, Fault> {
    let (record, surplus) = core
        .replica
        .read(|ledger| (ledger.worker(worker).cloned(), surplus(ledger)));
    let Some(record) = record.filter(|record| record.incarnation == incarnation) else {
        return Ok(false);
    };
    let mut changes = list_expiry_actions(core, worker, incarnation, clean);
    changes.push(Action::RegisterWorker {
        worker: worker.clone(),
        incarnation: Incarnation::NONE,
        locality: record.locality,
        slots: record.slots,
        version: record.version,
    });
    changes.extend(surplus.map(removal));
    core.replica.propose(Action::Batch(changes)).await?;
    Ok(true)
}

/// Returns the actions that end a process's leases.
pub(crate) fn list_expiry_actions(
    core: &Core,
    worker: &WorkerId,
    incarnation: Incarnation,
    clean: bool,
) -> Vec<Action> {
    let mut actions = Vec::new();
    if !clean && core.config.allows_lone_followers {
        actions.push(Action::NoteLoneFollowers {
            worker: worker.clone(),
            incarnation,
        });
    }
    actions.push(Action::ExpireWorker {
        worker: worker.clone(),
        incarnation,
        clean,
    });
    actions
}

/// Returns the action that removes a worker from the list if it is missing.
pub(crate) fn removal(worker: WorkerId) -> Action {
    Action::ExpireWorker {
        worker,
        incarnation: Incarnation::NONE,
        clean: true,
    }
}

/// Returns the worker that has been missing longest, if the list is full.
fn surplus(ledger: &Ledger) -> Option<WorkerId> {
    let missing = || {
        let workers = ledger.workers();
        workers.filter_map(|worker| Some((worker.missing_since()?, &worker.id)))
    };
    if missing().count() < MAX_MISSING_WORKERS {
        return None;
    }
    let (_, oldest) = missing().min()?;
    Some(oldest.clone())
}
