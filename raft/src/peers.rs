//! Connections to the other coordinators.

use holdfast_env::{Env, Net};
use holdfast_proto::v1::raft_transport_client::RaftTransportClient;
use holdfast_proto::{CallKind, ChannelOptions, channel, status_to_fault, v1};
use holdfast_types::{ClusterId, ErrorCode, Fault};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::config::{MAX_RAFT_MESSAGE, RaftConfig};
use crate::identity::NodeIdentity;
use crate::wire;

/// The number of cached connections at which the cache is cleared, to drop those of unused
/// addresses.
const MAX_CHANNELS: usize = 64;

/// The connection that a message uses. Separate ones keep large appends and snapshots from delaying
/// heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerChannelKind {
    /// Heartbeats, votes.
    Control,
    /// Log entries.
    Log,
    /// Requests forwarded to the leader.
    Forward,
    /// Snapshots.
    Snapshot,
}

/// The RPC to call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerCall {
    Append,
    Vote,
    PreVote,
    TransferLeader,
    Forward,
}

/// The reason why a call has no response.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The peer never received it.
    NotSent(Fault),
    /// The peer refused it, without any effect.
    Refused(Fault),
    /// It was sent, and its outcome is unknown.
    Lost(Fault),
    /// It timed out, and its outcome is unknown.
    TimedOut(Fault),
}

impl CallError {
    pub(crate) fn into_fault(self) -> Fault {
        match self {
            Self::NotSent(fault)
            | Self::Refused(fault)
            | Self::Lost(fault)
            | Self::TimedOut(fault) => fault,
        }
    }
}

/// Connections by address, opened when first used.
#[derive(Debug)]
pub(crate) struct PeerConnections {
    net: Arc<dyn Net>,
    options: ChannelOptions,
    identity: Arc<NodeIdentity>,
    /// This node's advertised address.
    address: String,
    channels: Mutex<BTreeMap<(String, PeerChannelKind), Channel>>,
}

impl PeerConnections {
    /// Creates the pool. A connection is dropped after it has been silent for the minimum election
    /// timeout.
    pub(crate) fn new(env: &Env, identity: Arc<NodeIdentity>, config: &RaftConfig) -> Self {
        let patience = config.election_min;
        Self {
            net: Arc::clone(&env.net),
            options: ChannelOptions {
                connect_timeout: patience,
                // Every call has a deadline of its own.
                call_timeout: None,
                keep_alive_interval: patience,
                keep_alive_timeout: patience,
                ..ChannelOptions::default()
            },
            identity,
            address: config.advertised_address.clone(),
            channels: Mutex::new(BTreeMap::new()),
        }
    }

    pub(crate) fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    /// Returns this node's advertised address.
    pub(crate) fn own_address(&self) -> &str {
        &self.address
    }

    /// Returns this node's cluster, or fails if it has none.
    pub(crate) fn cluster(&self) -> Result<ClusterId, Fault> {
        self.identity.cluster().ok_or_else(|| {
            Fault::precondition(format!(
                "node {} belongs to no cluster yet",
                self.identity.node()
            ))
            .hint("run `holdfast init` once, or add this node to a cluster")
        })
    }

    /// Returns a client for a node.
    pub(crate) fn client(
        &self,
        address: &str,
        kind: PeerChannelKind,
    ) -> Result<RaftTransportClient<Channel>, Fault> {
        let mut channels = self.channels.lock();
        let key = (address.to_owned(), kind);
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                if channels.len() >= MAX_CHANNELS {
                    channels.clear();
                }
                let made =
                    channel(Arc::clone(&self.net), address, self.options).map_err(|error| {
                        Fault::invalid(format!(
                            "\"{}\" is not an address: {error}",
                            address.escape_debug()
                        ))
                        .hint("an address is host:port")
                    })?;
                channels.insert(key, made.clone());
                made
            }
        };
        Ok(RaftTransportClient::new(channel)
            .max_decoding_message_size(MAX_RAFT_MESSAGE)
            .max_encoding_message_size(MAX_RAFT_MESSAGE))
    }

    /// Makes one call with a deadline.
    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        (target, address): (u64, &str),
        kind: PeerChannelKind,
        call: PeerCall,
        payload: &Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let not_sent = CallError::NotSent;
        let cluster = self.cluster().map_err(not_sent)?;
        let mut message =
            wire::envelope(cluster, self.identity.node().0, target, payload).map_err(not_sent)?;
        message.key_check = self.identity.key_check().value.clone().into();
        message.address.clone_from(&self.address);
        let mut client = self.client(address, kind).map_err(not_sent)?;
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        let answer = tokio::time::timeout(timeout, async {
            match call {
                PeerCall::Append => client.append_entries(request).await,
                PeerCall::Vote => client.vote(request).await,
                PeerCall::PreVote => client.pre_vote(request).await,
                PeerCall::TransferLeader => client.transfer_leader(request).await,
                PeerCall::Forward => client.forward(request).await,
            }
        })
        .await;
        let answer: v1::RaftMessage = match answer {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) => return Err(call_error(target, address, &status)),
            Err(_) => {
                return Err(CallError::TimedOut(Fault::new(
                    ErrorCode::DeadlineExceeded,
                    format!("node {target} at {address} did not answer within {timeout:?}"),
                )));
            }
        };
        wire::decode(answer.version, &answer.payload).map_err(CallError::Lost)
    }
}

/// Classifies a status by whether the call may have been executed.
pub(crate) fn call_error(target: u64, address: &str, status: &Status) -> CallError {
    let fault = status_to_fault(status, CallKind::Repeatable)
        .context(format!("node {target} at {address}"));
    if never_connected(status) {
        return CallError::NotSent(fault);
    }
    // Our service puts a fault into the details only for calls that changed nothing.
    if !status.details().is_empty() {
        return CallError::Refused(fault);
    }
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => CallError::TimedOut(fault),
        Code::Unimplemented | Code::OutOfRange | Code::ResourceExhausted => {
            CallError::Refused(fault)
        }
        _ => CallError::Lost(fault),
    }
}

fn never_connected(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}
