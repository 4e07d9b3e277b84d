//! Pausing, resuming, running and dropping schedules, and running their restore tests.

use holdfast_client::Cron;
use holdfast_ledger::{Action, Ledger, Outcome, RefreshChange, RestoreTestChange};
use holdfast_proto::v1;
use holdfast_types::{Fault, ScheduleId, ScheduleVerb};
use std::time::Duration;

use super::alter::no_such_schedule;
use super::chain_end::ChainEnds;
use super::create::next_of;
use super::view::views_of;
use crate::core::{Core, bounded_by};
use crate::jobs::expiry::record_retention;
use crate::replica::wrong_outcome;
use crate::submit;

/// How long the removal of a schedule waits for its store.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies an operator's request to a schedule.
///
/// # Errors
/// `NotFound` if there is no such schedule. `FailedPrecondition` for a run of a paused schedule, or
/// of incrementals whose chain has ended.
pub(crate) async fn control(
    core: &Core,
    request: v1::ControlScheduleRequest,
) -> Result<v1::ControlScheduleResponse, Fault> {
    submit::catch_up(core).await?;
    let id = ScheduleId(request.schedule);
    let now = core.env.clock.now();
    let cron = core
        .replica
        .read(|ledger| ledger.schedule(id).map(|record| record.cron.clone()))
        .ok_or_else(|| no_such_schedule(id))?;
    let control = |verb| Action::ControlSchedule { schedule: id, verb };
    let action = match request.verb.as_str() {
        "pause" => control(ScheduleVerb::Pause),
        "pause-for-upgrade" => control(ScheduleVerb::PauseForUpgrade),
        "resume" => control(ScheduleVerb::Resume {
            next: next_of(&Cron::read(&cron)?, now)?,
        }),
        "run" => {
            core.replica.read(|ledger| check_chain(ledger, id))?;
            control(ScheduleVerb::RunNow)
        }
        "drop" => {
            record_before_drop(core, id).await;
            control(ScheduleVerb::Drop)
        }
        "test" => Action::RestoreTest {
            schedule: id,
            change: RestoreTestChange::RunNow,
        },
        "refresh" => Action::Refresh {
            schedule: id,
            change: RefreshChange::RunNow,
        },
        other => {
            return Err(Fault::invalid(format!(
                "\"{}\" is not a valid action for a schedule",
                other.escape_debug()
            ))
            .hint("use pause, resume, run, drop, test or refresh"));
        }
    };
    let before = views_of(core, &[id]).await.into_iter().next();
    let no_op = match core.replica.propose(action).await? {
        Outcome::Done => false,
        Outcome::NoOp => true,
        Outcome::Refused(fault) => return Err(fault),
        other => return Err(wrong_outcome(&other)),
    };
    let after = views_of(core, &[id]).await.into_iter().next();
    Ok(v1::ControlScheduleResponse {
        schedule: after.or(before),
        no_op,
    })
}

/// Records a schedule's retention in place of an expiry that is due, and that will now never run.
async fn record_before_drop(core: &Core, id: ScheduleId) {
    let due = core.replica.read(|ledger| {
        ledger.keep(id)?.due?;
        ledger.schedule(id).cloned()
    });
    let Some(schedule) = due else { return };
    let recording = Box::pin(record_retention(core, &schedule));
    if let Err(fault) = bounded_by(RECORD_TIMEOUT, "recording the retention", recording).await {
        tracing::warn!(schedule = %id, %fault, "cannot record the retention");
    }
}

/// Refuses to run incrementals that would be skipped because their chain has ended.
fn check_chain(ledger: &Ledger, id: ScheduleId) -> Result<(), Fault> {
    let ends = ChainEnds::of(ledger);
    let record = ledger.schedule(id).filter(|record| record.is_active());
    let ended = record.and_then(|record| Some((ends.why(record)?, record.partner?)));
    match ended {
        None => Ok(()),
        Some((why, full)) => Err(Fault::precondition(format!(
            "schedule {id} cannot take an incremental, because its chain has ended: {why}"
        ))
        .hint(format!("run schedule {full}, which takes full backups"))),
    }
}
