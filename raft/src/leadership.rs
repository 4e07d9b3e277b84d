//! Derives leadership and this node's participation from openraft's metrics.

use holdfast_types::{Fault, NodeId};
use openraft::async_runtime::WatchReceiver;
use openraft::{Raft, ServerState};
use std::sync::Arc;
use tokio::sync::watch;

use crate::config::RaftConfig;
use crate::log_store::RaftLogEntries;
use crate::log_writer::LogWriter;
use crate::machine::Machine;
use crate::machine_store::MachineStore;
use crate::type_config::{Metrics, TypeConfig};

/// This node's view of the leadership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The leader and its advertised address.
    pub leader: Option<(NodeId, String)>,
    /// This node's current term.
    pub term: u64,
    /// Whether this node is the leader. A partitioned leader still believes so for a while, so
    /// check [`crate::Node::quorum_acked_within`] before acting on a timeout.
    pub is_self: bool,
}

/// Whether this node participates in its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Participation {
    /// It participates, or is waiting to be added.
    #[default]
    Running,
    /// It was permanently removed from its cluster.
    Removed,
    /// It serves nothing, because its storage failed, it was shut down, or the cluster refused it.
    /// The process should exit.
    Stopped(Fault),
}

/// The channels that the watcher reads.
pub(crate) struct WatchInputs {
    pub(crate) raft: Raft<TypeConfig, MachineStore>,
    pub(crate) writer: LogWriter,
    pub(crate) log: RaftLogEntries,
    pub(crate) machine: Arc<dyn Machine>,
    /// This node's participation, as reported by another node.
    pub(crate) peer_report: watch::Receiver<Participation>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// Publishes leadership and participation from openraft's metrics.
struct Watcher {
    watched: WatchInputs,
    node: NodeId,
    snapshot_bytes: u64,
    leadership: watch::Sender<Leadership>,
    participation: watch::Sender<Participation>,
}

impl WatchInputs {
    /// Starts the watcher, which runs until Raft stops.
    pub(crate) fn start(
        self,
        config: &RaftConfig,
    ) -> (watch::Receiver<Leadership>, watch::Receiver<Participation>) {
        let (leadership_sender, leadership) = watch::channel(Leadership::default());
        let (participation_sender, participation) = watch::channel(Participation::Running);
        let watcher = Watcher {
            watched: self,
            node: config.node,
            snapshot_bytes: config.snapshot_bytes,
            leadership: leadership_sender,
            participation: participation_sender,
        };
        drop(tokio::spawn(watcher.run()));
        (leadership, participation)
    }
}

impl Watcher {
    async fn run(mut self) {
        let mut metrics = self.watched.raft.metrics();
        let mut was_member = false;
        let mut snapshot_asked_at = None;
        loop {
            let now = metrics.borrow_watched().clone();
            let committed = now.committed_membership_config.membership();
            let is_member = committed.get_node(&now.id).is_some();
            let reported = self.watched.peer_report.borrow_and_update().clone();
            let left = (was_member && !is_member) || self.watched.machine.is_retired(now.id);
            self.publish(
                &now,
                if left {
                    Participation::Removed
                } else {
                    reported
                },
            );
            was_member |= is_member;
            if now.running_state.is_err() {
                return;
            }
            // Trigger only once per snapshot. The next snapshot resets the count.
            let asked_at = Some(now.snapshot.map(|id| id.index));
            if self.watched.log.bytes_since_snapshot() > self.snapshot_bytes
                && snapshot_asked_at != asked_at
            {
                snapshot_asked_at = asked_at;
                // This fails only if Raft has stopped, which the next iteration detects.
                let _ = self.watched.raft.trigger().snapshot().await;
            }
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { break },
                Ok(()) = self.watched.peer_report.changed() => {}
                _ = self.watched.stop.changed() => break,
            }
        }
        self.stopped(&metrics.borrow_watched().clone());
    }

    fn publish(&self, metrics: &Metrics, peer_report: Participation) {
        if metrics.running_state.is_err() {
            self.stopped(metrics);
            return;
        }
        let next = leadership_of(metrics);
        self.leadership.send_if_modified(|leadership| {
            let changed = *leadership != next;
            if changed {
                tracing::info!(node = %self.node, term = next.term, leader = ?next.leader, "leadership");
                *leadership = next;
            }
            changed
        });
        if peer_report == Participation::Running {
            return;
        }
        self.participation.send_if_modified(|participation| {
            let changed = *participation == Participation::Running;
            if changed {
                match &peer_report {
                    Participation::Stopped(fault) => tracing::error!(node = %self.node, "{fault}"),
                    _ => {
                        tracing::warn!(node = %self.node, "this node was removed from its cluster")
                    }
                }
                *participation = peer_report;
            }
            changed
        });
    }

    /// Publishes that Raft has stopped and that there is no leader.
    fn stopped(&self, metrics: &Metrics) {
        self.leadership.send_replace(Leadership {
            term: metrics.current_term,
            ..Leadership::default()
        });
        let fault = match (self.watched.writer.failure(), &metrics.running_state) {
            (Some(fault), _) => fault.clone(),
            (None, Err(openraft::errors::Fatal::StorageError(error))) => Fault::corrupted(format!(
                "raft storage of node {}: {error}",
                self.node
            ))
            .hint("replace this node with a new one that has an empty data directory and a new id"),
            (None, Err(openraft::errors::Fatal::Panicked)) => {
                Fault::internal(format!("raft on node {} has failed", self.node))
                    .hint("start the node again, and report the panic in its log")
            }
            (None, Err(openraft::errors::Fatal::Stopped) | Ok(())) => {
                Fault::unavailable(format!("node {} was shut down", self.node))
            }
        };
        self.participation
            .send_replace(Participation::Stopped(fault));
    }
}

/// Extracts the leadership from the metrics.
pub(crate) fn leadership_of(metrics: &Metrics) -> Leadership {
    let is_self = metrics.state == ServerState::Leader;
    let leader = metrics.current_leader.and_then(|id| {
        let node = metrics.membership_config.membership().get_node(&id)?;
        Some((NodeId(id), node.addr.clone()))
    });
    Leadership {
        leader,
        term: metrics.current_term,
        is_self: is_self && metrics.current_leader == Some(metrics.id),
    }
}
