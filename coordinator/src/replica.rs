//! This node's replica of the ledger: proposals stamped with the time and measured, and reads.

use hdrhistogram::Histogram;
use holdfast_env::Env;
use holdfast_ledger::{Action, COMMAND_LEVEL, Command, Ledger, Outcome};
use holdfast_raft::{Leadership, Member, RaftNode, RaftStatus};
use holdfast_types::{ErrorCode, Fault, NodeId, Timestamp};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

use crate::access::call;
use crate::change_log;

/// The longest latency that the histogram tells from longer ones, in microseconds.
const LONGEST_LATENCY_US: u64 = 60_000_000;
/// Significant digits of the histogram: 1 % is more than a reader needs.
const DIGITS: u8 = 2;
/// How long a change waits for the leader of a new cluster to raise the command level.
const UPGRADE_PATIENCE: Duration = Duration::from_secs(7);

/// How long proposals took on this node, from handing them over to their outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ProposeLatency {
    /// Proposals measured.
    pub(crate) count: u64,
    /// Half of them took no longer.
    pub(crate) p50: Duration,
    /// 99 of 100 took no longer.
    pub(crate) p99: Duration,
}

/// This node's replica of the ledger.
pub(crate) struct Replica {
    node: RaftNode,
    env: Env,
    /// A leader that no quorum has confirmed for this long does not speak as one.
    confirmed_within: Duration,
    latency: Mutex<Histogram<u64>>,
    /// Proposals that failed since the last one that did not.
    failures: AtomicU64,
    /// A coordinator of an earlier release, and the level of the commands that it reads.
    older: Mutex<Option<(NodeId, u32)>>,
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

    /// The raft node.
    pub(crate) fn node(&self) -> &RaftNode {
        &self.node
    }

    /// A change, stamped with the present time and with the call that asks for it.
    pub(crate) fn stamp(&self, action: Action) -> Command {
        Command {
            at: self.env.clock.now(),
            action,
            call: call::unrecorded_entry().filter(|_| self.is_upgraded()),
        }
    }

    /// Replicates a change, stamped with the present time.
    pub(crate) async fn propose(&self, action: Action) -> Result<Outcome, Fault> {
        self.propose_command(&self.stamp(action)).await
    }

    /// Replicates a command, perhaps not for the first time.
    pub(crate) async fn propose_command(&self, command: &Command) -> Result<Outcome, Fault> {
        self.check_level(&command.action)?;
        let began = self.env.clock.monotonic();
        let outcome = self.node.propose(command).await;
        if outcome.is_ok() {
            let took = self.env.clock.monotonic().saturating_sub(began);
            let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            self.latency
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .saturating_record(took);
        }
        if command.call.is_some() && outcome.as_ref().is_ok_and(Outcome::took_effect) {
            call::note_recorded();
        }
        self.note_failures(&outcome);
        change_log::note(&command.action, &outcome);
        outcome
    }

    /// Notes which coordinator runs an earlier release, and the level of the commands that it reads.
    pub(crate) fn note_older(&self, older: Option<(NodeId, u32)>) {
        *self.older.lock().unwrap_or_else(PoisonError::into_inner) = older;
    }

    /// Refuses a change that a coordinator of an earlier release cannot read: it would stop there.
    fn check_level(&self, action: &Action) -> Result<(), Fault> {
        let older = *self.older.lock().unwrap_or_else(PoisonError::into_inner);
        match older {
            Some((node, level)) if action.level() > level => Err(runs_earlier_release(node)),
            _ => Ok(()),
        }
    }

    /// Tells when nothing can be changed any more, and when that is over: whoever wants a change tries it again and again.
    fn note_failures(&self, outcome: &Result<Outcome, Fault>) {
        match outcome {
            Ok(_) => {
                let attempts = self.failures.swap(0, Ordering::Relaxed);
                if attempts > 0 {
                    tracing::info!(attempts, "the state can be changed again");
                }
            }
            // There were too many at once, or this one was too large.
            Err(fault) if fault.code == ErrorCode::ResourceExhausted => {}
            // The leader's disk is full, and its log says so.
            Err(fault) if fault.code == ErrorCode::StorageFull => {}
            Err(fault) if fault.is_retryable() => {
                if self.failures.fetch_add(1, Ordering::Relaxed) == 0 {
                    tracing::warn!(%fault, "the state cannot be changed");
                }
            }
            Err(_) => {}
        }
    }

