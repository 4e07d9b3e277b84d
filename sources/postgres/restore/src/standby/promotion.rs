//! Makes a standby what a restore would have created.
//!
//! 1. One transaction takes the last step, and ends the standby.
//! 2. The late definitions follow. Constraints are enforced, but not yet validated.
//! 3. The database opens.
//! 4. What reads whole tables follows beside the application, and then the event triggers.
//!
//! # Crash consistency
//! The marks are the standby's, so any later promotion of the same state continues.

use futures::FutureExt;
use holdfast_postgres_schema::{Plan, Step as SchemaStep, sequences};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Handling, WholeReason};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::standby::Promotion;
use holdfast_types::{
    ErrorCode, Fault, Lsn, NEXT_STEP, OPEN_EARLY, Position, RowSum, write_time_note,
};

use super::cutover::record::CutoverRecord;
use super::position::{StandbyPosition, mark_unlogged_rows};
use super::schema_change::{NeedsRebuild, drop_leftovers};
use super::write_order::rebuild_reading_indexes;
use super::{
    NextState, access, change, find_name, find_offered, large_objects, promoters, readers, silence,
};
use crate::finish::{keep_existing, remove_provider_sequences};
use crate::load::postponed_rows;
use crate::select::SelectedDatabase;
use crate::select::sequence_values::sequence_values;
use crate::{
    DatabaseDestination, DatabaseRestore, RestoreProgress, RestoreReporter, Restorer, TargetFacts,
};

/// The phases that end the second and the third part. The application may write after the first of them.
const DEFINED: &str = "defined";
const OPENED: &str = "opened";

/// Returns the step that sets the database's limit at the very end. The application may take all its connections.
fn postpone_connection_limit(standby: &mut DatabaseRestore) -> Option<SchemaStep> {
    let limit = std::mem::replace(&mut standby.facts.connection_limit, -1);
    (limit >= 0).then(|| SchemaStep {
        mark: "entry/connection limit".to_owned(),
        name: "the connection limit".to_owned(),
        sql: format!(
            "ALTER DATABASE {} CONNECTION LIMIT {limit};",
            quote(&standby.name)
        ),
        ..SchemaStep::default()
    })
}

fn find_lsn(restore: &LoggedRestore) -> Option<Lsn> {
    match restore.as_of? {
        Position::Lsn(lsn) => Some(lsn),
        _ => None,
    }
}

/// Refuses to complete a promotion with the definitions and sequences of another state than its rows.
fn check_same_state(
    old: &StandbyPosition,
    restore: &LoggedRestore,
    next: &NextState,
) -> Result<(), Fault> {
    let begun = match (old.promoted_lsn, find_lsn(restore)) {
        (Some(begun), Some(asked)) if begun == asked => return Ok(()),
        (None, None) if old.time == next.time => return Ok(()),
        (Some(lsn), _) => lsn.to_string(),
        (None, _) => old.time.to_string(),
    };
    let message = "an earlier promotion of this standby has begun with another state";
    Err(Fault::precondition(message).hint(format!("complete it: promote as of {begun}")))
}

fn advise_rebuild(fault: Fault, position: &StandbyPosition, next: &NextState) -> Fault {
    if fault.cause.get::<NeedsRebuild>().is_none() {
        return fault;
    }
    let rebuild = if next.time < position.time {
        ""
    } else {
        " let `standby add` rebuild it first,"
    };
    fault.hint(format!(
        "promote it as of {},{rebuild} or restore the database",
        position.time
    ))
}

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
    let layouts = database.state.relations.iter().map(|it| &it.layout);
    for layout in layouts.filter(|it| it.handling == Handling::Whole(WholeReason::Unlogged)) {
        let what = format!(
            "unlogged table {} lost its rows when the server crashed",
            layout.display_name().escape_debug()
        );
        reporter.problem(&what, Some("restore that table"))?;
    }
    Ok(())
}

