//! The last task of a job that keeps or promotes a standby. The standby itself knows its position, so the task
//! has no checkpoints.

mod chain_watch;
pub(crate) mod cutover;
pub(crate) mod promotion;
mod server_watch;

use holdfast_proto::v1;
use holdfast_source::{LoggedRestore, StandbyStep};
use holdfast_types::standby::{DROPPED_NOTE, Standby};
use holdfast_types::{
    Fallback, Fault, Hlc, MAX_NOTE_BYTES, Millis, NoteKind, RestoreSpec, RowSum, TimeRequest,
    Timestamp,
};
use std::time::Duration;

use self::chain_watch::ChainWatch;
use self::server_watch::ServerWatch;
use super::context::TaskContext;
use super::halt::Halt;
use super::logged::layer_reader::restore_of;
use super::logged::notes::{noting, send_notes};
use super::restore::plan::restore_member;
use crate::bounds::LOGGED_DEADLINE;

const KEEPING: &str = "keeping the standby current";

/// The interval between two looks at the chain during a cutover.
const AWAITED_INTERVAL: Duration = Duration::from_millis(250);

/// The wait after an error.
const BACKOFF: Duration = Duration::from_secs(3);

/// Offers the chain's states to the source, until the standby is promoted or a newer job takes
/// over. An error never ends the task, because a later state may succeed. If the server loses the
/// standby, the leader starts another job to rebuild it.
pub(crate) async fn keep(
    context: &TaskContext,
    spec: &RestoreSpec,
    standby: &Standby,
    member: u32,
) -> Result<(), Halt> {
    let source = context.logged(spec.kind, member)?;
    let (restore, first) = restore_of(context, spec, member).await?;
    let notes = &restore.notes;
    let mut status = v1::StandbyStatus::default();
    let doing = "opening the standby";
    let mut server = ServerWatch::new(&context.shared.env, source.as_ref(), &restore);
    let sum = loop {
        match context
            .read(doing, LOGGED_DEADLINE, server.has_lost_standby())
            .await
        {
            Ok(false) => {}
            Ok(true) => break RowSum::default(),
            // A server that has lost the standby may also have lost its role.
            Err(Halt::Failed(fault)) => {
                back_off(context, &mut status, &fault).await?;
                continue;
            }
            Err(halt) => return Err(halt),
        }
        let opening = async {
            let sum = source.finish_restore(&restore, &first).await?;
            server.note_standby(true).await.map(|()| sum)
        };
        let opening = context.write(doing, LOGGED_DEADLINE, Box::pin(opening));
        match noting(context, notes, doing, opening).await {
            Err(Halt::Failed(fault)) if fault.is_retryable() => {
                back_off(context, &mut status, &fault).await?
            }
            other => break other?,
        }
    };

    let clock = &context.shared.env.clock;
    let mut chain = ChainWatch::new(
        context.collection().await?,
        spec,
        &restore_member(spec, member)?.from,
    );
    loop {
        let began = clock.monotonic();
        let limit = match standby.delay {
            Millis(0) => Timestamp::MAX,
            // The database may be younger than the delay, so the limit is never before the job's
            // first state.
            delay => clock
                .now()
                .minus(delay)
                .max(spec.as_of.time().unwrap_or_default()),
        };
        let stepping = async {
            let state = match chain.find_state(limit).await {
                Ok(state) => state,
                // Offering the job's first state does not change the standby, but shows whether the
                // job is still needed.
                Err(fault) => {
                    let step = source.advance_standby(&restore, &first).await;
                    return step
                        .ok()
                        .filter(|step| !matches!(step, StandbyStep::Kept(_)))
                        .ok_or(fault);
                }
            };
            let restore = describe_state(&restore, state.time_in_log());
            source
                .advance_standby(&restore, &first.move_to(state.layers, state.run))
                .await
        };
        // Gives `None` if the server has lost the standby.
        let stepping = async {
            let step = stepping.await?;
            let is_lost = match step {
                StandbyStep::Kept(_) => {
                    server.note_standby(!status.hindrance.is_empty()).await?;
                    false
                }
                StandbyStep::TakenOver(_) => false,
                StandbyStep::Promoted | StandbyStep::Dropped => server.has_lost_standby().await?,
            };
            Ok((!is_lost).then_some(step))
        };
        // The server rolls an abandoned step back, so a stop need not wait for it.
        let stepping = context.read(KEEPING, LOGGED_DEADLINE, Box::pin(stepping));
        match noting(context, notes, KEEPING, stepping).await {
            Ok(Some(StandbyStep::Kept(state))) => {
                status = v1::StandbyStatus {
                    as_of: state.as_of.to_string(),
                    compared_at: state.compared_at.to_string(),
                    hindrance: String::new(),
                    blocker: state.blocker.map(shorten).unwrap_or_default(),
                    outdated: state.is_outdated,
                    at_chain_end: chain.is_at_end(),
                    vanished: false,
                };
                context.activity.show_standby(status.clone());
                let interval = if state.is_awaited {
                    AWAITED_INTERVAL
                } else {
                    chain.interval()
                };
                pause(
                    context,
                    (began + interval).saturating_sub(clock.monotonic()),
                )
                .await?;
            }
            Ok(Some(StandbyStep::TakenOver(job))) => {
                notes.add(format!("job {job} keeps the standby now"));
                break;
            }
            Ok(Some(StandbyStep::Promoted)) => {
                notes.add("the standby was promoted");
                break;
            }
            Ok(Some(StandbyStep::Dropped)) => {
                notes.with_kind(NoteKind::StandbyDropped).add(DROPPED_NOTE);
                break;
            }
            Ok(None) => {
                if !status.vanished {
                    notes.add("the standby has vanished from its server, and must be built again");
                }
                status = v1::StandbyStatus {
                    outdated: true,
                    vanished: true,
                    ..v1::StandbyStatus::default()
                };
                context.activity.show_standby(status.clone());
                pause(context, BACKOFF).await?;
            }
            Err(Halt::Failed(fault)) => {
                restore.steps.clear();
                status.at_chain_end = chain.is_at_end();
                back_off(context, &mut status, &fault).await?;
            }
            Err(halt) => return Err(halt),
        }
    }
    send_notes(context, notes).await?;
    context.report_done(Some(sum)).await
}

/// Describes the restore of the last whole state until a time in the log, or of the end of the layers.
fn describe_state(first: &LoggedRestore, time: Option<Timestamp>) -> LoggedRestore {
    let mut restore = first.clone();
    restore.as_of = time.map(|time| Hlc::at(time).into());
    restore.resolved.log_point = None;
    restore.resolved.fallback = Some(Fallback {
        points: Vec::new(),
        recovery_point: first
            .resolved
            .fallback
            .as_ref()
            .map_or(Millis(0), |fallback| fallback.recovery_point),
        request: TimeRequest::Latest,
    });
    restore
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_NOTE_BYTES));
    text
}

async fn back_off(
    context: &TaskContext,
    status: &mut v1::StandbyStatus,
    fault: &Fault,
) -> Result<(), Halt> {
    let cause = fault
        .message
        .strip_prefix(KEEPING)
        .and_then(|rest| rest.strip_prefix(": "));
    status.hindrance = shorten(cause.unwrap_or(&fault.message).to_owned());
    context.activity.show_standby(status.clone());
    pause(context, BACKOFF).await
}

async fn pause(context: &TaskContext, time: Duration) -> Result<(), Halt> {
    context
        .stop
        .run_until_cancelled(tokio::time::sleep(time))
        .await
        .ok_or(Halt::Stopped)
}
