//! The lease state of tasks.

use holdfast_types::{Epoch, Incarnation, Timestamp, WorkerId};
use serde::{Deserialize, Serialize};

/// One worker's right to run one task. The leader times it, and ends it with `ExpireWorker`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The worker that holds the lease.
    pub worker: WorkerId,
    /// The worker's incarnation.
    pub incarnation: Incarnation,
    /// When the lease was granted.
    pub granted_at: Timestamp,
}

/// The epoch, attempts and lease of an unfinished task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct LeaseState {
    /// How often the task was leased.
    pub(crate) epoch: Epoch,
    /// Failures since the last progress.
    pub(crate) attempts: u32,
    /// The lease, while there is one.
    pub(crate) lease: Option<Lease>,
    /// The time of its last progress, or else of its first lease.
    pub(crate) moved_at: Timestamp,
    /// When it last failed, unless it has made progress since.
    pub(crate) failed_at: Option<Timestamp>,
}

impl LeaseState {
    /// Grants a lease under the next epoch.
    pub(crate) fn grant(&mut self, lease: Lease, at: Timestamp) -> Epoch {
        if self.epoch == Epoch::ZERO {
            self.moved_at = at;
        }
        self.epoch = self.epoch.next();
        self.lease = Some(lease);
        self.epoch
    }

    /// Records progress.
    pub(crate) fn progressed(&mut self, at: Timestamp) {
        self.attempts = 0;
        self.failed_at = None;
        self.moved_at = at;
    }

    /// Records a failure. Returns the number of failures since the last progress.
    pub(crate) fn failed(&mut self, at: Timestamp) -> u32 {
        self.attempts = self.attempts.saturating_add(1);
        self.failed_at = Some(at);
        self.attempts
    }
}
