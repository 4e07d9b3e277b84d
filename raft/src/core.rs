//! The non-generic core of a node: proposing, reading and forwarding to the leader.
//!
//! The methods that [`crate::Node`] calls return boxed futures. With plain futures, a generic
//! caller would compile the whole Raft engine again into every program that names a state machine.

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault, NodeId};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::raft::WriteOption;
use openraft::{Raft, ReadPolicy};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::config::{MAX_FORWARD_COMMANDS, MAX_FORWARD_SIZE, RaftConfig};
use crate::disk_watch::FreeSpace;
use crate::identity::NodeIdentity;
use crate::leadership::{Leadership, Participation};
use crate::log_writer::LogWriter;
use crate::machine::Machine;
use crate::machine_store::MachineStore;
use crate::newcomer::ConfirmedLeader;
use crate::peers::{CallError, PeerCall, PeerChannelKind, PeerConnections};
use crate::snapshot::SnapshotStore;
use crate::type_config::{CommandBytes, Metrics, TypeConfig};
use crate::wire::{ForwardReply, ForwardRequest};

/// The backoff before a retry when the presumed leader replies that it does not lead.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The encoded outcome of a proposal.
pub(crate) type ProposalResult = Result<Bytes, Fault>;

/// The result of one attempt to propose a batch.
enum ProposalOutcome {
    /// None of it was accepted, so it may be retried.
    NotTaken(Fault),
    /// One result for each command.
    Done(Vec<ProposalResult>),
}

#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: RaftConfig,
    pub(crate) env: Env,
    pub(crate) raft: Raft<TypeConfig, MachineStore>,
    pub(crate) machine: Arc<dyn Machine>,
    pub(crate) identity: Arc<NodeIdentity>,
    pub(crate) peers: Arc<PeerConnections>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) writer: LogWriter,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) participation: watch::Receiver<Participation>,
    /// This node's participation, as reported by another node.
    pub(crate) peer_report: watch::Sender<Participation>,
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) in_flight: Semaphore,
    pub(crate) room: FreeSpace,
    /// For [`crate::NodeReport::key_file`].
    pub(crate) key_file: watch::Sender<Option<(u32, Vec<String>)>>,
    pub(crate) stop: watch::Sender<bool>,
    /// The leader that this node follows until it has first caught up.
    pub(crate) leader: ConfirmedLeader,
    /// When it was started, on the monotonic clock.
    pub(crate) started: Duration,
    /// Held while a snapshot is being received.
    pub(crate) receiving: tokio::sync::Mutex<()>,
}

impl Core {
    /// Returns openraft's metrics.
    pub(crate) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Enables elections, if this node may stand.
    pub(crate) fn enable_elections(&self) {
        self.raft.runtime_config().elect(self.identity.may_vote());
    }

