//! Registered workers.
//!
//! A worker whose process has ended stays registered, with [`Incarnation::NONE`], until it returns
//! or is removed. An operator can thus see missing workers under any leader. A missing worker has
//! no leases and gets no tasks.

use std::collections::BTreeSet;

use holdfast_types::{Incarnation, Locality, MAX_FOLLOWED_MEMBERS, TaskId, Timestamp, WorkerId};
use serde::{Deserialize, Serialize};

/// A registered worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerRecord {
    pub id: WorkerId,
    /// The incarnation of its process; [`Incarnation::NONE`] if it is missing.
    pub incarnation: Incarnation,
    pub locality: Locality,
    /// Its maximum number of concurrent tasks.
    pub slots: u32,
    /// Its version, for display.
    pub version: String,
    /// When it registered, or was marked as missing.
    pub registered_at: Timestamp,
    /// The tasks that it holds. Derived.
    #[serde(skip)]
    pub(crate) leases: BTreeSet<TaskId>,
    /// How many of those tasks use no slot. Derived.
    #[serde(skip)]
    pub(crate) slotless: u32,
    /// The number of revoked leases that it has not yet returned. Derived.
    #[serde(skip)]
    pub(crate) lingering: u32,
}

impl WorkerRecord {
    /// Returns when the worker went missing, if it is missing.
    #[must_use]
    pub fn missing_since(&self) -> Option<Timestamp> {
        (self.incarnation == Incarnation::NONE).then_some(self.registered_at)
    }

    /// Returns the tasks that it holds, in order.
    pub fn leases(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.leases.iter().copied()
    }

    /// Returns how many more tasks it can take. A revoked lease occupies its slot until it is
    /// returned.
    #[must_use]
    pub fn free_slots(&self) -> u32 {
        let held = u32::try_from(self.leases.len()).unwrap_or(u32::MAX);
        self.slots
            .saturating_sub(held.saturating_sub(self.slotless))
            .saturating_sub(self.lingering)
    }

    /// Returns how many more tasks it can run beside its slots.
    #[must_use]
    pub fn free_slotless(&self) -> u32 {
        MAX_FOLLOWED_MEMBERS.saturating_sub(self.slotless)
    }
}