    /// Replicates a change that is done or refused.
    pub(crate) async fn make(&self, action: Action) -> Result<(), Fault> {
        match self.propose(action).await? {
            Outcome::Done | Outcome::NoOp | Outcome::State(_) => Ok(()),
            Outcome::Refused(fault) => Err(fault),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads this node's state, which may lag behind. Nothing is applied meanwhile: keep it short.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.node.read(read)
    }

    /// Returns when this node's state shows everything that was acknowledged before.
    pub(crate) async fn linearizable(&self) -> Result<(), Fault> {
        let asked = Some(self.env.clock.monotonic());
        self.node.linearizable(|_| ()).await?;
        let mut as_of = (self.current_as_of.lock()).unwrap_or_else(PoisonError::into_inner);
        *as_of = asked.max(*as_of);
        Ok(())
    }

    /// Whether this node's state shows everything that was acknowledged more than `age` ago.
    pub(crate) fn was_current_within(&self, age: Duration) -> bool {
        let as_of = *(self.current_as_of.lock()).unwrap_or_else(PoisonError::into_inner);
        as_of.is_some_and(|as_of| self.env.clock.monotonic().saturating_sub(as_of) <= age)
    }

    /// Waits until every coordinator is known to read this release's commands. In a new cluster,
    /// that takes a few seconds.
    pub(crate) async fn await_upgrade(&self) -> Result<(), Fault> {
        if self.is_upgraded() {
            return Ok(());
        }
        if let Some((node, _)) = *self.older.lock().unwrap_or_else(PoisonError::into_inner) {
            return Err(runs_earlier_release(node));
        }
        let mut applied = self.applied();
        let raised = async { while !self.is_upgraded() && applied.changed().await.is_ok() {} };
        drop(tokio::time::timeout(UPGRADE_PATIENCE, raised).await);
        self.is_upgraded().then_some(()).ok_or_else(|| {
            let message = "not every coordinator has confirmed that it knows this change";
            Fault::new(ErrorCode::FailedPrecondition, message)
                .hint("see with `holdfast status` that all of them run, and run this release")
        })
    }

    /// Whether this node leads and a quorum has confirmed it just now.
    pub(crate) fn leads_for_sure(&self) -> bool {
        self.node.quorum_acked_within(self.confirmed_within)
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.leadership()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.node.applied()
    }

    /// This node and since when it accepts no new work, if it leads without room for that.
    pub(crate) fn cramped(&self) -> Option<(NodeId, Timestamp)> {
        Some((self.node.id(), self.node.cramped_since()?))
    }

    /// Whether the leader may propose the commands that this release brings: every coordinator reads them.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.read(|ledger| ledger.command_level() >= COMMAND_LEVEL)
    }

    /// The leader, if one is known.
    pub(crate) fn leader(&self) -> Option<(NodeId, String)> {
        self.node.leadership().borrow().leader.clone()
    }

    /// The leader's address, if one is known.
    pub(crate) fn leader_address(&self) -> Option<String> {
        self.leader().map(|(_, address)| address)
    }

    /// Every coordinator.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.node.members()
    }

    /// Every coordinator's address.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.members()
            .into_iter()
            .map(|member| member.address)
            .collect()
    }

    pub(crate) async fn status(&self) -> RaftStatus {
        self.node.status().await
    }

    /// How long proposals took on this node so far.
    pub(crate) fn latency(&self) -> ProposeLatency {
        let latency = self.latency.lock().unwrap_or_else(PoisonError::into_inner);
        let at = |quantile| Duration::from_micros(latency.value_at_quantile(quantile));
        ProposeLatency {
            count: latency.len(),
            p50: at(0.5),
            p99: at(0.99),
        }
    }
}

/// The term in which this node itself leads, if it does.
pub(crate) fn own_term(leadership: &Leadership) -> Option<u64> {
    leadership.is_self.then_some(leadership.term)
}

fn runs_earlier_release(node: NodeId) -> Fault {
    let message =
        format!("coordinator {node} runs an earlier release, which does not know this change");
    Fault::new(ErrorCode::FailedPrecondition, message)
        .hint("finish the upgrade first: coordinators, then workers")
}

/// A command has an outcome of another kind: a defect.
pub(crate) fn unexpected(outcome: &Outcome) -> Fault {
    Fault::new(
        ErrorCode::Internal,
        format!("a command has an unexpected outcome: {outcome:?}"),
    )
}