    /// Proposes commands in order, locally or through the leader. Returns one result per command.
    pub(crate) fn propose(&self, commands: Vec<Bytes>) -> BoxFuture<'_, Vec<ProposalResult>> {
        Box::pin(async move {
            let mut results = Vec::with_capacity(commands.len());
            for batch in batches(commands) {
                results.extend(self.propose_batch(batch).await);
            }
            results
        })
    }

    async fn propose_batch(&self, batch: Vec<Bytes>) -> Vec<ProposalResult> {
        let count = batch.len();
        let all = |fault: Fault| (0..count).map(|_| Err(fault.clone())).collect::<Vec<_>>();
        let _permit = match self.admit(count) {
            Ok(permit) => permit,
            Err(fault) => return all(fault),
        };
        let handed_over = AtomicBool::new(false);
        let timeout = self.config.request_timeout;
        let attempts = self.attempt_until_taken(&batch, &handed_over);
        match tokio::time::timeout(timeout, attempts).await {
            Ok(results) => results,
            Err(_) if handed_over.load(Ordering::Relaxed) => all(self.outcome_unknown()),
            Err(_) => all(self.no_leader()),
        }
    }

    /// Retries only a batch that is known not to have been accepted.
    async fn attempt_until_taken(
        &self,
        batch: &[Bytes],
        handed_over: &AtomicBool,
    ) -> Vec<ProposalResult> {
        loop {
            let leader = self.wait_for_leader().await;
            handed_over.store(true, Ordering::Relaxed);
            let attempt = match leader {
                None => self.propose_here(batch.to_vec()).await,
                Some((node, address)) => self.propose_there(node, &address, batch).await,
            };
            match attempt {
                ProposalOutcome::Done(results) => return results,
                ProposalOutcome::NotTaken(fault) if fault.code == ErrorCode::NoLeader => {}
                ProposalOutcome::NotTaken(fault) => {
                    return batch.iter().map(|_| Err(fault.clone())).collect();
                }
            }
            handed_over.store(false, Ordering::Relaxed);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Proposes on this node, which must be the leader. Serves both local and forwarded requests.
    pub(crate) async fn propose_as_leader(
        &self,
        batch: Vec<Bytes>,
    ) -> Result<Vec<ProposalResult>, Fault> {
        let _permit = self.admit(batch.len())?;
        for command in &batch {
            self.machine.check(command)?;
        }
        match self.propose_here(batch).await {
            ProposalOutcome::Done(results) => Ok(results),
            ProposalOutcome::NotTaken(fault) => Err(fault),
        }
    }

    async fn propose_here(&self, batch: Vec<Bytes>) -> ProposalOutcome {
        if self.room.cramped_since().is_some() {
            return ProposalOutcome::NotTaken(self.disk_fault());
        }
        let count = batch.len();
        let commands = batch.into_iter().map(CommandBytes);
        let mut answers = match self
            .raft
            .client_write_many(commands, WriteOption::default())
            .await
        {
            Ok(answers) => answers,
            Err(fatal) => return ProposalOutcome::NotTaken(self.fatal(&fatal)),
        };
        let mut results = Vec::with_capacity(count);
        while let Some(answer) = answers.next().await {
            results.push(match answer {
                Ok(Ok(written)) => Ok(written.response.0),
                Ok(Err(ClientWriteError::ForwardToLeader(_))) if results.is_empty() => {
                    // A batch is one message to the core, so if the first command was refused, all
                    // were.
                    return ProposalOutcome::NotTaken(self.no_leader());
                }
                Ok(Err(_)) | Err(_) => Err(self.outcome_unknown()),
            });
        }
        results.resize_with(count, || Err(self.outcome_unknown()));
        ProposalOutcome::Done(results)
    }

    async fn propose_there(&self, node: NodeId, address: &str, batch: &[Bytes]) -> ProposalOutcome {
        let request = ForwardRequest::Propose(batch.to_vec());
        let timeout = self.config.request_timeout;
        match self.forward(node, address, &request, timeout).await {
            Ok(ForwardReply::Outcomes(outcomes)) if outcomes.len() == batch.len() => {
                ProposalOutcome::Done(outcomes)
            }
            Ok(_) => {
                ProposalOutcome::Done(batch.iter().map(|_| Err(self.outcome_unknown())).collect())
            }
            Err(CallError::NotSent(_)) => ProposalOutcome::NotTaken(self.no_leader()),
            Err(CallError::Refused(fault)) => ProposalOutcome::NotTaken(fault),
            Err(CallError::Lost(fault) | CallError::TimedOut(fault)) => {
                let unknown = Fault {
                    message: format!("{}: {}", self.outcome_unknown().message, fault.message),
                    ..self.outcome_unknown()
                };
                ProposalOutcome::Done(batch.iter().map(|_| Err(unknown.clone())).collect())
            }
        }
    }

    /// Returns the index that a linearizable read must see. Keeps asking the leader until the
    /// caller's deadline.
    pub(crate) fn read_index(&self) -> BoxFuture<'_, Result<u64, Fault>> {
        Box::pin(async move {
            self.check_participation()?;
            loop {
                let found = match self.wait_for_leader().await {
                    None => self.read_index_as_leader().await,
                    Some((node, address)) => {
                        let timeout = self.config.request_timeout;
                        let request = ForwardRequest::ReadIndex;
                        match self.forward(node, &address, &request, timeout).await {
                            Ok(ForwardReply::Index(index)) => Ok(index),
                            Ok(_) => Err(self.no_leader()),
                            Err(error) => Err(error.into_fault()),
                        }
                    }
                };
                match found {
                    Err(fault) if fault.is_retryable() => tokio::time::sleep(RETRY_PAUSE).await,
                    found => return found,
                }
            }
        })
    }

    /// Returns the read index on this node, after a quorum confirms that it is still the leader.
    pub(crate) async fn read_index_as_leader(&self) -> Result<u64, Fault> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(_)) => Err(self.no_leader()),
            Err(RaftError::Fatal(fatal)) => Err(self.fatal(&fatal)),
        }
    }

    /// Waits until this node has applied up to an index.
    pub(crate) fn wait_applied(&self, index: u64) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            let mut applied = self.applied.clone();
            match applied.wait_for(|applied| *applied >= index).await {
                Ok(_) => Ok(()),
                Err(_) => Err(self.stopped()),
            }
        })
    }

    /// Sends a request to the leader.
    pub(crate) async fn forward(
        &self,
        node: NodeId,
        address: &str,
        request: &ForwardRequest,
        timeout: Duration,
    ) -> Result<ForwardReply, CallError> {
        self.peers
            .call(
                (node.0, address),
                PeerChannelKind::Forward,
                PeerCall::Forward,
                request,
                timeout,
            )
            .await
    }

    /// Waits for a leader. Returns its id and address, or `None` if it is this node. Never returns
    /// if this node has stopped, so callers must set a deadline; see [`Core::no_leader`].
    pub(crate) async fn wait_for_leader(&self) -> Option<(NodeId, String)> {
        let mut leadership = self.leadership.clone();
        loop {
            {
                let now = leadership.borrow_and_update();
                if now.is_self {
                    return None;
                }
                if let Some((node, address)) = &now.leader
                    && *node != self.config.node
                {
                    return Some((*node, address.clone()));
                }
            }
            if leadership.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Fails if this node no longer participates.
    fn check_participation(&self) -> Result<(), Fault> {
        let participation = self.participation.borrow().clone();
        match participation {
            Participation::Running => Ok(()),
            // Nothing was done and the cluster continues, so clients should try other coordinators.
            Participation::Removed => Err(Fault {
                code: ErrorCode::NoLeader,
                ..self.stopped()
            }),
            Participation::Stopped(fault) => Err(fault),
        }
    }

    /// Reserves capacity for `count` proposals, or fails.
    fn admit(&self, count: usize) -> Result<SemaphorePermit<'_>, Fault> {
        self.check_participation()?;
        let permit_count = u32::try_from(count).unwrap_or(u32::MAX);
        self.in_flight.try_acquire_many(permit_count).map_err(|_| {
            Fault::new(
                ErrorCode::ResourceExhausted,
                format!(
                    "node {} has reached its limit of {} proposals in flight",
                    self.config.node, self.config.max_in_flight
                ),
            )
            .hint("try again in a moment")
        })
    }

    /// Builds the error for when no leader was found, or it changed before anything was sent.
    pub(crate) fn no_leader(&self) -> Fault {
        if let Err(stopped) = self.check_participation() {
            return stopped;
        }
        let quorum = if self.identity.cluster().is_none() {
            "run `holdfast init` once, or add this node to a cluster"
        } else {
            "check that a majority of the coordinators are running and can reach each other"
        };
        Fault::new(
            ErrorCode::NoLeader,
            format!("node {} knows of no leader", self.config.node),
        )
        .hint(quorum)
    }

    /// Returns the reason why this node no longer participates.
    pub(crate) fn stopped(&self) -> Fault {
        match &*self.participation.borrow() {
            Participation::Stopped(fault) => fault.clone(),
            Participation::Removed => Fault::precondition(format!(
                "node {} was removed from its cluster",
                self.config.node
            ))
            .hint("stop it; to bring it back, give it an empty data directory and a new id"),
            Participation::Running => {
                Fault::unavailable(format!("node {} is shutting down", self.config.node))
            }
        }
    }

    fn outcome_unknown(&self) -> Fault {
        Fault::new(
            ErrorCode::Unknown,
            format!(
                "node {} submitted a command, but its outcome is unknown",
                self.config.node
            ),
        )
        .hint("check whether it took effect, or repeat the request with the same request key")
    }

    pub(crate) fn disk_fault(&self) -> Fault {
        Fault::new(
            ErrorCode::StorageFull,
            format!(
                "node {} has less than {} bytes free at {} and accepts no new work",
                self.config.node, self.config.disk_reserve, self.config.data_dir
            ),
        )
        .hint("free space on its disk; nothing is lost")
    }

    pub(crate) fn fatal(&self, fatal: &Fatal<TypeConfig>) -> Fault {
        if let Some(fault) = self.writer.failure() {
            return fault.clone();
        }
        match fatal {
            Fatal::Stopped => self.stopped(),
            Fatal::Panicked => {
                Fault::internal(format!("raft on node {} has failed", self.config.node))
                    .hint("start the node again, and report the panic in its log")
            }
            Fatal::StorageError(error) => Fault::unavailable(format!(
                "raft storage of node {}: {error}",
                self.config.node
            ))
            .hint("check this node's disk, then restart the node"),
        }
    }
}

/// Splits commands into batches that fit in one message.
fn batches(commands: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut size = 0;
    for command in commands {
        let full = batch.len() >= MAX_FORWARD_COMMANDS || size + command.len() > MAX_FORWARD_SIZE;
        if full && !batch.is_empty() {
            batches.push(std::mem::take(&mut batch));
            size = 0;
        }
        size += command.len();
        batch.push(command);
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_keep_order_and_bounds() {
        let commands: Vec<Bytes> = (0..5000u32)
            .map(|n| Bytes::from(vec![n as u8; if n % 100 == 0 { 1024 * 1024 } else { 10 }]))
            .collect();
        let cut = batches(commands.clone());
        assert_eq!(cut.concat(), commands);
        for batch in &cut {
            assert!(!batch.is_empty() && batch.len() <= MAX_FORWARD_COMMANDS);
            assert!(batch.iter().map(Bytes::len).sum::<usize>() <= MAX_FORWARD_SIZE);
        }
        assert!(batches(Vec::new()).is_empty());
    }
}
