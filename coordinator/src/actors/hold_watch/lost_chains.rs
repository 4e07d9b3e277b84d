//! Ends the followers whose chains have lost objects. Their schedules then [start new chains](crate::damage).

use holdfast_ledger::Job;
use holdfast_types::{ErrorCode, Fault, HoldId, HoldUse, JobId, JobSpec, JobState, Millis, Party};

use super::give_up;
use crate::core::Core;
use crate::jobs::backup::finisher::fail_job;

/// How long a follower must have missed an object before its chain ends.
const SURE_AFTER: Millis = Millis(5_000);

/// A chain that its follower has not found whole.
struct LostChain {
    follower: JobId,
    hold: HoldId,
    fault: Fault,
}

impl LostChain {
    fn of(job: &Job) -> Option<Self> {
        let JobSpec::Follow(spec) = job.spec().as_ref() else {
            return None;
        };
        let (HoldUse::Chain(hold), JobState::Running) = (&spec.hold, job.state()) else {
            return None;
        };
        let outage = job.outages().iter().find(|outage| {
            let is_lost = match outage.fault.code {
                ErrorCode::ChainRule => true,
                // One attempt may only have met a compaction.
                ErrorCode::Corrupted | ErrorCode::NotFound => {
                    outage.failed_at.since(outage.since) >= SURE_AFTER
                }
                _ => false,
            };
            is_lost && matches!(outage.party, Party::Store(_))
        })?;
        Some(Self {
            follower: job.id(),
            hold: *hold,
            fault: Fault {
                code: ErrorCode::ChainRule,
                ..outage.fault.clone()
            },
        })
    }
}

/// Fails each follower that has found its chain gone or damaged, and drops its hold.
pub(super) async fn end_lost_chains(core: &Core) {
    let lost: Vec<LostChain> = core
        .replica
        .read(|ledger| ledger.open_jobs().filter_map(LostChain::of).collect());
    for chain in lost {
        tracing::warn!(job = %chain.follower, fault = %chain.fault, "a followed chain has lost objects");
        if fail_job(core, chain.follower, chain.fault).await.is_ok() {
            give_up(core, chain.hold).await;
        }
    }
}
