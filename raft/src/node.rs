//! The handle through which the coordinator uses Raft.

use bytes::Bytes;
use holdfast_env::Env;
use holdfast_ledger::LogPosition;
use holdfast_types::{ClusterId, Digest, ErrorCode, Fault, NodeId, Opaque, Timestamp};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, Raft};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

use crate::config::{MAX_COMMAND_SIZE, RaftConfig};
use crate::core::Core;
use crate::leadership::{Leadership, Participation};
use crate::machine::{Machine, Observer, SharedMachine, StateMachine};
use crate::members::ClusterNode;
use crate::service::{RaftServer, RaftService};
use crate::start;
use crate::status::RaftStatus;
use crate::wire::{NodeChange, NodeReport};

/// One node of the replicated state machine. Clones are cheap and refer to the same node.
///
/// Effects are not streamed. The leader reads the pending effects from the state
/// (`Ledger::pending_effects`, through [`Node::read`]) when it becomes the leader and whenever
/// [`Node::applied`] advances. Nothing is therefore lost when leadership moves or a watcher is
/// slow.
///
/// A node runs until [`Node::shutdown`] or until the runtime ends. Dropping the handles does not
/// stop it.
pub struct Node<S: StateMachine> {
    core: Opaque<Arc<Core>>,
    machine: Opaque<Arc<SharedMachine<S>>>,
}

impl<S: StateMachine> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self {
            core: self.core.clone(),
            machine: self.machine.clone(),
        }
    }
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("node", &self.core.config.node)
            .finish_non_exhaustive()
    }
}

impl<S: StateMachine> Node<S> {
    /// Opens the data directory, rebuilds the state from its snapshot and log, and rejoins the
    /// node's cluster. A new node waits to be initialised or added. Call this inside a tokio
    /// runtime, and mount [`Node::service`] at the advertised address.
    ///
    /// # Errors
    /// `WrongCluster` if the directory belongs to another node or cluster. `Corrupted`, naming the
    /// damaged file and record. `FailedPrecondition` if another process uses the directory.
    /// `InvalidArgument` for unusable timing.
    pub async fn start(config: RaftConfig, env: Env) -> Result<Self, Fault> {
        Self::start_observed(config, env, None).await
    }

