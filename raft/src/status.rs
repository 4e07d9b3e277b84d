//! A node's status.

use futures::future::BoxFuture;
use holdfast_ledger::{COMMAND_LEVEL, LogPosition};
use holdfast_types::{ClusterId, Digest, Fault, NodeId};
use openraft::{Instant, ServerState};
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::leadership::{Participation, leadership_of};
use crate::members::ClusterNode;
use crate::type_config::position_of;
use crate::wire::{ForwardReply, ForwardRequest, NodeReport};

/// A node's status, for display, checks and metrics.
#[derive(Debug, Clone, PartialEq)]
pub struct RaftStatus {
    /// The node's id.
    pub node: NodeId,
    /// Its cluster, once it has one.
    pub cluster: Option<ClusterId>,
    /// Its current term.
    pub term: u64,
    /// The leader and its address.
    pub leader: Option<(NodeId, String)>,
    /// Whether this node is the leader.
    pub is_leader: bool,
    /// Whether it participates in its cluster.
    pub participation: Participation,
    /// Whether it has an empty or lost log, and does not vote until it has caught up.
    pub is_catching_up: bool,
    /// Index of the last entry in its log.
    pub last_log: Option<u64>,
    /// The last position that it knows to be committed.
    pub committed: Option<LogPosition>,
    /// The last applied position.
    pub applied: LogPosition,
    /// Digest of the state as of `applied`.
    pub digest: Digest,
    /// The last position in its snapshot.
    pub snapshot: Option<LogPosition>,
    /// The last position purged from its log.
    pub purged: Option<LogPosition>,
    /// The time since a majority last responded; on the leader only.
    pub quorum_acked_ago: Option<Duration>,
    /// Whether its disk is nearly full, so that it accepts no new work if it has to lead.
    pub storage_full: bool,
    /// The members, sorted by id.
    pub members: Vec<NodeStatus>,
}

/// A member's status, as seen by one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its id.
    pub node: NodeId,
    /// Its advertised address.
    pub address: String,
    /// Whether it has a vote.
    pub is_voter: bool,
    /// The last index at which its log is known to match the leader's; on the leader only.
    pub matched: Option<u64>,
}

impl Core {
    /// Returns this node's report. The cost is independent of the size of the state.
    pub(crate) fn report(&self) -> NodeReport {
        NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            storage_full: self.room.is_short(),
            is_catching_up: self.is_catching_up(),
            command_level: COMMAND_LEVEL,
            key_file: self.key_file.borrow().clone(),
        }
    }

    fn is_catching_up(&self) -> bool {
        self.identity.cluster().is_some() && !self.identity.may_vote()
    }

    /// Fetches another node's report.
    pub(crate) fn report_of<'a>(
        &'a self,
        member: &'a ClusterNode,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<NodeReport, Fault>> {
        Box::pin(async move {
            match self
                .forward(
                    member.node,
                    member.address.as_str(),
                    &ForwardRequest::Report,
                    timeout,
                )
                .await
            {
                Ok(ForwardReply::Report(report)) => Ok(report),
                Ok(_) => Ok(NodeReport::default()),
                Err(error) => Err(error.into_fault()),
            }
        })
    }

    pub(crate) fn status(&self) -> BoxFuture<'_, RaftStatus> {
        Box::pin(async move {
            let machine = Arc::clone(&self.machine);
            let (applied, digest) = self.env.blocking(move || machine.digest()).await;
            let metrics = self.metrics();
            let leadership = leadership_of(&metrics);
            let is_leader = metrics.state == ServerState::Leader;
            let members = self
                .nodes()
                .into_iter()
                .map(|member| {
                    let matched = if is_leader && member.node == self.config.node {
                        metrics.last_log_index
                    } else {
                        metrics
                            .replication
                            .as_ref()
                            .and_then(|matching| matching.get(&member.node.0).copied().flatten())
                            .map(|id| id.index)
                    };
                    NodeStatus {
                        node: member.node,
                        address: member.address,
                        is_voter: member.is_voter,
                        matched,
                    }
                })
                .collect();
            RaftStatus {
                node: self.config.node,
                cluster: self.identity.cluster(),
                term: metrics.current_term,
                leader: leadership.leader,
                is_leader: leadership.is_self,
                participation: self.participation.borrow().clone(),
                is_catching_up: self.is_catching_up(),
                last_log: metrics.last_log_index,
                committed: metrics.local_committed.as_ref().map(position_of),
                applied,
                digest,
                snapshot: metrics.snapshot.as_ref().map(position_of),
                purged: metrics.purged.as_ref().map(position_of),
                quorum_acked_ago: metrics.last_quorum_acked.map(|acked| acked.elapsed()),
                storage_full: self.room.is_short(),
                members,
            }
        })
    }
}
