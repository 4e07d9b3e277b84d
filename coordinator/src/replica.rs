//! This node's replica of the ledger. It timestamps and measures proposals, and serves reads.

use hdrhistogram::Histogram;
use holdfast_env::Env;
use holdfast_ledger::{Action, COMMAND_LEVEL, Command, Ledger, Outcome};
use holdfast_raft::{ClusterNode, Leadership, RaftNode, RaftStatus};
use holdfast_types::{ErrorCode, Fault, NodeId, Timestamp};
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

use crate::access::call;
use crate::change_log;

/// The largest latency that the histogram resolves, in microseconds.
const LONGEST_LATENCY_US: u64 = 60_000_000;
/// The histogram's significant digits. A precision of 1 % is more than enough.
const DIGITS: u8 = 2;
/// How long a change waits for the leader of a new cluster to raise the command level.
const UPGRADE_PATIENCE: Duration = Duration::from_secs(7);

/// The latency of proposals on this node, from submission to outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ProposeLatency {
    /// The number of proposals measured.
    pub(crate) count: u64,
    /// The median.
    pub(crate) p50: Duration,
    /// The 99th percentile.
    pub(crate) p99: Duration,
}

/// This node's replica of the ledger.
pub(crate) struct Replica {
    node: RaftNode,
    env: Env,
    /// A leader stops leading if no quorum has confirmed it for this long.
    confirmed_within: Duration,
    latency: Mutex<Histogram<u64>>,
    /// The number of failed proposals since the last successful one.
    failures: AtomicU64,
    /// A coordinator of an earlier release.
    older: Mutex<Option<NodeId>>,
    /// The state shows everything that was acknowledged before this monotonic time.
    current_as_of: Mutex<Option<Duration>>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}

impl Replica {
    pub(crate) fn new(node: RaftNode, env: Env, confirmed_within: Duration) -> Self {
        let latency = Histogram::new_with_max(LONGEST_LATENCY_US, DIGITS)
            .expect("a histogram of two digits up to a minute is within its bounds");
        Self {
            node,
            env,
            confirmed_within,
            latency: Mutex::new(latency),
            failures: AtomicU64::new(0),
            older: Mutex::new(None),
            current_as_of: Mutex::new(None),
        }
    }

    /// Returns the Raft node.
    pub(crate) fn node(&self) -> &RaftNode {
        &self.node
    }

    /// A change, stamped with the present time and with the call that asks for it. Notes and errors lose their
    /// kinds while a coordinator may be unable to decode them.
    pub(crate) fn stamp(&self, mut action: Action) -> Command {
        if !self.is_upgraded() {
            action.remove_kinds();
        }
        Command {
            at: self.env.clock.now(),
            action,
            call: call::unrecorded_entry(),
        }
    }

    /// Replicates an action, stamped with the current time.
    pub(crate) async fn propose(&self, action: Action) -> Result<Outcome, Fault> {
        self.propose_command(&self.stamp(action)).await
    }

    /// Replicates a command, which may be a retry.
    pub(crate) async fn propose_command(&self, command: &Command) -> Result<Outcome, Fault> {
        self.check_decodable(&command.action).await?;
        let began = self.env.clock.monotonic();
        let outcome = self.node.propose(command).await;
        if outcome.is_ok() {
            let took = self.env.clock.monotonic().saturating_sub(began);
            let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            self.latency.lock().saturating_record(took);
        }
        if command.call.is_some() && outcome.as_ref().is_ok_and(Outcome::took_effect) {
            call::note_recorded();
        }
        self.note_failures(&outcome);
        change_log::note(&command.action, &outcome);
        outcome
    }

    /// Records which coordinator runs an earlier release.
    pub(crate) fn note_older(&self, older: Option<NodeId>) {
        *self.older.lock() = older;
    }

    /// Logs only when proposals begin to fail and when they recover, because callers retry
    /// repeatedly.
    fn note_failures(&self, outcome: &Result<Outcome, Fault>) {
        match outcome {
            Ok(_) => {
                let attempts = self.failures.swap(0, Ordering::Relaxed);
                if attempts > 0 {
                    tracing::info!(attempts, "the ledger accepts changes again");
                }
            }
            // There were too many proposals at once, or this one was too large.
            Err(fault) if fault.code == ErrorCode::ResourceExhausted => {}
            // The leader's disk is full, which the leader logs itself.
            Err(fault) if fault.code == ErrorCode::StorageFull => {}
            Err(fault) if fault.is_retryable() => {
                if self.failures.fetch_add(1, Ordering::Relaxed) == 0 {
                    tracing::warn!(%fault, "cannot commit changes to the ledger");
                }
            }
            Err(_) => {}
        }
    }

