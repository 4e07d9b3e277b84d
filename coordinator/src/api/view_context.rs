//! What the views of a job know beyond the ledger.

use holdfast_types::{NodeId, Timestamp};
use std::time::Duration;

use crate::leader_term::LeaderTerm;

/// The time and the leader state that a view is built from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ViewContext<'a> {
    /// Wall time.
    pub(crate) now: Timestamp,
    /// Monotonic time.
    pub(crate) monotonic: Duration,
    /// The term, on the leader: without it there are no rates, activities and errors.
    pub(crate) term: Option<&'a LeaderTerm>,
    /// The leader and since when it accepts no new work, if it has no room for that.
    pub(crate) cramped: Option<(NodeId, Timestamp)>,
}
