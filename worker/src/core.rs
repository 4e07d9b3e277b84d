//! The state that all parts of a worker share.

use holdfast_collection::StoreProvider;
use holdfast_env::Env;
use holdfast_proto::Lease;
use holdfast_source::SourceFactory;
use holdfast_types::{Epoch, Fault, Incarnation, TaskId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::agent::{Gate, LongChecks, RunningExports};
use crate::config::WorkerConfig;
use crate::spool::Spool;
use crate::stats::Stats;
use crate::task::LayerCache;

/// The number of tasks whose newest epoch is remembered. Jobs end long before that many of their
/// tasks are leased again.
const REMEMBERED_TASKS: usize = 1 << 16;

/// The state that all parts of a worker share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: WorkerConfig,
    pub(crate) incarnation: Incarnation,
    pub(crate) env: Env,
    /// Whether the leader last reported that local paths are confined.
    pub(crate) confine_paths: Arc<AtomicBool>,
    pub(crate) sources: Arc<dyn SourceFactory>,
    pub(crate) stores: Arc<dyn StoreProvider>,
    /// Closed whenever no lease is certainly alive.
    pub(crate) gate: Gate,
    /// One permit per slot.
    pub(crate) slots: Arc<Semaphore>,
    pub(crate) stats: Stats,
    pub(crate) layers: LayerCache,
    pub(crate) long_checks: LongChecks,
    pub(crate) exports: RunningExports,
    /// Signals that the leader has asked some follower of this worker for a complete point.
    pub(crate) point_requests: watch::Sender<()>,
    pub(crate) spool: Arc<Spool>,
    pub(crate) begun: BegunLeases,
    pub(crate) lifecycle: Lifecycle,
}

/// The shutdown signals and outcome of a worker.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    /// Cancelled to end everything immediately.
    pub(crate) over: CancellationToken,
    /// Cancelled to start a graceful shutdown.
    pub(crate) leaving: CancellationToken,
    /// The outcome, once the worker has ended.
    pub(crate) ended: watch::Sender<Option<Result<(), Fault>>>,
}

impl Lifecycle {
    pub(crate) fn new() -> Self {
        Self {
            over: CancellationToken::new(),
            leaving: CancellationToken::new(),
            ended: watch::Sender::new(None),
        }
    }

    /// Records the worker's outcome. Only the first call counts.
    pub(crate) fn end(&self, how: Result<(), Fault>) {
        self.ended.send_if_modified(|ended| {
            let first = ended.is_none();
            if first {
                *ended = Some(how);
            }
            first
        });
    }
}

/// The leases under which this process has started work.
///
/// If a worker does not announce a lease, the leader grants it again under the same epoch. A worker
/// that abandoned the lease (because it was fenced or its agent restarted) must not start again
/// under that epoch. Only the epoch distinguishes two attempts in object names and report numbers.
/// The worker therefore releases such a lease and gets a new one.
#[derive(Debug, Default)]
pub(crate) struct BegunLeases(Mutex<BTreeMap<TaskId, Epoch>>);

impl BegunLeases {
    /// Records a lease. Returns `false` if work has already started under it, or under a later
    /// lease of the same task.
    pub(crate) fn begin(&self, lease: Lease) -> bool {
        let mut begun = self.0.lock();
        if begun
            .get(&lease.task)
            .is_some_and(|epoch| *epoch >= lease.epoch)
        {
            return false;
        }
        begun.insert(lease.task, lease.epoch);
        if begun.len() > REMEMBERED_TASKS {
            // Job ids grow with time, so the smallest is the oldest.
            begun.pop_first();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_lease_is_begun_twice() {
        let begun = BegunLeases::default();
        assert!(begun.begin(Lease::new(7, 1, 3)));
        assert!(!begun.begin(Lease::new(7, 1, 3)));
        assert!(!begun.begin(Lease::new(7, 1, 2)), "an older one");
        assert!(begun.begin(Lease::new(7, 1, 4)));
        assert!(begun.begin(Lease::new(7, 2, 1)));
        for job in 0..2 * REMEMBERED_TASKS as u64 {
            begun.begin(Lease::new(job, 0, 1));
        }
        assert_eq!(begun.0.lock().len(), REMEMBERED_TASKS);
    }
}
