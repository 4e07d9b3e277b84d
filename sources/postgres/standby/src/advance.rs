//! One attempt of a standby's job to move the standby to a later state.

use holdfast_postgres_restore::TargetFacts;
use holdfast_postgres_restore::plan::definitions::read_definitions;
use holdfast_postgres_restore::plan::plan_restore;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore, StandbyStep};
use holdfast_types::{ErrorCode, Fault, JobId, Timestamp};

use super::cutover::signal::Signal;
use super::position::StandbyPosition;
use super::readers::{self, OldSnapshots};
use super::schema_change::{NeedsRebuild, SchemaChange};
use super::step::Step;
use super::{
    NextState, change, enter_for_step, enter_standby, find_name, find_offered, select_next, silence,
};
use crate::definitions::hash_early;

/// What a job does with a standby that is not promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StandbyAction {
    /// Stop, because this other job keeps the standby now.
    YieldTo(JobId),
    /// Leave the standby at its present state.
    Stay,
    /// Read the offered state, and try to move the standby there.
    Advance,
}

/// Decides what `job` does with the state of the time `offered`. `is_held` says that a cutover has asked the job
/// to leave the standby alone.
fn choose_action(
    position: &StandbyPosition,
    job: JobId,
    offered: Option<Timestamp>,
    is_held: bool,
) -> StandbyAction {
    if position.job != job {
        StandbyAction::YieldTo(position.job)
    } else if position.is_outdated || is_held || offered <= position.offered {
        StandbyAction::Stay
    } else {
        StandbyAction::Advance
    }
}

/// Does the work of [`crate::StandbyKeeper::advance_standby`].
pub(crate) async fn step_standby(
    resources: &Resources,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<StandbyStep, Fault> {
    let server = &resources.server;
    let name = find_name(restore)?;
    let session = match enter_standby(server, name).await {
        Err(fault) if fault.code == ErrorCode::NotFound => {
            // A connection also fails in this way while the standby is swapped.
            let exists = server
                .has_database(&server.maintenance().await?, name)
                .await?;
            return if exists {
                Err(fault)
            } else {
                Ok(StandbyStep::Dropped)
            };
        }
        other => other?,
    };
    let Some(old) = StandbyPosition::read(&session)
        .await?
        .filter(|position| !position.is_promoted)
    else {
        return Ok(StandbyStep::Promoted);
    };
    let is_held = Signal::Stay.is_raised(&session).await?;
    // A running cutover raises `Hurry`, so that the job looks for new states more often.
    let is_awaited = !is_held && Signal::Hurry.is_raised(&session).await?;
    drop(session);
    let offered = find_offered(restore, layer_reader);
    match choose_action(&old, restore.job, offered, is_held) {
        StandbyAction::YieldTo(job) => return Ok(StandbyStep::TakenOver(job)),
        StandbyAction::Stay => return Ok(StandbyStep::Kept(old.describe(is_awaited))),
        StandbyAction::Advance => {}
    }

    // This copy of the restore discards its notes, which would otherwise be repeated at every step.
    let quiet = silence(restore);
    let next = select_next(&resources.selector, &quiet, Some(old.known()), layer_reader).await?;
    old.check_origin(next.database())?;
    let mut position = old;
    let session = enter_for_step(server, restore, next.database()).await?;
    position.begin_change(&session).await?;
    // A cutover may have raised the signal since the first check, so the job checks again under the position's lock.
    if Signal::Stay.is_raised(&session).await? {
        return Ok(StandbyStep::Kept(position.describe(false)));
    }
    // The readers' open snapshots still show the earlier state correctly, unless the step reports otherwise.
    let mut snapshots = OldSnapshots::Right;
    if position.precedes(&next)? {
        match Box::pin(take_step(
            resources,
            restore,
            &session,
            &next,
            &mut position,
            layer_reader,
        ))
        .await
        {
            Err(fault) if fault.cause.get::<NeedsRebuild>().is_some() => {
                change(&session, "ROLLBACK").await?;
                position.begin_change(&session).await?;
                position.is_outdated = true;
                restore.steps.clear();
                restore.notes.add(fault.message);
            }
            other => {
                snapshots = other?;
                Box::pin(find_blocker(
                    resources,
                    &quiet,
                    &next,
                    &mut position,
                    layer_reader,
                ))
                .await?;
            }
        }
    }
    position.offered = offered;
    readers::commit(server, &session, &position, snapshots).await?;
    Ok(StandbyStep::Kept(position.describe(is_awaited)))
}

/// Moves the definitions and the rows to a state. The session holds the position's lock.
pub(crate) async fn take_step(
    resources: &Resources,
    restore: &LoggedRestore,
    session: &Session,
    next: &NextState,
    position: &mut StandbyPosition,
    layer_reader: &dyn LayerReader,
) -> Result<OldSnapshots, Fault> {
    let catalog = &next.database().newest()?.catalog;
    if position.checked_schema != catalog.schema {
        let target = TargetFacts::read(&resources.server.maintenance().await?).await?;
        let definitions = read_definitions(
            &resources.server,
            restore,
            next.database(),
            &target,
            layer_reader,
        )
        .await?;
        // The early definitions are those that a standby has before its promotion. A step need not apply the others.
        if hash_early(&definitions, catalog)? != position.early_definitions {
            let step = SchemaChange {
                resources,
                restore,
                session,
                next,
                definitions,
            };
            return Box::pin(step.take(position, layer_reader)).await;
        }
    }
    Box::pin(Step::new(resources, restore, session, next, layer_reader).take(position)).await
}

/// Records what would block the promotion of a state. A known cause may have been removed since.
async fn find_blocker(
    resources: &Resources,
    restore: &LoggedRestore,
    next: &NextState,
    position: &mut StandbyPosition,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let schema = &next.database().newest()?.catalog.schema;
    if position.checked_schema != *schema || position.blocker.is_some() {
        let maintenance = resources.server.maintenance().await?;
        let plan = Box::pin(plan_restore(
            resources,
            restore,
            &next.selection,
            &maintenance,
            layer_reader,
        ))
        .await?;
        position.blocker = plan.refuse().err().map(|fault| fault.message);
        position.checked_schema.clone_from(schema);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::StandbyAction::{Advance, Stay, YieldTo};
    use super::*;

    #[test]
    fn only_its_own_job_advances_a_standby_and_only_to_a_new_state() {
        for (job, tried, offered, is_outdated, is_held, expected) in [
            (7, Some(5), Some(6), false, false, Advance),
            (7, None, Some(6), false, false, Advance),
            (7, Some(5), Some(5), false, false, Stay),
            (7, Some(5), Some(4), false, false, Stay),
            (7, None, None, false, false, Stay),
            (7, Some(5), Some(6), true, false, Stay),
            (7, Some(5), Some(6), false, true, Stay),
            (6, Some(5), Some(6), false, false, YieldTo(JobId(7))),
            (6, Some(5), Some(5), true, true, YieldTo(JobId(7))),
        ] {
            let mut position = StandbyPosition::default();
            position.job = JobId(7);
            position.offered = tried.map(Timestamp::from_millis);
            position.is_outdated = is_outdated;
            let offered = offered.map(Timestamp::from_millis);
            let action = choose_action(&position, JobId(job), offered, is_held);
            assert_eq!(action, expected, "{job} {offered:?} {is_held} {position:?}");
        }
    }
}
