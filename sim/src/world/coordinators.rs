//! The coordinator hosts, and the driver's view of them.

use holdfast_coordinator::{ApplyHook, Bootstrap, Coordinator, CoordinatorConfig, ViolationHook};
use holdfast_ledger::Ledger;
use holdfast_node::ClusterKey;
use holdfast_raft::{Participation, RaftConfig, RaftNode};
use holdfast_types::NodeId;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;
use turmoil::Sim;

use super::hosts::Host;
use crate::checks::CoordinatorSample;
use crate::places::coordinator_address;
use crate::steps::StepChecker;

/// A coordinator's host, and the Raft node of its current incarnation.
pub(super) struct CoordinatorHost {
    host: Host,
    slot: Rc<RefCell<Option<RaftNode>>>,
}

impl CoordinatorHost {
    /// Samples the coordinator's state. Returns `None` while it is down or starting.
    pub(super) fn sample(&self) -> Option<CoordinatorSample> {
        let slot = self.slot.borrow();
        let node = slot.as_ref()?;
        let leadership = node.leadership().borrow().clone();
        let (applied, history) =
            node.read(|ledger| (ledger.applied().index, ledger.chain_digest()));
        Some(CoordinatorSample {
            host: self.host.name().to_owned(),
            life: self.host.life(),
            leads: leadership.is_self.then_some(leadership.term),
            applied,
            history,
        })
    }

    /// Reads the ledger in place. Copying it for every check would dominate the run time.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> Option<T> {
        Some(self.slot.borrow().as_ref()?.read(read))
    }

    /// Drops the Raft handle if this is `host`, which is about to crash.
    pub(super) fn forget(&self, host: &str) {
        if self.host.name() == host {
            self.slot.borrow_mut().take();
        }
    }
}

/// Returns the running coordinators, highest applied index first.
pub(super) fn newest_first(all: &[CoordinatorHost]) -> Vec<&CoordinatorHost> {
    let applied = |node: &CoordinatorHost| node.read(|ledger| ledger.applied().index);
    let mut up: Vec<_> = all
        .iter()
        .filter_map(|node| Some((applied(node)?, node)))
        .collect();
    up.sort_by_key(|(applied, _)| Reverse(*applied));
    up.into_iter().map(|(_, node)| node).collect()
}

fn config(node: u64, key: &ClusterKey, steps: &StepChecker) -> CoordinatorConfig {
    let address = coordinator_address(node);
    let mut raft = RaftConfig::new(NodeId(node), "raft", address.clone());
    // These are small, so that a one-minute run creates, sends and installs snapshots.
    raft.snapshot_entries = 400;
    raft.kept_entries = 50;
    raft.cache_bytes = 4 * 1024 * 1024;
    raft.membership_timeout = Duration::from_secs(15);
    let mut config = CoordinatorConfig::new(raft, address, key.clone());
    config.bootstrap = Bootstrap::Wait;
    config.io_timeout = Duration::from_secs(10);
    config.effect_backoff_most = Duration::from_secs(2);
    // The driver checks the invariants, so the node's own checks would be redundant.
    config.check_invariants = false;
    config.on_violation = ViolationHook::new(|violations| panic!("ledger: {violations:?}"));
    let steps = steps.clone();
    config.on_apply = Some(ApplyHook::new(move |position, command, outcome, after| {
        steps.applied(position, command, outcome, after);
    }));
    config
}

/// Adds a coordinator's host.
pub(super) fn start(
    sim: &mut Sim<'_>,
    node: u64,
    host: &Host,
    steps: &StepChecker,
) -> CoordinatorHost {
    let slot = Rc::new(RefCell::new(None));
    let config = config(node, host.key(), steps);
    let control = host.clone();
    let filled = Rc::clone(&slot);
    sim.host(host.name(), move || {
        let control = control.clone();
        let filled = Rc::clone(&filled);
        let config = config.clone();
        async move {
            let running = Coordinator::start(config, control.env(), control.stores()).await?;
            *filled.borrow_mut() = Some(running.raft().clone());
            let fault = running.ended().await;
            let participation = running.raft().participation().borrow().clone();
            if participation != Participation::Removed {
                return Err(fault.into());
            }
            // A removed coordinator exits, and exits again if it is restarted.
            filled.borrow_mut().take();
            running.shutdown().await;
            Ok(())
        }
    });
    CoordinatorHost {
        host: host.clone(),
        slot,
    }
}