    /// Replicates an action that is either applied or refused, and returns a refusal as an error.
    pub(crate) async fn make(&self, action: Action) -> Result<(), Fault> {
        match self.propose(action).await? {
            Outcome::Done | Outcome::NoOp | Outcome::State(_) => Ok(()),
            Outcome::Refused(fault) => Err(fault),
            other => Err(wrong_outcome(&other)),
        }
    }

    /// Reads this node's state, which may be stale. No entry is applied in the meantime, so keep
    /// `read` short.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.node.read(read)
    }

    /// Waits until this node's state includes everything that was acknowledged before the call.
    pub(crate) async fn linearizable(&self) -> Result<(), Fault> {
        let asked = Some(self.env.clock.monotonic());
        self.node.linearizable(|_| ()).await?;
        let mut as_of = self.current_as_of.lock();
        *as_of = asked.max(*as_of);
        Ok(())
    }

    /// Whether this node's state shows everything that was acknowledged more than `age` ago.
    pub(crate) fn was_current_within(&self, age: Duration) -> bool {
        let as_of = *(self.current_as_of.lock());
        as_of.is_some_and(|as_of| self.env.clock.monotonic().saturating_sub(as_of) <= age)
    }

    /// Refuses an action at which a coordinator of the release before would stop. A new cluster takes a few
    /// seconds to learn that it has none.
    pub(crate) async fn check_decodable(&self, action: &Action) -> Result<(), Fault> {
        if self.is_upgraded() || !action.is_new() {
            return Ok(());
        }
        let older = *self.older.lock();
        if let Some(node) = older {
            return Err(runs_earlier_release(node));
        }
        let mut applied = self.applied();
        let raised = async {
            while !self.is_upgraded() {
                if applied.changed().await.is_err() {
                    break;
                }
            }
        };
        drop(tokio::time::timeout(UPGRADE_PATIENCE, raised).await);
        if self.is_upgraded() {
            return Ok(());
        }
        let message = "not every coordinator has confirmed that it supports this change";
        Err(Fault::precondition(message)
            .hint("check with `holdfast status` that all coordinators are up and run this release"))
    }

    /// Returns whether this node leads and a quorum has just confirmed it.
    pub(crate) fn leads_for_sure(&self) -> bool {
        self.node.quorum_acked_within(self.confirmed_within)
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.leadership()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.node.applied()
    }

    /// If this node leads but its disk is too full for new work, returns its id and the time since
    /// which it has refused work.
    pub(crate) fn cramped(&self) -> Option<(NodeId, Timestamp)> {
        Some((self.node.id(), self.node.cramped_since()?))
    }

    /// Returns whether every coordinator is known to decode all commands of this release.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.read(|ledger| ledger.command_level() >= COMMAND_LEVEL) || self.nodes().len() == 1
    }

    /// Returns the leader, if one is known.
    pub(crate) fn leader(&self) -> Option<(NodeId, String)> {
        self.node.leadership().borrow().leader.clone()
    }

    /// Returns the leader's address, if one is known.
    pub(crate) fn leader_address(&self) -> Option<String> {
        self.leader().map(|(_, address)| address)
    }

    /// Returns all coordinators.
    pub(crate) fn nodes(&self) -> Vec<ClusterNode> {
        self.node.nodes()
    }

    /// Returns the addresses of all coordinators.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes()
            .into_iter()
            .map(|member| member.address)
            .collect()
    }

    pub(crate) async fn status(&self) -> RaftStatus {
        self.node.status().await
    }

    /// Returns the latency of this node's proposals so far.
    pub(crate) fn latency(&self) -> ProposeLatency {
        let latency = self.latency.lock();
        let at = |quantile| Duration::from_micros(latency.value_at_quantile(quantile));
        ProposeLatency {
            count: latency.len(),
            p50: at(0.5),
            p99: at(0.99),
        }
    }
}

/// Returns the term in which this node leads, if it does.
pub(crate) fn own_term(leadership: &Leadership) -> Option<u64> {
    leadership.is_self.then_some(leadership.term)
}

fn runs_earlier_release(node: NodeId) -> Fault {
    let message =
        format!("coordinator {node} runs an earlier release, which does not support this change");
    Fault::precondition(message).hint("finish the upgrade first: coordinators, then workers")
}

/// Builds the error for a command with the wrong kind of outcome, which is a defect.
pub(crate) fn wrong_outcome(outcome: &Outcome) -> Fault {
    Fault::internal(format!("a command has an unexpected outcome: {outcome:?}"))
}
