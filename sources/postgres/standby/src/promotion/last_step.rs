//! Decides whether a standby may be promoted to a state, and moves it there.

use futures::FutureExt;
use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_restore::begin::globals::make_globals;
use holdfast_postgres_restore::plan::plan_restore;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::standby::Promotion;
use holdfast_types::{ErrorCode, Fault, Lsn, Position, Timestamp};

use crate::advance::take_step;
use crate::cutover::record::CutoverRecord;
use crate::position::StandbyPosition;
use crate::readers::{self, OldSnapshots};
use crate::scheduled_jobs::add_scheduled_jobs;
use crate::schema_change::drop_leftovers;
use crate::write_order::rebuild_reading_indexes;
use crate::{
    NextState, access, enter_for_step, enter_standby, find_name, find_offered, promoters,
    select_next, silence,
};

/// A standby that a promotion has claimed, and the state that it is to get.
pub(crate) struct ClaimedStandby {
    pub(crate) position: StandbyPosition,
    pub(crate) next: NextState,
    /// The session that holds the position's lock, so that the standby does not move past `next`.
    guard: Option<Session>,
}

/// A state as a promotion names it.
#[derive(Debug, Clone, Copy)]
struct NamedState {
    time: Timestamp,
    lsn: Option<Lsn>,
}

fn find_lsn(restore: &LoggedRestore) -> Option<Lsn> {
    match restore.as_of? {
        Position::Lsn(lsn) => Some(lsn),
        _ => None,
    }
}

/// Refuses to complete a promotion with the definitions and sequences of another state than its rows.
fn check_same_state(begun: NamedState, asked: NamedState) -> Result<(), Fault> {
    let begun = match (begun.lsn, asked.lsn) {
        (Some(begun), Some(asked)) if begun == asked => return Ok(()),
        (None, None) if begun.time == asked.time => return Ok(()),
        (Some(lsn), _) => lsn.to_string(),
        (None, _) => begun.time.to_string(),
    };
    let message = "an earlier promotion of this standby has begun with another state";
    Err(Fault::precondition(message).hint(format!("complete it: promote as of {begun}")))
}

/// Refuses to move a standby back, unless the user has named that time.
fn check_direction(
    present: Timestamp,
    next: Timestamp,
    promotion: Option<Promotion>,
) -> Result<(), Fault> {
    if next >= present || promotion == Some(Promotion::Named) {
        return Ok(());
    }
    let message = format!("the standby is as of {present}, and this collection ends at {next}");
    let hint = "give the collection that it follows, or name a time to go back to";
    Err(Fault::new(ErrorCode::NotCovered, message).hint(hint))
}

/// Makes the standby an ordinary database in the session's transaction. Its rows must be those of `next`.
pub(crate) async fn end_standby(
    resources: &Resources,
    session: &Session,
    restore: &LoggedRestore,
    next: &NextState,
    position: &mut StandbyPosition,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    rebuild_reading_indexes(session, restore, &next.database().newest()?.catalog.facts).await?;
    Box::pin(add_scheduled_jobs(
        resources,
        restore,
        session,
        next,
        layer_reader,
    ))
    .await?;
    position.is_promoted = true;
    position.promoted_lsn = find_lsn(restore);
    position.offered = find_offered(restore, layer_reader);
    Ok(())
}

/// Refuses a promotion before it has changed anything.
pub(crate) async fn check_promotable(
    server: &RestoreServer,
    restore: &LoggedRestore,
) -> Result<(), Fault> {
    let name = find_name(restore)?;
    let shown = name.escape_debug();
    if !server
        .has_database(&server.maintenance().await?, name)
        .await?
    {
        let message = format!("the server has no standby {shown}");
        return Err(Fault::not_found(message)
                .hint("if the standby has another name than its source, give that with --new-db-name; or restore the database"));
    }
    let Some(position) = StandbyPosition::read(&enter_standby(server, name).await?).await? else {
        let message = format!("database {shown} is not a standby");
        return Err(Fault::precondition(message).hint("it may be promoted already"));
    };
    check_delay(name, &position, restore.purpose.promotion())
}

/// Refuses to promote a delayed standby without a time: the latest state may contain the very accident against
/// which the delay protects.
fn check_delay(
    name: &str,
    position: &StandbyPosition,
    promotion: Option<Promotion>,
) -> Result<(), Fault> {
    if position.is_delayed && promotion == Some(Promotion::Unnamed) {
        let shown = name.escape_debug();
        let message = format!("standby {shown} is delayed, so its promotion needs a time");
        let hint = format!(
            "promote it as of {}, which it has now, as of a later time or point, or as of latest",
            position.time
        );
        return Err(Fault::invalid(message).hint(hint));
    }
    Ok(())
}

/// Claims a standby and moves it to its final state. Both a plain promotion and a cutover begin in this way.
#[derive(Clone, Copy)]
pub(crate) struct LastStep<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    layer_reader: &'a dyn LayerReader,
}

impl<'a> LastStep<'a> {
    pub(crate) fn new(
        resources: &'a Resources,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> Self {
        Self {
            resources,
            restore,
            layer_reader,
        }
    }

