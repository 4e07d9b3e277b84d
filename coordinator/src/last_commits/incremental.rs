//! Takes an incremental for a request whose follower gives no complete point.
//!
//! That happens if it is paused, or if the role may not read `pg_largeobject`. A backup has what the log lacks.

use holdfast_ledger::{Action, Ledger};
use holdfast_types::{
    Fault, JobKind, JobState, ScheduleId, ScheduleVerb, ScheduledLayer, Timestamp,
};
use std::time::Duration;

use crate::core::Core;
use crate::followed_chain::LOOK_INTERVAL;

/// How long a request waits for the backup. With the wait for the follower, it stays within a call's time.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs the followed schedules of a collection. Returns whether all their backups have succeeded in time.
pub(crate) async fn back_up_now(core: &Core, collection: &str) -> Result<bool, Fault> {
    let clock = &core.env.clock;
    let (since, deadline) = (clock.now(), clock.monotonic() + PATIENCE);
    let schedules = core
        .replica
        .read(|ledger| list_followed(ledger, collection));
    for schedule in schedules.iter().copied() {
        let verb = ScheduleVerb::RunNow;
        core.replica
            .make(Action::ControlSchedule { schedule, verb })
            .await?;
    }
    while !schedules.is_empty() && clock.monotonic() < deadline {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let ends = core
            .replica
            .read(|ledger| list_ends(ledger, collection, since));
        if ends.len() >= schedules.len() {
            return Ok(ends.iter().all(|state| *state == JobState::Succeeded));
        }
    }
    Ok(false)
}

fn list_followed(ledger: &Ledger, collection: &str) -> Vec<ScheduleId> {
    let schedules = ledger.schedules().filter(|schedule| {
        schedule.template.collection == collection
            && schedule.layer == ScheduledLayer::Incremental
            && schedule.is_active()
            && ledger.follower_of(&schedule.template).is_some()
    });
    schedules.map(|schedule| schedule.id).collect()
}

/// Lists how the backups have ended that began in a collection since a time.
fn list_ends(ledger: &Ledger, collection: &str, since: Timestamp) -> Vec<JobState> {
    let backups = ledger.jobs().filter(|job| {
        job.created_at() >= since
            && job.spec().kind() == JobKind::Backup
            && job.spec().collection() == collection
    });
    let states = backups.map(|job| job.state());
    states.filter(|state| state.is_terminal()).collect()
}
