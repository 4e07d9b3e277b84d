//! Keeps a follower running while no coordinator answers, or the leader's disk is full.
//!
//! The collection then stands in for the heartbeats. A leader that ends the lease of a silent worker writes a
//! dismissal there, and counts the follower as stopped only [`FollowerDismissal::NOTICE`] later. So each look that
//! finds no dismissal lets the follower work for that long, from the moment at which the look began.

use holdfast_collection::{CollectionStore, FollowerDismissal};
use holdfast_types::{BackupSpec, ErrorCode, fail_point};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::follow_member;
use crate::bounds::{FENCE_MARGIN, TICK};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// The interval between two looks for the dismissal.
const LOOK_INTERVAL: Duration = Duration::from_millis(1500);

/// The wait after an error, for which a leader would have granted a new lease.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// Runs the task of a follow job.
pub(in crate::task) async fn run(
    context: &TaskContext,
    spec: &BackupSpec,
    member: u32,
) -> Result<(), Halt> {
    let store = context.collection_for(member).await?;
    tokio::select! {
        biased;
        () = renew_until_dismissed(context, spec, &store) => Err(Halt::Stopped),
        ended = follow_with_restarts(context, spec, member) => ended,
    }
}

fn is_alone(context: &TaskContext) -> bool {
    context.is_alone.load(Ordering::SeqCst)
}

async fn renew_until_dismissed(context: &TaskContext, spec: &BackupSpec, store: &CollectionStore) {
    let lease = context.lease();
    let dismissal = FollowerDismissal {
        full: spec.path.full.clone(),
        task: lease.task,
        epoch: lease.epoch,
    };
    let notice = FollowerDismissal::NOTICE;
    loop {
        while !is_alone(context) {
            sleep(TICK).await;
        }
        let began = context.shared.env.clock.monotonic();
        match timeout(notice, store.has_dismissal(&dismissal)).await {
            Ok(Ok(true)) if !fail_point::is_active("ignores-dismissal") => {
                tracing::warn!(%lease, "a coordinator that this worker cannot reach has dismissed the follower");
                return;
            }
            Ok(Ok(_)) => context
                .gate
                .set(Some(began + notice.saturating_sub(FENCE_MARGIN))),
            Ok(Err(_)) | Err(_) => tracing::debug!(%lease, "cannot look for a dismissal"),
        }
        sleep(LOOK_INTERVAL).await;
    }
}

async fn follow_with_restarts(
    context: &TaskContext,
    spec: &BackupSpec,
    member: u32,
) -> Result<(), Halt> {
    let sequence = Arc::default();
    loop {
        let following = Box::pin(follow_member(context, spec, member, Arc::clone(&sequence)));
        let ended = tokio::select! {
            biased;
            () = wait_for_closed_gate(context) => Err(Halt::Stopped),
            ended = following => ended,
        };
        let may_pass = match &ended {
            Err(Halt::Stopped) => true,
            Err(Halt::Failed(fault)) => fault.code != ErrorCode::ChainRule,
            Ok(()) | Err(Halt::Dropped) => false,
        };
        // A closed gate may be noticed here before the agent knows that it has lost the leader.
        let has_leader = !is_alone(context) && context.shared.gate.is_open();
        if has_leader || !may_pass {
            return ended;
        }
        if let Err(Halt::Failed(fault)) = &ended {
            tracing::warn!(lease = %context.lease(), %fault, "cannot follow the log, trying again");
        }
        let slept = context.stop.run_until_cancelled(sleep(RESTART_PAUSE)).await;
        slept.ok_or(Halt::Stopped)?;
    }
}

async fn wait_for_closed_gate(context: &TaskContext) {
    while context.gate.is_open() {
        sleep(TICK).await;
    }
}
