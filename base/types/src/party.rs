//! The party responsible for an outage.

use serde::{Deserialize, Serialize};

/// A party that is unavailable, slow or full. Add variants only at the end, because their order is
/// part of the ledger's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Party {
    /// The member that the task works on.
    Member,
    /// A store of the collection, by number. 0 is the default store, and locality stores follow.
    Store(u16),
    /// The worker that runs the task, including its disk and memory. Also used when no worker is
    /// available.
    Worker,
}
