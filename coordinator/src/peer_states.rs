//! The state of the other coordinators, as this coordinator last saw it.

use holdfast_ledger::COMMAND_LEVEL;
use holdfast_raft::{ClusterNode, NodeReport};
use holdfast_types::{NodeId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time without a response after which a coordinator counts as silent. A restart takes less.
const SILENT_AFTER: Duration = Duration::from_secs(6);

/// The known state of another coordinator.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerRecord {
    /// The time of its last response, or else of the first poll.
    pub(crate) heard_at: Timestamp,
    /// The same time on the monotonic clock.
    pub(crate) heard: Duration,
    pub(crate) has_answered: bool,
    /// The time since which the coordinator has been silent. `None` if it responds.
    pub(crate) silent_since: Option<Timestamp>,
    /// The coordinator's last report.
    pub(crate) report: NodeReport,
}

/// The other coordinators, by number.
#[derive(Debug, Default)]
pub(crate) struct Peers(pub(crate) Mutex<BTreeMap<NodeId, PeerRecord>>);

impl Peers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerRecord>> {
        self.0.lock()
    }

    /// Returns the known state of a coordinator.
    pub(crate) fn get(&self, node: NodeId) -> PeerRecord {
        self.lock().get(&node).cloned().unwrap_or_default()
    }

    /// Records a response. If the coordinator was silent, returns since when.
    pub(crate) fn answered(
        &self,
        node: NodeId,
        now: (Timestamp, Duration),
        report: NodeReport,
    ) -> Option<Timestamp> {
        let known = PeerRecord {
            heard_at: now.0,
            heard: now.1,
            has_answered: true,
            silent_since: None,
            report,
        };
        let before = self.lock().insert(node, known);
        before.and_then(|before| before.silent_since)
    }

    /// Records a failed poll. If the coordinator has just become silent, returns since when.
    pub(crate) fn failed(&self, node: NodeId, now: (Timestamp, Duration)) -> Option<Timestamp> {
        let mut peers = self.lock();
        let peer = peers.entry(node).or_insert_with(|| PeerRecord {
            heard_at: now.0,
            heard: now.1,
            ..PeerRecord::default()
        });
        let is_silent = now.1.saturating_sub(peer.heard) >= SILENT_AFTER;
        if !is_silent || peer.silent_since.is_some() {
            return None;
        }
        peer.silent_since = Some(peer.heard_at);
        peer.silent_since
    }

    /// Returns a coordinator of an earlier release. One that has never responded is ignored, because its release is
    /// unknown.
    pub(crate) fn older(&self) -> Option<NodeId> {
        let peers = self.lock();
        let mut answered = peers.iter().filter(|(_, peer)| peer.has_answered);
        let older = answered.find(|(_, peer)| peer.report.command_level < COMMAND_LEVEL);
        older.map(|(node, _)| *node)
    }

    pub(crate) fn retain(&self, members: &[ClusterNode]) {
        let is_member = |node| members.iter().any(|member| member.node == node);
        self.lock().retain(|node, _| is_member(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> (Timestamp, Duration) {
        let now = Timestamp::from_millis(second * 1000);
        (now, Duration::from_secs(second))
    }

    #[test]
    fn a_coordinator_is_silent_since_its_last_answer() {
        let peers = Peers::default();
        let node = NodeId(2);
        let report = || NodeReport {
            version: "1".to_owned(),
            ..NodeReport::default()
        };
        assert_eq!(peers.answered(node, at(10), report()), None);
        assert_eq!(peers.failed(node, at(12)), None, "a restart takes a moment");
        assert_eq!(peers.failed(node, at(16)), Some(at(10).0));
        assert_eq!(peers.failed(node, at(18)), None, "it is known");
        let peer = peers.get(node);
        assert_eq!(peer.silent_since, Some(at(10).0));
        assert_eq!(peer.report, report(), "as it was");
        assert_eq!(peers.answered(node, at(20), report()), Some(at(10).0));
        assert_eq!(peers.get(node).silent_since, None);
        // A coordinator that never responded counts as silent since the first poll.
        assert_eq!(peers.failed(NodeId(3), at(20)), None);
        assert_eq!(peers.failed(NodeId(3), at(26)), Some(at(20).0));
    }

    #[test]
    fn an_earlier_release_is_known_by_the_commands_that_it_reads() {
        let peers = Peers::default();
        let reads = |command_level| NodeReport {
            command_level,
            ..NodeReport::default()
        };
        assert_eq!(peers.failed(NodeId(2), at(10)), None);
        assert_eq!(peers.older(), None, "it may be of any");
        peers.answered(NodeId(2), at(12), reads(COMMAND_LEVEL));
        peers.answered(NodeId(3), at(12), reads(COMMAND_LEVEL - 1));
        assert_eq!(peers.older(), Some(NodeId(3)));
        peers.answered(NodeId(3), at(14), reads(COMMAND_LEVEL));
        assert_eq!(peers.older(), None);
    }
}