    /// Starts a node with an observer, which sees every command that the node applies.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_observed(
        config: RaftConfig,
        env: Env,
        observer: Option<Observer<S>>,
    ) -> Result<Self, Fault> {
        let machine = Arc::new(SharedMachine::new(observer));
        let erased: Arc<dyn Machine> = Arc::clone(&machine) as Arc<dyn Machine>;
        let core = start::start(config, env, erased).await?;
        Ok(Self {
            core: Opaque::new(core),
            machine: Opaque::new(machine),
        })
    }

    /// Initialises a cluster with these members. Call it once, on one of them; the others only need
    /// to be running. Repeating it with the same id changes nothing.
    ///
    /// # Errors
    /// `WrongCluster` if this node belongs to another cluster. `InvalidArgument` if this node is
    /// not among the members, or is listed with another address.
    pub async fn initialize(
        &self,
        cluster: ClusterId,
        members: BTreeMap<NodeId, String>,
    ) -> Result<(), Fault> {
        self.core.initialise(cluster, members).await
    }

    /// Stops the node and releases the data directory. A leader first transfers leadership, if that
    /// is quick.
    pub async fn shutdown(&self) {
        start::shutdown(&self.core).await;
    }

    /// Returns the gRPC service for the other coordinators.
    #[must_use]
    pub fn service(&self) -> RaftServer {
        RaftService::server(Arc::clone(&self.core))
    }

    /// Returns this node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.core.config.node
    }

    /// Returns this node's cluster, once it has one.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.core.identity.cluster()
    }

    /// Replicates one command and returns its outcome. Works on any node, and waits for a leader up
    /// to the request timeout. Concurrent proposals share fsyncs and messages.
    ///
    /// # Errors
    /// `NoLeader`, `StorageFull`, `ResourceExhausted`: the command was not and will not be applied.
    /// `Unknown`: it was sent, and may or may not be applied, now or later.
    pub async fn propose(&self, command: &S::Command) -> Result<S::Outcome, Fault> {
        let mut outcomes = self.propose_batch([command]).await;
        outcomes.pop().unwrap_or_else(|| Err(self.core.stopped()))
    }

    /// Replicates commands in order, and returns one result for each. They share one write and one
    /// message where the size limits allow. They are not atomic: other commands may interleave, and
    /// the loss of the leader may drop the later ones.
    pub async fn propose_batch<'a>(
        &self,
        commands: impl IntoIterator<Item = &'a S::Command>,
    ) -> Vec<Result<S::Outcome, Fault>> {
        let encoded: Vec<Bytes> = commands
            .into_iter()
            .map(|command| S::encode_command(command).into())
            .collect();
        if let Some(large) = encoded
            .iter()
            .find(|command| command.len() > MAX_COMMAND_SIZE)
        {
            let fault = Fault::new(
                ErrorCode::ResourceExhausted,
                format!(
                    "a command of {} bytes exceeds the replication limit of {MAX_COMMAND_SIZE}",
                    large.len()
                ),
            )
            .hint("split it into smaller commands");
            return encoded.iter().map(|_| Err(fault.clone())).collect();
        }
        let outcomes = self.core.propose(encoded).await;
        outcomes
            .into_iter()
            .map(|outcome| outcome.and_then(|bytes| S::decode_outcome(&bytes)))
            .collect()
    }

    /// Reads this node's local state, which may lag. Keep `read` short, because nothing is applied
    /// meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        self.machine.read(|applied| read(&applied.machine))
    }

    /// Reads a state that reflects everything acknowledged on any node before this call. Works on
    /// any node.
    ///
    /// # Errors
    /// `NoLeader` or `DeadlineExceeded` after the request timeout.
    pub async fn linearizable<T>(&self, read: impl FnOnce(&S) -> T) -> Result<T, Fault> {
        let timeout = self.core.config.request_timeout;
        let ready = async {
            let index = self.core.read_index().await?;
            self.core.wait_applied(index).await
        };
        match tokio::time::timeout(timeout, ready).await {
            Ok(Ok(())) => Ok(self.read(read)),
            Ok(Err(fault)) => Err(fault),
            Err(_) if self.core.leadership.borrow().leader.is_none() => Err(self.core.no_leader()),
            Err(_) => Err(Fault::new(
                ErrorCode::DeadlineExceeded,
                format!(
                    "node {} could not confirm within {timeout:?} that its state is current",
                    self.core.config.node
                ),
            )
            .hint(
                "check that a majority of the coordinators are running and can reach each other",
            )),
        }
    }

    /// Watches this node's view of the leadership.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.clone()
    }

    /// Watches whether this node participates. When it no longer does, the process should exit.
    #[must_use]
    pub fn participation(&self) -> watch::Receiver<Participation> {
        self.core.participation.clone()
    }

    /// Watches the index of the last applied entry. The state is at least that new.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.core.applied.clone()
    }

    /// Returns whether this node leads and a majority has confirmed that within `age`, so that no
    /// other node has led in that time. A leader renews leases only while this holds.
    #[must_use]
    pub fn quorum_acked_within(&self, age: Duration) -> bool {
        if !self.core.leadership.borrow().is_self {
            return false;
        }
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        // A sole voter is its own majority, and openraft records no acknowledgements for it.
        let membership = metrics.membership_config.membership();
        if membership.voter_ids().all(|voter| voter == metrics.id) {
            return true;
        }
        metrics
            .last_quorum_acked
            .is_some_and(|acked| acked.elapsed() <= age)
    }

    /// Adds a coordinator, which must be running with an empty data directory and an unused id. It
    /// becomes a voter once it has caught up. Idempotent. Works on any node, without blocking
    /// commands.
    ///
    /// # Errors
    /// `AlreadyExists` if the id or the address is taken. `DeadlineExceeded` if it does not catch
    /// up; it then stays a learner until this is repeated or it is removed.
    pub async fn add_node(&self, node: NodeId, address: &str) -> Result<(), Fault> {
        let address = address.to_owned();
        self.core
            .change(NodeChange::Add {
                node: node.0,
                address,
            })
            .await
    }

    /// Removes a coordinator, running or not. Idempotent.
    ///
    /// # Errors
    /// `NotFound` if it was never a member. `FailedPrecondition` if it is the last one, or the
    /// remaining reachable ones would not be a majority.
    pub async fn remove_node(&self, node: NodeId) -> Result<(), Fault> {
        self.core.change(NodeChange::Remove { node: node.0 }).await
    }

    /// Removes a coordinator even if no majority would remain. Nothing is then committed until
    /// enough of the others return.
    ///
    /// # Errors
    /// `NotFound` if it was never a member. `FailedPrecondition` if it is the last one.
    pub async fn force_remove_node(&self, node: NodeId) -> Result<(), Fault> {
        let change = NodeChange::ForceRemove { node: node.0 };
        self.core.change(change).await
    }

    /// Replaces a coordinator with a new one in one step, after the new one has caught up.
    ///
    /// # Errors
    /// As [`Node::add_node`] and [`Node::remove_node`].
    pub async fn replace_node(&self, old: NodeId, new: NodeId, address: &str) -> Result<(), Fault> {
        let address = address.to_owned();
        self.core
            .change(NodeChange::Replace {
                old: old.0,
                new: new.0,
                address,
            })
            .await
    }

    /// Returns the members, sorted by id.
    #[must_use]
    pub fn nodes(&self) -> Vec<ClusterNode> {
        self.core.nodes()
    }

    /// Sets the [`NodeReport::key_file`] that this node reports.
    pub fn report_key_file(&self, revision: u32, keys: Vec<String>) {
        self.core.key_file.send_replace(Some((revision, keys)));
    }

    /// Fetches another coordinator's status report. The cost on both sides is independent of the
    /// size of the state.
    ///
    /// # Errors
    /// It does not respond within the timeout, or belongs to another cluster.
    pub async fn report_of(
        &self,
        member: &ClusterNode,
        timeout: Duration,
    ) -> Result<NodeReport, Fault> {
        self.core.report_of(member, timeout).await
    }

    /// Returns when this node began to refuse new work, if it is a leader with a nearly full disk
    /// and no other node can lead.
    #[must_use]
    pub fn cramped_since(&self) -> Option<Timestamp> {
        self.core.room.cramped_since()
    }

    /// Transfers leadership to a voter. Works on any node.
    ///
    /// # Errors
    /// `NotFound` if `to` is not a voter, `Unavailable` if it does not take over.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), Fault> {
        self.core.transfer(to).await
    }

    /// Returns this node's status.
    pub async fn status(&self) -> RaftStatus {
        self.core.status().await
    }

    /// Returns the applied position and the state's digest. Nodes at the same position have the
    /// same digest.
    #[must_use]
    pub fn digest(&self) -> (LogPosition, Digest) {
        self.machine.digest()
    }

    /// Takes a snapshot that covers at least the currently applied entries, and purges the log
    /// before it.
    ///
    /// # Errors
    /// `DeadlineExceeded` after the membership timeout, or the error that stopped this node.
    pub async fn snapshot_now(&self) -> Result<(), Fault> {
        let core = &self.core;
        let (
            LogPosition {
                index: target_index,
                ..
            },
            _,
        ) = self.digest();
        let timeout = core.config.membership_timeout;
        let made = async {
            let mut metrics = core.raft.metrics();
            while !covers(&core.raft, target_index) {
                // Trigger again after every change, because the engine ignores the request while an
                // older snapshot is in progress.
                let trigger = core.raft.trigger();
                trigger.snapshot().await.map_err(|f| core.fatal(&f))?;
                metrics.changed().await.map_err(|_| core.stopped())?;
            }
            Ok(())
        };
        match tokio::time::timeout(timeout, made).await {
            Ok(made) => made,
            Err(_) => Err(Fault::new(
                ErrorCode::DeadlineExceeded,
                format!(
                    "node {} made no snapshot within {timeout:?}",
                    core.config.node
                ),
            )),
        }
    }
}

fn covers(
    raft: &Raft<crate::type_config::TypeConfig, crate::machine_store::MachineStore>,
    index: u64,
) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.snapshot.is_some_and(|id| id.index >= index) || metrics.last_applied.is_none()
}
