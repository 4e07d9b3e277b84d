//! Ends the followers whose chains are gone from their collections, and has new chains started.

use holdfast_ledger::{Action, Job, Ledger};
use holdfast_types::{
    BackupSpec, ErrorCode, Fault, HoldId, HoldUse, JobId, JobSpec, JobState, Party, ScheduleId,
    ScheduleVerb, ScheduledLayer,
};

use super::give_up;
use crate::core::Core;
use crate::jobs::backup::finisher::fail_job;

/// A chain that its follower has not found.
struct LostChain {
    follower: JobId,
    hold: HoldId,
    fault: Fault,
    /// The schedules that take its fulls.
    schedules: Vec<ScheduleId>,
}

impl LostChain {
    fn of(ledger: &Ledger, job: &Job) -> Option<Self> {
        let JobSpec::Follow(spec) = job.spec().as_ref() else {
            return None;
        };
        let (HoldUse::Chain(hold), JobState::Running) = (&spec.hold, job.state()) else {
            return None;
        };
        let outage = job.outages().iter().find(|outage| {
            outage.fault.code == ErrorCode::ChainRule && matches!(outage.party, Party::Store(_))
        })?;
        Some(Self {
            follower: job.id(),
            hold: *hold,
            fault: outage.fault.clone(),
            schedules: find_schedules(ledger, spec),
        })
    }
}

fn find_schedules(ledger: &Ledger, spec: &BackupSpec) -> Vec<ScheduleId> {
    let schedules = ledger.schedules().filter(|schedule| {
        let template = &schedule.template;
        schedule.layer == ScheduledLayer::Full
            && schedule.is_active()
            && template.source == spec.source
            && template.collection == spec.collection
            && template.target.normal() == spec.target.normal()
    });
    schedules.map(|schedule| schedule.id).collect()
}

/// Fails each follower that has found its chain gone, drops its hold, and runs its schedule.
pub(super) async fn end_lost_chains(core: &Core) {
    let lost: Vec<LostChain> = core.replica.read(|ledger| {
        let jobs = ledger.open_jobs();
        jobs.filter_map(|job| LostChain::of(ledger, job)).collect()
    });
    for chain in lost {
        tracing::warn!(job = %chain.follower, fault = %chain.fault, "a followed chain is gone");
        if fail_job(core, chain.follower, chain.fault).await.is_err() {
            continue;
        }
        // If this leader gets no further, the next incremental finds that the chain has ended.
        for schedule in chain.schedules {
            let verb = ScheduleVerb::RunNow;
            let run = core
                .replica
                .make(Action::ControlSchedule { schedule, verb });
            if let Err(fault) = run.await {
                tracing::debug!(%schedule, %fault, "cannot start a new chain");
            }
        }
        give_up(core, chain.hold).await;
    }
}
