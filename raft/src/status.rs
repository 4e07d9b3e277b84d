//! What a node shows of itself.

use futures::future::BoxFuture;
use holdfast_ledger::{COMMAND_LEVEL, LogPosition};
use holdfast_types::{ClusterId, Digest, ErrorCode, Fault, NodeId};
use openraft::{Instant, ServerState};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::leadership::{Participation, leadership_of};
use crate::members::Member;
use crate::peers::CallError;
use crate::type_config::position_of;
use crate::wire::{ForwardReply, ForwardRequest};

/// What a node shows of itself, for people, checks and metrics.
#[derive(Debug, Clone, PartialEq)]
pub struct RaftStatus {
    /// Which node.
    pub node: NodeId,
    /// Of which cluster, once it belongs to one.
    pub cluster: Option<ClusterId>,
    /// The term it is in.
    pub term: u64,
    /// Who leads, and where.
    pub leader: Option<(NodeId, String)>,
    /// Whether it is this node.
    pub is_leader: bool,
    /// Whether it takes part.
    pub participation: Participation,
    /// Whether it has an empty or lost log, and does not vote until it has caught up.
    pub is_catching_up: bool,
    /// Index of the last entry in its log.
    pub last_log: Option<u64>,
    /// What it knows to be committed.
    pub committed: Option<LogPosition>,
    /// Up to where its state is applied.
    pub applied: LogPosition,
    /// Digest of the state as of `applied`.
    pub digest: Digest,
    /// Up to where its snapshot reaches.
    pub snapshot: Option<LogPosition>,
    /// Up to where its log was cut.
    pub purged: Option<LogPosition>,
    /// How long ago a majority last answered; on the leader only.
    pub quorum_acked_ago: Option<Duration>,
    /// Whether its disk is nearly full, so that it accepts no new work if it has to lead.
    pub storage_full: bool,
    /// The members, by id.
    pub members: Vec<MemberStatus>,
}

/// What a node shows of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its id.
    pub node: NodeId,
    /// Where the others reach it.
    pub address: String,
    /// Whether it has a vote.
    pub is_voter: bool,
    /// Up to which index its log is known to equal the leader's; on the leader only.
    pub matched: Option<u64>,
}

/// What a node says of itself to the others.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its release. Empty: an earlier one, which says nothing of itself.
    pub version: String,
    /// As [`RaftStatus::storage_full`].
    pub storage_full: bool,
    /// As [`RaftStatus::is_catching_up`].
    pub is_catching_up: bool,
    /// Which commands it reads: see [`COMMAND_LEVEL`].
    pub command_level: u32,
    /// The revision of its cluster key file, and the ids of the keys that it trusts.
    pub key_file: Option<(u32, Vec<String>)>,
}

impl NodeReport {
    /// Whether it could lead and take new work.
    pub(crate) fn can_lead(&self) -> bool {
        !self.version.is_empty() && !self.storage_full && !self.is_catching_up
    }
}

impl Core {
    /// What this node says of itself. It costs the same however large the state is.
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
        self.identity.cluster().is_some() && !self.identity.is_settled()
    }

    /// Asks another node how it is.
    pub(crate) fn report_of<'a>(
        &'a self,
        member: &'a Member,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<NodeReport, Fault>> {
        Box::pin(async move {
            let to = (member.node, member.address.as_str());
            match self.forward(to, &ForwardRequest::Report, timeout).await {
                Ok(ForwardReply::Report(report)) => Ok(report),
                Ok(_) => Ok(NodeReport::default()),
                // An earlier release cannot read the question. That it says so shows that it runs.
                Err(CallError::Refused(fault)) if fault.code == ErrorCode::InvalidArgument => {
                    Ok(NodeReport::default())
                }
                Err(error) => Err(error.into_fault()),
            }
        })
    }

    pub(crate) async fn status(&self) -> RaftStatus {
        let machine = Arc::clone(&self.machine);
        let (applied, digest) = self.env.blocking(move || machine.digest()).await;
        let metrics = self.metrics();
        let leadership = leadership_of(&metrics);
        let is_leader = metrics.state == ServerState::Leader;
        let members = self
            .members()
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
                MemberStatus {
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
    }
}
