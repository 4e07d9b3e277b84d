//! The information that the views of a job need in addition to the ledger.

use holdfast_types::{MemberName, NodeId, SourceName, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::leader_term::LeaderTerm;
use crate::server_clocks::ServerClock;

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

impl ViewContext<'_> {
    /// Returns the context of a view that needs nothing from the leader.
    pub(crate) fn at(now: Timestamp) -> Self {
        Self {
            now,
            monotonic: Duration::ZERO,
            term: None,
            cramped: None,
        }
    }

    /// Returns the known clocks of a source's servers.
    pub(crate) fn list_clocks(&self, source: &SourceName) -> BTreeMap<MemberName, ServerClock> {
        match self.term {
            Some(term) => term.server_clocks.list(source, self.now, self.monotonic),
            None => BTreeMap::new(),
        }
    }
}
