//! Makes a standby what a restore would have created.
//!
//! 1. One transaction takes the [`last_step`], and adds the [`late_definitions`] that the application needs. It has
//!    locked all tables, and ends all other sessions as it commits. So nobody can write too early.
//! 2. What reads whole tables follows beside the application, and then the event triggers.
//!
//! If the server has too few locks for that transaction, only the last step is in it.
//!
//! # Crash consistency
//! The marks are the standby's, so any later promotion of the same state continues.

pub(crate) mod last_step;
pub(crate) mod late_definitions;
mod partitioned_keys;
pub(crate) mod preview;
mod shortfalls;

use futures::FutureExt;
use holdfast_postgres_restore::load::postponed_rows;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_restore::{
    DatabaseDestination, DatabaseRestore, RestoreProgress, RestoreReporter,
};
use holdfast_postgres_server::layout::{Handling, WholeReason};
use holdfast_postgres_server::lock_capacity::{LockCapacity, is_lock_table_full};
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, NEXT_STEP, NoteKind, OPEN_EARLY, RowSum};

use self::last_step::{ClaimedStandby, LastStep, end_standby};
use self::late_definitions::{DEFINED, LateDefinitions, OPENED};
use self::shortfalls::check_last_step;
use super::cutover::record::CutoverRecord;
use super::position::mark_unlogged_rows;
use super::readers::{self, OldSnapshots};
use super::{NextState, access, change, enter_standby, find_name, promoters};

/// Names the rows that the last step has left out, or that a crash has removed since.
async fn report_missing_rows(
    standby: &DatabaseRestore,
    database: &SelectedDatabase,
    reporter: &RestoreReporter,
) -> Result<(), Fault> {
    let session = standby.session().await?;
    postponed_rows::report(
        database,
        &DatabaseDestination::New(standby.clone()),
        &session,
        reporter,
    )
    .await?;
    // The transaction is not committed, so that a later attempt finds the same.
    change(&session, "BEGIN").await?;
    if mark_unlogged_rows(&session).await? {
        return Ok(());
    }
    let layouts = database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout);
    for layout in layouts.filter(|layout| layout.handling == Handling::Whole(WholeReason::Unlogged))
    {
        let what = format!(
            "unlogged table {} lost its rows when the server crashed",
            layout.display_name().escape_debug()
        );
        reporter.problem(&what, Some("restore that table"))?;
    }
    Ok(())
}

/// Returns whether one transaction can lock all relations and large objects of the session's database. Filling the
/// lock table would also harm the server's other databases.
async fn can_lock_all(session: &Session) -> Result<bool, Fault> {
    const OBJECTS: &str = "SELECT (SELECT count(*) FROM pg_catalog.pg_class WHERE oid >= 16384)
        + (SELECT count(*) FROM pg_catalog.pg_largeobject_metadata)";
    let objects: i64 = session.query_one(OBJECTS, &[]).await?.get(0);
    Ok(objects < LockCapacity::read(session).await?.locks)
}

/// Words the line for which a script waits. It names whatever a query may still miss.
fn announce_opening(database: &str, empty_views: Option<&str>, has_problems: bool) -> String {
    let mut line = format!(
        "{OPEN_EARLY}database {} can be used",
        database.escape_debug()
    );
    if let Some(views) = empty_views {
        line += &format!(", except for these materialised views, which are filled next: {views}");
    }
    if has_problems {
        line += ". It lacks what the problems of this job name";
    }
    line
}

/// Adds all that the application needs, unless an earlier attempt has done that.
async fn add_needed(
    late: &LateDefinitions,
    restore: &LoggedRestore,
    next: &NextState,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let database = next.database();
    if !late.has_done(DEFINED).await? {
        late.add_behaviour(restore, database, layer_reader).await?;
        let values = late.read_sequences(database, layer_reader).await?;
        late.set_sequences(values, next.time).await?;
        late.add_rights(restore).await?;
        late.add_job_rights().await?;
        late.record(DEFINED).await?;
    }
    late.fill_quick_views(restore).await?;
    late.add_access(restore, database).await.map(drop)
}

/// Promotes the standby of one job.
#[derive(Clone, Copy)]
pub(crate) struct StandbyPromotion<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    layer_reader: &'a dyn LayerReader,
}

impl<'a> StandbyPromotion<'a> {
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

    pub(crate) async fn promote(self) -> Result<RowSum, Fault> {
        let promoted = self.try_promotion().boxed().await;
        if promoted.as_ref().is_err_and(|fault| !fault.is_retryable())
            && let Ok(session) =
                enter_standby(&self.resources.server, find_name(self.restore)?).await
        {
            // A failure to withdraw is ignored, so that the user sees the promotion's own error.
            let _ = promoters::withdraw(&session, self.restore.job).await;
        }
        promoted
    }

