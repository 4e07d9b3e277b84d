//! Ends the pauses of schedules that wait for an upgrade of their source's servers.

use holdfast_client::Cron;
use holdfast_ledger::{Action, Ledger, ScheduleRecord};
use holdfast_proto::{CheckWhat, from_json};
use holdfast_types::{Fault, LayerPath, Millis, ScheduleVerb, ScheduledLayer, Timestamp};
use std::sync::Arc;
use std::time::Duration;

use super::create::next_of;
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::jobs::expiry::open_collection;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;
use crate::worker_requests::ask_member;

/// The pause between two rounds. A round does nothing unless a schedule waits for an upgrade.
const INTERVAL: Duration = Duration::from_secs(5);

/// The time after which a schedule resumes without an upgrade, which somebody may have called off.
const MAX_PAUSE: Millis = Millis(24 * 3_600_000);

/// Starts the upgrade watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("upgrade watch", core, term, |core, term| async move {
        loop {
            tokio::time::sleep(choose_pause(INTERVAL)).await;
            for schedule in core.replica.read(list_waiting) {
                let resuming = Box::pin(resume_if_due(&core, &term, &schedule));
                if let Err(fault) = core.bounded("looking for an upgrade", resuming).await {
                    tracing::debug!(schedule = %schedule.id, %fault, "a schedule still waits for an upgrade");
                }
            }
        }
    })
}

/// Returns the time at which a schedule's pause for an upgrade ends at the latest.
pub(super) fn find_pause_end(schedule: &ScheduleRecord) -> Option<Timestamp> {
    schedule.upgrade_since.map(|since| since.plus(MAX_PAUSE))
}

/// Lists the schedules that wait for an upgrade. Those of fulls come first, because they start the chain.
fn list_waiting(ledger: &Ledger) -> Vec<ScheduleRecord> {
    let waiting = ledger
        .schedules()
        .filter(|schedule| schedule.upgrade_since.is_some());
    let mut waiting: Vec<ScheduleRecord> = waiting.cloned().collect();
    waiting.sort_by_key(|schedule| schedule.layer != ScheduledLayer::Full);
    waiting
}

async fn resume_if_due(
    core: &Core,
    term: &LeaderTerm,
    schedule: &ScheduleRecord,
) -> Result<(), Fault> {
    let now = core.env.clock.now();
    let is_over = find_pause_end(schedule).is_some_and(|end| end <= now);
    if !is_over && !is_upgraded(core, term, schedule).await? {
        return Ok(());
    }
    let next = match schedule.layer {
        ScheduledLayer::Full => now,
        ScheduledLayer::Incremental => next_of(&Cron::read(&schedule.cron)?, now)?,
    };
    let action = Action::ControlSchedule {
        schedule: schedule.id,
        verb: ScheduleVerb::Resume { next },
    };
    core.replica.make(action).await
}

/// Returns whether every server is newer than the oldest one in the last backup before the pause.
async fn is_upgraded(
    core: &Core,
    term: &LeaderTerm,
    schedule: &ScheduleRecord,
) -> Result<bool, Fault> {
    let template = &schedule.template;
    let source = core
        .replica
        .read(|ledger| ledger.source(&template.source).cloned());
    let last = core
        .replica
        .read(|ledger| find_last_backup(ledger, schedule));
    let Some((source, last)) = source.zip(last) else {
        return Ok(false);
    };
    let store = open_collection(core, template).await?;
    let census = store.read_census(&last).await?.unwrap_or_default();
    let Some(former) = census.members.iter().map(|member| member.major).min() else {
        return Ok(false);
    };
    for member in &source.members {
        let (_, outcome) =
            ask_member(core, term, source.kind, member, CheckWhat::MajorVersion).await;
        let major: u32 = from_json(&outcome?.report, "the major version")?;
        if major <= former {
            return Ok(false);
        }
    }
    Ok(true)
}

fn find_last_backup(ledger: &Ledger, schedule: &ScheduleRecord) -> Option<LayerPath> {
    let template = &schedule.template;
    let layers = ledger.catalogue().of_collection(&template.collection);
    let earlier = layers.filter(|layer| {
        layer.source == template.source && Some(layer.committed_at) <= schedule.upgrade_since
    });
    let last = earlier.max_by_key(|layer| layer.end)?;
    Some(last.path.clone())
}
