//! Tracks the other coordinators: whether they respond, since when they have been silent, and what
//! they report about themselves.
//!
//! Every coordinator polls all others, so that a new leader knows since when the former one has
//! been silent. None of this is replicated, and a restarted coordinator counts from its start. The
//! cost of a poll is independent of the number of sources, workers and jobs.

use futures::future::{BoxFuture, join_all};

use holdfast_proto::v1;
use holdfast_raft::{ClusterNode, NodeReport};
use holdfast_types::{NodeId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::replica::TAGGED_LEVEL;

/// The interval between two rounds of polls.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// The timeout for one response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without a response after which a coordinator counts as silent. A restart takes less.
const SILENT_AFTER: Duration = Duration::from_secs(6);

/// The known state of another coordinator.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    /// The time of its last response, or else of the first poll.
    heard_at: Timestamp,
    /// The same time on the monotonic clock.
    heard: Duration,
    has_answered: bool,
    /// The time since which it has been silent, if it is.
    pub(super) silent_since: Option<Timestamp>,
    /// Its last report.
    pub(super) report: NodeReport,
}

/// The other coordinators, by number.
#[derive(Debug, Default)]
pub(crate) struct Peers(Mutex<BTreeMap<NodeId, Peer>>);

impl Peers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.0.lock()
    }

    /// Returns the known state of a coordinator.
    pub(super) fn get(&self, node: NodeId) -> Peer {
        self.lock().get(&node).cloned().unwrap_or_default()
    }

    /// Records a response. If the coordinator was silent, returns since when.
    fn answered(
        &self,
        node: NodeId,
        now: (Timestamp, Duration),
        report: NodeReport,
    ) -> Option<Timestamp> {
        let known = Peer {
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
    fn failed(&self, node: NodeId, now: (Timestamp, Duration)) -> Option<Timestamp> {
        let mut peers = self.lock();
        let peer = peers.entry(node).or_insert_with(|| Peer {
            heard_at: now.0,
            heard: now.1,
            ..Peer::default()
        });
        let is_silent = now.1.saturating_sub(peer.heard) >= SILENT_AFTER;
        if !is_silent || peer.silent_since.is_some() {
            return None;
        }
        peer.silent_since = Some(peer.heard_at);
        peer.silent_since
    }

    /// Returns a coordinator of release 0.1.0, with the command level that it supports. One
    /// that has never responded is ignored, because its release is unknown.
    fn older(&self) -> Option<(NodeId, u32)> {
        let peers = self.lock();
        let answered = peers.iter().filter(|(_, peer)| peer.has_answered);
        let levels = answered.map(|(node, peer)| (*node, peer.report.command_level));
        let older = levels.filter(|(_, level)| *level < TAGGED_LEVEL);
        older.min_by_key(|(_, level)| *level)
    }

    fn retain(&self, members: &[ClusterNode]) {
        let is_member = |node| members.iter().any(|member| member.node == node);
        self.lock().retain(|node, _| is_member(*node));
    }
}

/// Returns whether every coordinator has reported that it supports this command level.
pub(crate) fn all_read(core: &Core, level: u32) -> bool {
    let members = core.replica.nodes();
    let mut others = members
        .iter()
        .filter(|member| member.node != core.config.raft.node);
    others.all(|member| core.peers.get(member.node).report.command_level >= level)
}

/// Returns the key file of each coordinator, this one's first.
pub(crate) fn coordinator_keys(core: &Core) -> Vec<v1::ProcessKeys> {
    let own = core.config.raft.node;
    let file = core.config.cluster_key.file();
    let others = core.replica.nodes().into_iter();
    let others = others.filter(|member| member.node != own).map(|member| {
        let peer = core.peers.get(member.node);
        let file = peer.report.key_file.filter(|_| peer.silent_since.is_none());
        (member.node, file)
    });
    let all = std::iter::once((own, Some((file.revision(), file.trusted_ids())))).chain(others);
    all.map(|(node, file)| v1::ProcessKeys {
        process: format!("coordinator {node}"),
        file: file.map(|(revision, keys)| v1::KeyFile { revision, keys }),
    })
    .collect()
}

/// Polls the other coordinators until this one shuts down.
pub(crate) async fn watch_peers(core: Arc<Core>) {
    let closing = core.closing.clone();
    while closing
        .run_until_cancelled(tokio::time::sleep(ASK_EVERY))
        .await
        .is_some()
    {
        let file = core.config.cluster_key.file();
        (core.replica.node()).report_key_file(file.revision(), file.trusted_ids());
        let mut members = core.replica.nodes();
        members.retain(|member| member.node != core.config.raft.node);
        core.peers.retain(&members);
        let mut questions: Vec<BoxFuture<'_, ()>> = Vec::new();
        for member in &members {
            questions.push(Box::pin(poll_peer(&core, member)));
        }
        closing.run_until_cancelled(join_all(questions)).await;
        core.replica.note_older(core.peers.older());
    }
}

async fn poll_peer(core: &Core, member: &ClusterNode) {
    let node = core.replica.node();
    let answer = node.report_of(member, ANSWER_TIMEOUT).await;
    let now = (core.env.clock.now(), core.env.clock.monotonic());
    let node = member.node;
    let address = &member.address;
    match answer {
        Ok(report) => {
            if let Some(since) = core.peers.answered(node, now, report) {
                tracing::info!(%address, %since, "coordinator {node} answers again");
            }
        }
        Err(fault) => {
            if let Some(since) = core.peers.failed(node, now) {
                tracing::warn!(%address, %since, %fault, "coordinator {node} does not answer");
            }
        }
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
        peers.answered(NodeId(2), at(12), reads(TAGGED_LEVEL));
        peers.answered(NodeId(3), at(12), reads(0));
        assert_eq!(peers.older(), Some((NodeId(3), 0)));
        peers.answered(NodeId(3), at(14), reads(TAGGED_LEVEL));
        assert_eq!(peers.older(), None);
    }
}