impl Restorer {
    /// Refuses a promotion before it has changed anything.
    pub(super) async fn check_promotable(&self, restore: &LoggedRestore) -> Result<(), Fault> {
        let name = find_name(restore)?;
        let shown = name.escape_debug();
        if !self
            .target
            .has_database(&self.target.maintenance().await?, name)
            .await?
        {
            let message = format!("the server has no standby {shown}");
            return Err(Fault::not_found(message)
                .hint("if the standby has another name than its source, give that with --new-db-name; or restore the database"));
        }
        let Some(position) = StandbyPosition::read(&self.enter_standby(name).await?).await? else {
            let message = format!("database {shown} is not a standby");
            return Err(Fault::precondition(message).hint("it may be promoted already"));
        };
        if position.is_delayed && restore.job_options.promotion == Some(Promotion::Unnamed) {
            let message = format!("standby {shown} is delayed, so its promotion needs a time");
            let hint = format!(
                "promote it as of {}, which it has now, as of a later time or point, or as of latest",
                position.time
            );
            return Err(Fault::invalid(message).hint(hint));
        }
        Ok(())
    }

    pub(crate) async fn promote(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        let promoted = self.try_promotion(restore, layer_reader).boxed().await;
        if promoted.as_ref().is_err_and(|it| !it.is_retryable())
            && let Ok(session) = self.enter_standby(find_name(restore)?).await
        {
            // The promotion's own error matters more.
            let _ = promoters::withdraw(&session, restore.job).await;
        }
        promoted
    }

    async fn try_promotion(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        let Some(next) = self.end_standby(restore, layer_reader).boxed().await? else {
            return Ok(RowSum::default());
        };
        if restore.as_of.is_none_or(|it| it.time().is_some()) {
            restore.notes.add(write_time_note(next.time));
        }
        let database = next.database();
        let maintenance = self.target.maintenance().await?;
        let target = TargetFacts::read(&maintenance).await?;
        let definitions = self
            .definitions(restore, database, &target, layer_reader)
            .await?;
        let mut late = definitions.plan_late();
        let reporter = RestoreReporter::of(restore, &database.name);
        let mut standby = self.address_standby(restore, database)?;
        late.event_triggers
            .splice(..0, postpone_connection_limit(&mut standby));
        let marks = standby.marks();
        let done = marks
            .with_prefix(&standby.session().await?, "phase/")
            .await?;
        if !done.contains(&format!("phase/{DEFINED}")) {
            // A reader's locks would hold up the definitions.
            readers::end_others(&standby.session().await?).await?;
            self.add_late(restore, database, &late, &target, layer_reader)
                .boxed()
                .await?;
        }
        if !done.contains(&format!("phase/{OPENED}")) {
            let session = standby.session().await?;
            let options = restore.options;
            access::allow_writes(&maintenance, &database.name).await?;
            standby
                .set_properties(
                    &maintenance,
                    &database.name,
                    options.grants,
                    options.owners,
                    &reporter,
                )
                .boxed()
                .await?;
            // The owner may have connected already. Its sessions would keep the standby's settings.
            readers::end_others(&session).await?;
            marks.flush(&session, OPENED).await?;
        }
        drop(maintenance);
        self.check_roles(restore, database, &definitions, &database.name)
            .boxed()
            .await?;
        report_missing_rows(&standby, database, &reporter)
            .boxed()
            .await?;
        let views = &database.newest()?.catalog.matviews;
        restore.notes.add(format!(
            "{OPEN_EARLY}database {} can be used. Still to do: filling materialised views ({}), validating checks and foreign keys ({}), creating event triggers",
            database.name.escape_debug(),
            views.len(),
            late.after.iter().filter(|it| it.validated.is_some()).count()
        ));

        let mut open = standby.published();
        // Orphans are the source's own, as in a restore.
        open.work_db.joins_live_tables = false;
        open.work_db
            .fill(&definitions.steps(), views, &reporter)
            .boxed()
            .await?;
        open.after(&late, self.index_limits(), &reporter)
            .boxed()
            .await?;
        open.finish(&late, &reporter).await?;
        self.target.wait_for_standbys(restore).boxed().await;
        restore.notes.add(format!(
            "{NEXT_STEP}protect the promoted database in a new collection, with `holdfast protect`"
        ));
        restore.steps.clear();
        Ok(RowSum::default())
    }