    async fn try_promotion(self) -> Result<RowSum, Fault> {
        let Some(mut claimed) = LastStep::new(self.resources, self.restore, self.layer_reader)
            .claim_standby()
            .boxed()
            .await?
        else {
            return Ok(RowSum::default());
        };
        if !claimed.position.is_promoted {
            LastStep::new(self.resources, self.restore, self.layer_reader)
                .prepare_server(&claimed.next)
                .boxed()
                .await?;
            self.commit_last_step(&mut claimed).boxed().await?;
        }
        self.restore.notes.stop_refusing();
        let next = &claimed.next;
        let database = next.database();
        if self
            .restore
            .as_of
            .is_none_or(|position| position.time().is_some())
        {
            self.restore.notes.add_time(next.time);
        }
        let session = enter_standby(&self.resources.server, &database.name).await?;
        let is_move = CutoverRecord::is_closed_at(&session, next.time).await?;
        let late = LateDefinitions::plan(
            self.resources,
            self.restore,
            database,
            &session,
            is_move,
            self.layer_reader,
        )
        .boxed()
        .await?;
        if !late.has_done(OPENED).await? {
            // A reader's locks would hold up the definitions.
            readers::end_others(&session).await?;
            add_needed(&late, self.restore, next, self.layer_reader)
                .boxed()
                .await?;
            // The owner may have connected already. Its sessions would keep the standby's settings.
            readers::end_others(&session).await?;
            late.record(OPENED).await?;
        }
        drop(session);
        report_missing_rows(&late.standby, database, &late.reporter)
            .boxed()
            .await?;
        let empty_views = late.name_empty_views().await?;
        let has_problems = self.restore.notes.has_problems();
        self.restore
            .notes
            .with_kind(NoteKind::OpenEarly)
            .add(announce_opening(
                &database.name,
                empty_views.as_deref(),
                has_problems,
            ));

        late.finish().boxed().await?;
        self.resources
            .server
            .wait_for_standbys(self.restore)
            .boxed()
            .await;
        // Otherwise the cluster or the cutover says what becomes of the backups.
        if !is_move && self.restore.resolved.old_server.is_none() {
            self.restore.notes.with_kind(NoteKind::NextStep).add(format!(
                "{NEXT_STEP}protect the promoted database in a new collection, with `holdfast protect`"
            ));
        }
        self.restore.steps.clear();
        Ok(RowSum::default())
    }

    /// Takes the last step, together with the opening if the server has enough locks for that.
    async fn commit_last_step(self, claimed: &mut ClaimedStandby) -> Result<(), Fault> {
        if !can_lock_all(&enter_standby(&self.resources.server, find_name(self.restore)?).await?)
            .await?
        {
            return self.take_last_step_alone(claimed).boxed().await;
        }
        match self.open_at_once(claimed).boxed().await {
            // The last step may have added too many objects to lock, so the step is repeated without the
            // opening.
            Err(fault) if is_lock_table_full(&fault) => {}
            opened => return opened,
        }
        match LastStep::new(self.resources, self.restore, self.layer_reader)
            .claim_standby()
            .boxed()
            .await?
        {
            Some(mut again) if !again.position.is_promoted => {
                self.take_last_step_alone(&mut again).boxed().await
            }
            _ => Ok(()),
        }
    }

    /// Takes the last step and opens the database, in one transaction.
    async fn open_at_once(self, claimed: &mut ClaimedStandby) -> Result<(), Fault> {
        let (session, mut position, _) =
            LastStep::new(self.resources, self.restore, self.layer_reader)
                .begin_promotion(claimed)
                .await?;
        let next = &claimed.next;
        let adding = async {
            readers::end_others(&session).await?;
            access::lock_out_writers(&session).await?;
            end_standby(
                self.resources,
                &session,
                self.restore,
                next,
                &mut position,
                self.layer_reader,
            )
            .await?;
            let is_move = CutoverRecord::is_closed_at(&session, next.time).await?;
            let inside = session.enclose().await?;
            let mut late = LateDefinitions::plan(
                self.resources,
                self.restore,
                next.database(),
                &inside,
                is_move,
                self.layer_reader,
            )
            .await?;
            late.enclose_in(&session);
            add_needed(&late, self.restore, next, self.layer_reader).await?;
            check_last_step(
                &self.resources.server,
                self.restore,
                next.database(),
                &inside,
            )
            .boxed()
            .await?;
            late.record(OPENED).await
        };
        let added = readers::overrule(&self.resources.server, &session, true, adding.boxed()).await;
        if added.as_ref().is_err_and(is_lock_table_full) {
            // No other session can even connect until these locks are free.
            change(&session, "ROLLBACK").await?;
        }
        added?;
        readers::commit(
            &self.resources.server,
            &session,
            &position,
            OldSnapshots::Wrong,
        )
        .await
    }

    /// Commits the last step by itself. Until the opening, only the setting of a standby keeps its owner from
    /// writing.
    async fn take_last_step_alone(self, claimed: &mut ClaimedStandby) -> Result<(), Fault> {
        let (session, mut position, snapshots) =
            LastStep::new(self.resources, self.restore, self.layer_reader)
                .begin_promotion(claimed)
                .await?;
        end_standby(
            self.resources,
            &session,
            self.restore,
            &claimed.next,
            &mut position,
            self.layer_reader,
        )
        .await?;
        check_last_step(
            &self.resources.server,
            self.restore,
            claimed.next.database(),
            &session,
        )
        .boxed()
        .await?;
        readers::commit(&self.resources.server, &session, &position, snapshots).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_opening_names_what_is_missing() {
        assert_eq!(
            announce_opening("shop", None, false),
            "open: database shop can be used"
        );
        let line = announce_opening("shop", Some("public.report"), true);
        assert!(
            line.contains("filled next: public.report") && line.contains("problems"),
            "{line}"
        );
    }
}