    /// Takes the standby from its job and from earlier promotions. Returns `None` after a whole promotion.
    pub(crate) async fn claim_standby(self) -> Result<Option<ClaimedStandby>, Fault> {
        let guard = enter_standby(&self.resources.server, find_name(self.restore)?).await?;
        if StandbyPosition::read(&guard).await?.is_none() {
            return Ok(None);
        }
        promoters::claim(&guard, self.restore.job).await?;
        if let Err(fault) = readers::check_unlocked(&guard).await {
            self.restore.notes.add(format!("{}: end it", fault.message));
        }
        let position = StandbyPosition::seize(&guard).await?;
        let quiet = silence(self.restore);
        let next = select_next(
            &self.resources.selector,
            &quiet,
            Some(position.known()),
            self.layer_reader,
        )
        .await?;
        position.check_origin(next.database())?;
        if position.is_promoted {
            let begun = NamedState {
                time: position.time,
                lsn: position.promoted_lsn,
            };
            let asked = NamedState {
                time: next.time,
                lsn: find_lsn(self.restore),
            };
            check_same_state(begun, asked)?;
            return Ok(Some(ClaimedStandby {
                position,
                next,
                guard: None,
            }));
        }
        CutoverRecord::check_reached(
            &guard,
            find_offered(self.restore, self.layer_reader),
            next.time,
        )
        .await?;
        check_direction(position.time, next.time, self.restore.purpose.promotion())?;
        for note in quiet.notes.take_all() {
            if note.is_problem {
                self.restore
                    .notes
                    .with_kind(note.kind)
                    .problem(note.text, None)?;
            }
        }
        Ok(Some(ClaimedStandby {
            position,
            next,
            guard: Some(guard),
        }))
    }

    /// Refuses a state that the server cannot have, and creates the roles that the server lacks. Returns those
    /// that cannot log in for lack of a password.
    pub(crate) async fn prepare_server(self, next: &NextState) -> Result<Vec<String>, Fault> {
        let maintenance = self.resources.server.maintenance().await?;
        let plan = Box::pin(plan_restore(
            self.resources,
            self.restore,
            &next.selection,
            &maintenance,
            self.layer_reader,
        ))
        .await?;
        plan.refuse()?;
        plan.note(self.restore)?;
        Box::pin(make_globals(
            &self.resources.server,
            self.restore,
            &maintenance,
            plan.globals,
        ))
        .await
    }

    /// Begins the promotion's transaction. It moves the standby to the claimed state, and takes away what only a
    /// standby has.
    pub(crate) async fn begin_promotion(
        self,
        claimed: &mut ClaimedStandby,
    ) -> Result<(Session, StandbyPosition, OldSnapshots), Fault> {
        let next = &claimed.next;
        let session = enter_for_step(&self.resources.server, self.restore, next.database()).await?;
        let mut position = StandbyPosition::seize(&session).await?;
        claimed.guard = None;
        if position != claimed.position {
            return Err(Fault::unavailable(
                "another process has changed the standby",
            ));
        }
        drop_leftovers(&self.resources.server, &session).await?;
        let stepping = take_step(
            self.resources,
            self.restore,
            &session,
            next,
            &mut position,
            self.layer_reader,
        );
        let snapshots = stepping.boxed().await?;
        access::replace_reader(&session, position.reader.take().as_deref(), None).await?;
        access::release(&session).await?;
        Ok((session, position, snapshots))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    #[test]
    fn a_delayed_standby_is_promoted_only_to_a_state_that_the_user_names() {
        for (is_delayed, promotion, is_allowed) in [
            (false, Promotion::Unnamed, true),
            (true, Promotion::Unnamed, false),
            (true, Promotion::Latest, true),
            (true, Promotion::Named, true),
        ] {
            let mut position = StandbyPosition::default();
            position.is_delayed = is_delayed;
            let checked = check_delay("shop", &position, Some(promotion));
            assert_eq!(checked.is_ok(), is_allowed, "{is_delayed} {promotion:?}");
        }
    }

    #[test]
    fn only_the_state_that_a_promotion_has_begun_with_completes_it() {
        let state = |second, lsn: Option<u64>| NamedState {
            time: at(second),
            lsn: lsn.and_then(|offset| format!("0/{offset}").parse().ok()),
        };
        for (begun, asked, is_same) in [
            (state(5, None), state(5, None), true),
            (state(5, None), state(6, None), false),
            (state(5, Some(70)), state(6, Some(70)), true),
            (state(5, Some(70)), state(5, Some(71)), false),
            (state(5, Some(70)), state(5, None), false),
            (state(5, None), state(5, Some(70)), false),
        ] {
            assert_eq!(
                check_same_state(begun, asked).is_ok(),
                is_same,
                "{begun:?} {asked:?}"
            );
        }
    }

    #[test]
    fn only_a_named_time_moves_a_standby_back() {
        for (next, promotion, is_allowed) in [
            (5, Promotion::Unnamed, true),
            (4, Promotion::Unnamed, false),
            (4, Promotion::Latest, false),
            (4, Promotion::Cutover, false),
            (4, Promotion::Named, true),
        ] {
            let checked = check_direction(at(5), at(next), Some(promotion));
            assert_eq!(checked.is_ok(), is_allowed, "{next} {promotion:?}");
        }
    }
}