    /// Takes the last step unless that is done, and returns its state. Returns `None` after a whole promotion.
    async fn end_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<NextState>, Fault> {
        let guard = self.enter_standby(find_name(restore)?).await?;
        if StandbyPosition::read(&guard).await?.is_none() {
            return Ok(None);
        }
        promoters::claim(&guard, restore.job).await?;
        if let Err(fault) = readers::check_unlocked(&guard).await {
            restore.notes.add(format!("{}: end it", fault.message));
        }
        // The standby must not move past the state while that is selected.
        let old = StandbyPosition::seize(&guard).await?;
        let quiet = silence(restore);
        let next = self
            .select_next(&quiet, Some(old.known()), layer_reader)
            .await?;
        let database = next.database();
        old.check_origin(database)?;
        if old.is_promoted {
            check_same_state(&old, restore, &next)?;
            return Ok(Some(next));
        }
        CutoverRecord::check_reached(&guard, find_offered(restore, layer_reader), next.time)
            .await?;
        if next.time < old.time && restore.job_options.promotion != Some(Promotion::Named) {
            let message = format!(
                "the standby is as of {}, and this collection ends at {}",
                old.time, next.time
            );
            let hint = "give the collection that it follows, or name a time to go back to";
            return Err(Fault::new(ErrorCode::NotCovered, message).hint(hint));
        }

        let maintenance = self.target.maintenance().await?;
        let plan =
            Box::pin(self.plan(restore, &next.selection, &maintenance, layer_reader)).await?;
        plan.refuse()?;
        plan.note(restore)?;
        for problem in quiet
            .notes
            .take_all()
            .into_iter()
            .filter(|it| it.is_problem)
        {
            restore.notes.problem(problem.text, None)?;
        }
        Box::pin(self.make_globals(restore, &maintenance, plan.globals)).await?;
        drop(maintenance);

        let session = self.enter_for_step(restore, database).await?;
        let mut position = StandbyPosition::seize(&session).await?;
        if position != old {
            return Err(Fault::unavailable(
                "another process has changed the standby",
            ));
        }
        drop_leftovers(&self.target, &session).await?;
        let stepping = self.take_step(restore, &session, &next, &mut position, layer_reader);
        let snapshots = stepping
            .boxed()
            .await
            .map_err(|fault| advise_rebuild(fault, &old, &next))?;
        rebuild_reading_indexes(&session, restore, &database.newest()?.catalog.facts).await?;
        access::replace_reader(&session, position.reader.take().as_deref(), None).await?;
        access::release(&session).await?;
        Box::pin(self.add_scheduled_jobs(restore, &session, &next, layer_reader)).await?;
        position.is_promoted = true;
        position.promoted_lsn = find_lsn(restore);
        position.offered = find_offered(restore, layer_reader);
        readers::commit(&self.target, &session, &position, snapshots).await?;
        Ok(Some(next))
    }

    /// Adds all that the application needs. Its rights come last.
    async fn add_late(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        late: &Plan,
        target: &TargetFacts,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let mut standby = self.address_standby(restore, database)?;
        standby.work_db.validates = false;
        let limits = self.index_limits();
        let reporter = RestoreReporter::of(restore, &database.name);
        let session = standby.session().await?;
        large_objects::complete(restore, database, &target.roles, &session, layer_reader).await?;
        let mut values = sequence_values(database, layer_reader).await?;
        remove_provider_sequences(&mut values, database)?;
        CutoverRecord::update_sequences(&session, &mut values).await?;
        if standby.has_left_out(&session).await? {
            values = keep_existing(&session, values).await?;
        }
        for refused in sequences::restore(&session, &values).await? {
            reporter.problem(&refused, None)?;
        }
        standby.set_raw_comment(&session).await?;
        if restore.options.owners && !target.is_superuser {
            standby.give_to_owner(&session).await?;
        }
        standby.indexes(late, limits, &reporter).await?;
        standby.after(late, limits, &reporter).await?;
        standby.fill(late, &[], limits, &reporter).await?;
        standby.marks().flush(&session, DEFINED).await
    }
}
