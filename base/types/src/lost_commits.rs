//! Commits that a collection has, and that their server no longer has.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The commits in a chain's log that a failover, or a return to an earlier state, has taken from a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LostCommits {
    /// No lost commit of the chain is earlier, by the server's clock.
    pub first: Timestamp,
    /// The time of the last lost commit.
    pub last: Timestamp,
    /// Whether the server went back to before the chain's full, so that older chains may have more.
    pub precedes_chain: bool,
}

impl LostCommits {
    /// Returns the commits of both, such as those of two databases.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            precedes_chain: self.precedes_chain || other.precedes_chain,
        }
    }
}
