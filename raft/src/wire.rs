//! The encoding of Raft messages in the protocol's envelopes.

use bytes::Bytes;
use holdfast_proto::v1;
use holdfast_types::{ClusterId, Digest, Fault};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::type_config::{LogId, SnapshotMeta, TypeConfig, Vote};

/// The wire version. Most payloads are openraft's own types, encoded with postcard.
pub(crate) const WIRE_VERSION: u32 = 1;

/// A follower's answer to an append. openraft leaves its encoding to the transport.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    /// The follower has all entries of the request.
    Success,
    /// The follower has the entries up to this one.
    Reached(Option<LogId>),
    /// The follower lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendReply {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// Completes the answer from its request.
    pub(crate) fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, Fault> {
        Ok(match (self, request.prev_log_id) {
            (Self::Success, _) => Ok(request.last_log_id()),
            (Self::Reached(log_id), _) => Ok(log_id),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (Self::Conflict, None) => {
                return Err(Fault::invalid(
                    "a follower has rejected the start of the log",
                ));
            }
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// The header that precedes a snapshot's bytes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotAnnouncement {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) length: u64,
    pub(crate) digest: Digest,
}

/// A membership change. Add variants only at the end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum NodeChange {
    Add {
        node: u64,
        address: String,
    },
    /// Refused if the remaining reachable voters would not be a majority.
    Remove {
        node: u64,
    },
    Replace {
        old: u64,
        new: u64,
        address: String,
    },
    /// Removes the node without checking for a majority.
    ForceRemove {
        node: u64,
    },
}

/// A request to the leader. Add variants only at the end.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ForwardRequest {
    /// Encoded commands, to be proposed in this order.
    Propose(Vec<Bytes>),
    /// Return the index that a linearizable read must see.
    ReadIndex,
    /// Change the membership.
    Change(NodeChange),
    /// Transfer leadership to a node.
    Transfer(u64),
    /// Check that the node is reachable and can join the sender's cluster. Meant for a node that
    /// does not lead.
    Hello,
    /// Check that the node has caught up and would vote. Also valid for a node that does not lead.
    HasCaughtUp,
    /// Confirm leadership with a majority that excludes the sender, which has yet to catch up.
    Confirm,
    /// Return the node's status report. Also valid for a node that does not lead.
    Report,
}

/// The leader's response. Add variants only at the end.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ForwardReply {
    /// The encoded outcome of each command.
    Outcomes(Vec<Result<Bytes, Fault>>),
    /// A log index.
    Index(u64),
    Done,
    /// The node's status report.
    Report(NodeReport),
}

/// The status that a node reports to the others.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its release. Empty if it has sent no report.
    pub version: String,
    /// As [`crate::RaftStatus::storage_full`].
    pub storage_full: bool,
    /// As [`crate::RaftStatus::is_catching_up`].
    pub is_catching_up: bool,
    /// The level of commands that it can read; see [`holdfast_ledger::COMMAND_LEVEL`].
    pub command_level: u32,
    /// The revision of its cluster key file, and the ids of the keys that it trusts.
    pub key_file: Option<(u32, Vec<String>)>,
}

impl NodeReport {
    /// Returns whether it could lead and accept new work.
    pub(crate) fn can_lead(&self) -> bool {
        !self.version.is_empty() && !self.storage_full && !self.is_catching_up
    }
}

/// Encodes a payload.
pub(crate) fn encode<T: Serialize>(payload: &T) -> Result<Bytes, Fault> {
    postcard::to_vec(payload)
        .map(Bytes::from)
        .map_err(|error| Fault::internal(format!("cannot encode a raft message: {error}")))
}

/// Decodes a payload of the given wire version.
pub(crate) fn decode<T: DeserializeOwned>(version: u32, payload: &[u8]) -> Result<T, Fault> {
    if version != WIRE_VERSION {
        return Err(Fault::unsupported(format!("a raft message has version {version}, and this node supports only version {WIRE_VERSION}"),
        )
        .hint("keep all coordinators at most one release apart"));
    }
    postcard::from_bytes(payload)
        .map_err(|error| Fault::invalid(format!("a raft message cannot be decoded: {error}")))
}

/// Parses a cluster id.
pub(crate) fn cluster_of(bytes: &[u8]) -> Result<ClusterId, Fault> {
    bytes.try_into().map(ClusterId).map_err(|_| {
        Fault::invalid(format!(
            "a raft message has a cluster id of {} bytes instead of 16",
            bytes.len()
        ))
    })
}

/// Wraps a payload in an envelope.
pub(crate) fn envelope<T: Serialize>(
    cluster: ClusterId,
    from: u64,
    target: u64,
    payload: &T,
) -> Result<v1::RaftMessage, Fault> {
    Ok(v1::RaftMessage {
        cluster_id: Bytes::copy_from_slice(&cluster.0),
        payload: encode(payload)?,
        version: WIRE_VERSION,
        from,
        target,
        // The sender of a request fills these in.
        key_check: Bytes::new(),
        address: String::new(),
    })
}
