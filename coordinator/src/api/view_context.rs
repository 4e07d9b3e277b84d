//! The information that the views of a job need in addition to the ledger.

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
    /// The term, if this node is the leader. Without it there are no rates, activities or errors.
    pub(crate) term: Option<&'a LeaderTerm>,
    /// If the leader's disk is too full for new work, its id and the time since which it has
    /// refused work.
    pub(crate) cramped: Option<(NodeId, Timestamp)>,
}
