//! Applies the changed options of a schedule to its running follow job.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, ScheduledLayer};

/// Starts an incremental, because a follower takes its options from its chain's newest backup.
pub(crate) async fn run_incremental(
    api: &dyn ControlApi,
    pair: &[v1::Schedule],
) -> Result<(), Fault> {
    let is_incremental = |schedule: &&v1::Schedule| schedule.layer() == ScheduledLayer::Incremental;
    let Some(schedule) = pair
        .iter()
        .find(is_incremental)
        .filter(|schedule| !schedule.is_paused())
    else {
        return Ok(());
    };
    let request = v1::ControlScheduleRequest {
        schedule: schedule.id,
        verb: "run".to_owned(),
    };
    api.control_schedule(request).await.map(drop)
}
