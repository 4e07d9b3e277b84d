//! Monitors this node's free disk space. A leader that is nearly full hands over leadership. If no
//! other node has space, it refuses new work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_types::{NodeId, Timestamp};

use crate::core::Core;
use crate::members::ClusterNode;

/// The state of this node's free space.
#[derive(Debug, Default)]
pub(crate) struct FreeSpace {
    /// Whether less than the reserve is free.
    is_short: AtomicBool,
    /// When this node began to refuse work as a nearly full leader without a successor, in
    /// microseconds since the epoch; 0 if it does not refuse.
    cramped_since: AtomicU64,
}

impl FreeSpace {
    /// Returns whether less than the reserve is free.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Returns when the node began to refuse new work, if it does.
    pub(crate) fn cramped_since(&self) -> Option<Timestamp> {
        let since = self.cramped_since.load(Ordering::Relaxed);
        (since != 0).then(|| Timestamp::from_micros(since))
    }
}

/// Checks the free space now, then periodically and at every change of leader.
pub(crate) async fn start(core: Arc<Core>) {
    check_free_space(&core).await;
    drop(tokio::spawn(async move {
        let mut stop = core.stop.subscribe();
        let mut leadership = core.leadership.clone();
        loop {
            tokio::select! {
                _ = stop.changed() => return,
                () = tokio::time::sleep(core.config.disk_check_interval) => {}
                Ok(()) = leadership.changed() => {}
            }
            check_free_space(&core).await;
        }
    }));
}

async fn check_free_space(core: &Core) {
    let node = core.config.node;
    let room = &core.room;
    let disk = Arc::clone(&core.env.disk);
    let data_dir = core.config.data_dir.clone();
    let free = match core.env.blocking(move || disk.available(&data_dir)).await {
        Ok(free) => free,
        Err(error) => {
            tracing::warn!(%node, dir = core.config.data_dir, %error, "cannot determine the free disk space");
            return;
        }
    };
    let is_short = free < core.config.disk_reserve;
    if room.is_short.swap(is_short, Ordering::Relaxed) != is_short {
        if is_short {
            tracing::warn!(%node, free, "the disk is nearly full");
        } else {
            tracing::info!(%node, free, "the disk has space again");
        }
    }
    let leads = core.leadership.borrow().is_self;
    let is_cramped = is_short && leads && !hand_over(core).await;
    if is_cramped == room.cramped_since().is_some() {
        return;
    }
    let since = if is_cramped {
        core.env.clock.now().as_micros()
    } else {
        0
    };
    room.cramped_since.store(since, Ordering::Relaxed);
    if is_cramped {
        tracing::error!(%node, free, "every coordinator that could lead is low on disk space: no new work is accepted");
    }
}

/// Transfers leadership to a node that has space. Returns whether one took over.
async fn hand_over(core: &Core) -> bool {
    for member in core.successors() {
        // Offer leadership only to nodes that can take it, because a leader accepts no work during
        // a transfer.
        let report = core.report_of(&member, core.config.election_max).await;
        if !report.is_ok_and(|report| report.can_lead()) {
            continue;
        }
        match core.transfer_as_leader(member.node.0).await {
            Ok(()) => return true,
            Err(fault) => {
                tracing::debug!(node = %core.config.node, %fault, "node {} did not take over as leader", member.node);
            }
        }
    }
    false
}

impl Core {
    /// Returns the other voters, most up to date first. Empty unless this node leads.
    pub(crate) fn successors(&self) -> Vec<ClusterNode> {
        let metrics = self.metrics();
        let Some(matched) = metrics.replication.as_ref() else {
            return Vec::new();
        };
        let index = |node: NodeId| matched.get(&node.0).copied().flatten().map(|id| id.index);
        let mut voters = self.nodes();
        voters.retain(|member| member.is_voter && member.node != self.config.node);
        voters.sort_by_key(|member| (std::cmp::Reverse(index(member.node)), member.node));
        voters
    }
}
