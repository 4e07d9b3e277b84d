//! A worker's counters since its start.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// A worker's counters since its start. They are only for metrics and tests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WorkerStats {
    /// The leader it is connected to.
    pub leader: Option<String>,
    /// The number of leases currently held.
    pub leases: usize,
    /// The number of streams that a leader accepted.
    pub sessions: u64,
    /// The number of times that all work stopped because no leader responded for a whole lease
    /// period.
    pub fenced: u64,
    /// Tasks that completed.
    pub finished: u64,
    /// Tasks that failed.
    pub failed: u64,
    /// Leases that were released.
    pub released: u64,
    /// Leases lost: refused, dropped by a leader, or fenced.
    pub lost: u64,
    /// Reports that the leader accepted.
    pub reports: u64,
    /// Bytes read from sources and collections, whether they were committed or not.
    pub bytes_read: u64,
    /// Bytes written to collections and sources, whether they were committed or not.
    pub bytes_written: u64,
}

/// Shared counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stats(Arc<Mutex<WorkerStats>>);

impl Stats {
    pub(crate) fn update(&self) -> MutexGuard<'_, WorkerStats> {
        self.0.lock()
    }

    pub(crate) fn snapshot(&self) -> WorkerStats {
        self.update().clone()
    }
}
