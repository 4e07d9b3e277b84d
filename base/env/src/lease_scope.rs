//! The lease under which the current task runs.
//!
//! A client of a source is shared by many tasks, and opens its connections deep inside their work. The
//! scope tells the client whose connection it opens, so that a later lease can end that connection.

use holdfast_types::{Epoch, TaskId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

tokio::task_local! {
    static CURRENT: Option<LeaseScope>;
}

/// One lease of a task. Spawned tasks do not inherit the scope.
#[derive(Debug, Clone)]
pub struct LeaseScope {
    /// The leased task.
    pub task: TaskId,
    /// The lease's epoch.
    pub epoch: Epoch,
    has_taken_over: Arc<AtomicBool>,
}

impl LeaseScope {
    /// Runs `work` under a lease.
    pub fn run<F: Future>(task: TaskId, epoch: Epoch, work: F) -> impl Future<Output = F::Output> {
        let scope = Self {
            task,
            epoch,
            has_taken_over: Arc::default(),
        };
        CURRENT.scope(Some(scope), work)
    }

    /// Runs `work` outside any lease, because several tasks share its result.
    pub fn run_outside<F: Future>(work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(None, work)
    }

    /// Returns the lease of the current task, if it has one.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Returns whether an earlier lease of the task may still have connections.
    #[must_use]
    pub fn must_take_over(&self) -> bool {
        self.epoch > Epoch::ZERO.next() && !self.has_taken_over.load(Ordering::Relaxed)
    }

    /// Records that the connections of earlier leases were ended.
    pub fn record_takeover(&self) {
        self.has_taken_over.store(true, Ordering::Relaxed);
    }
}
