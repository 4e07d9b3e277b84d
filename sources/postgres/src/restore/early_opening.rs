//! Opens a database with its important tables, before the spans load the others.
//!
//! 1. Within the plan's task, all but the late objects become a whole hidden database.
//! 2. The late tables are created in hidden schemas there, and the database is published.
//! 3. Spans load those tables, and the end of the job publishes them like any restored tables.
//! 4. The last objects follow, such as the views on them.
//!
//! # Crash consistency
//! The marks of step 4 are created right after those of step 1, and outlive them. If only they
//! exist, step 1 is done. They also tell the published database from another of its name, and
//! discarding the restore never drops that database.

use futures::FutureExt;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, OPEN_EARLY};

use super::begin::cut_all;
use super::destination::fallbacks::StepFallback;
use super::load::NoProgress;
use super::plan::definitions::DatabaseSchema;
use super::select::{SelectedDatabase, Stage, broken};
use super::{
    DatabaseRestore, Destination, Level, Marks, RestoreName, RestoreProgress, RestoreReporter,
    Restorer, TargetFacts, run_on_sessions,
};
use crate::server::session::Session;

const WAY_OUT: &str = "name more first tables, or restore without first_tables";

/// Tells the user that a database is open, and what it still lacks.
pub(super) fn note_opening(restore: &LoggedRestore, rest: &SelectedDatabase) {
    restore.notes.add(format!(
        "{OPEN_EARLY}database {} can be used. Until the job has succeeded, it lacks these tables and the views on them: {}",
        rest.name.escape_debug(),
        rest.list_tables()
    ));
}

fn last_marks(restore: &LoggedRestore, first: &SelectedDatabase) -> Marks {
    Marks::of(&RestoreName::of_last_objects(restore.job, first.number))
}

impl Restorer {
    /// Whether an earlier attempt has published the first stage of a database.
    pub(super) async fn is_open(
        &self,
        restore: &LoggedRestore,
        first: &SelectedDatabase,
        maintenance: &Session,
    ) -> Result<bool, Fault> {
        if !self.target.has_database(maintenance, &first.name).await? {
            return Ok(false);
        }
        match self.target.session(&first.name).await {
            Ok(session) => last_marks(restore, first).exist(&session).await,
            Err(fault) if fault.is_retryable() => Err(fault),
            Err(_) => Ok(false),
        }
    }

    /// Takes a database through steps 1 and 2. `all` has the selection of its rest.
    pub(super) async fn open_early(
        &self,
        restore: &LoggedRestore,
        (first, all): (&SelectedDatabase, &[SelectedDatabase]),
        mut definitions: DatabaseSchema,
        new: &DatabaseRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let (Stage::First(late), Some(rest)) = (&first.stage, first.find_rest(all)) else {
            return Err(broken("its stages do not match"));
        };
        definitions
            .subset
            .entries
            .retain(|entry| !late.all.contains(&entry.id));
        let (maintenance, marks) = (self.target.maintenance().await?, last_marks(restore, first));
        let target = TargetFacts::read(&maintenance).await?;
        let mut is_built = false;
        if self.target.has_database(&maintenance, new.hidden()).await? {
            let session = new.session().await?;
            is_built = marks.exist(&session).await? && !new.marks().exist(&session).await?;
        }
        if !is_built {
            new.create(Some(maintenance), restore.options.owners)
                .await?;
            marks.create(&new.session().await?).await?;
            self.load_first(restore, first, &definitions, new, layer_reader)
                .boxed()
                .await?;
            self.finish_new(
                restore,
                first,
                &definitions,
                (&target, None),
                new,
                layer_reader,
            )
            .boxed()
            .await?;
        }
        self.prepare_rest(restore, rest, (&target, new.hidden()), layer_reader)
            .boxed()
            .await?;
        let reporter = RestoreReporter::of(restore, &first.name);
        new.publish(restore.options.grants, restore.options.owners, &reporter)
            .await?;
        note_opening(restore, rest);
        Ok(())
    }

    /// Creates the first tables, and loads their spans here.
    async fn load_first(
        &self,
        restore: &LoggedRestore,
        first: &SelectedDatabase,
        definitions: &DatabaseSchema,
        new: &DatabaseRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let skipped = self
            .define(restore, first, definitions, new, layer_reader)
            .boxed()
            .await?;
        let mut spans = Vec::new();
        for planned in cut_all(first, &skipped, restore.part_size, layer_reader).await? {
            spans.extend(
                planned
                    .spans
                    .into_iter()
                    .map(|span| (planned.relation.clone(), span)),
            );
        }
        let reporter = &RestoreReporter::of(restore, &first.name);
        reporter.phase(
            "first tables",
            spans.len(),
            spans.iter().map(|(_, (_, weight))| weight.0).sum(),
        );
        run_on_sessions(self.sessions, spans, |spans| async move {
            for (relation, (range, weight)) in spans {
                let name = relation.name.to_string();
                reporter.started(&name);
                self.load(restore, &relation, range, layer_reader, &mut NoProgress)
                    .boxed()
                    .await?;
                reporter.ended(&name, weight.0);
            }
            Ok(())
        })
        .await
    }

    /// Creates the late tables in the hidden database, so that it only opens if they can follow.
    async fn prepare_rest(
        &self,
        restore: &LoggedRestore,
        rest: &SelectedDatabase,
        (target, hidden): (&TargetFacts, &str),
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let Destination::Existing(mut tables) = self.destination(restore, rest).await? else {
            return Err(broken("its stages do not match"));
        };
        hidden.clone_into(&mut tables.work_db.database);
        let definitions = self
            .definitions(restore, rest, target, layer_reader)
            .await?;
        let tables = tables.with_lookups(definitions.options.lookups.clone());
        let context = format!(
            "cannot open database {} before its other tables",
            rest.name.escape_debug()
        );
        let plan = tables.plan(&definitions.subset, target).await?;
        let mut findings = plan.findings.iter();
        if let Some(it) = findings.find(|it| matches!(it.level, Level::Blocks | Level::Missing)) {
            return Err(
                Fault::precondition(format!("{context}: {}: {}", it.object, it.what)).hint(WAY_OUT),
            );
        }
        let (tool, reporter) = (
            self.tool(target.major).await?,
            RestoreReporter::of(restore, &rest.name),
        );
        match tables.prepare(&plan, &tool, &reporter).await {
            Err(fault) if !fault.is_retryable() => Err(fault.context(context).hint(WAY_OUT)),
            other => other,
        }
    }

    /// Takes step 4, if this is the first stage of a database and the step is not done.
    pub(super) async fn add_last_objects(
        &self,
        restore: &LoggedRestore,
        first: &SelectedDatabase,
        target: &TargetFacts,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let Stage::First(late) = &first.stage else {
            return Ok(());
        };
        let (catalog, name) = (
            &first.newest()?.catalog,
            RestoreName::of_last_objects(restore.job, first.number),
        );
        let open = DatabaseRestore::new(
            self.target.clone(),
            &name,
            catalog.facts.clone(),
            &first.name,
        )
        .published();
        let session = open.work_db.open().await?;
        if !open.marks().exist(&session).await? {
            return Ok(());
        }
        let mut definitions = self
            .definitions(restore, first, target, layer_reader)
            .await?;
        definitions
            .subset
            .entries
            .retain(|entry| late.last.contains(&entry.id));
        let (steps, mut views) = (definitions.steps(), catalog.matviews.clone());
        definitions.keep_created(&mut views);
        let (limits, reporter) = (
            self.index_limits(),
            RestoreReporter::of(restore, &first.name),
        );
        open.work_db
            .in_order(
                &session,
                "definitions",
                &steps.before,
                StepFallback::Missing,
                &reporter,
            )
            .await?;
        open.indexes(&steps, limits, &reporter).boxed().await?;
        open.after(&steps, limits, &reporter).boxed().await?;
        open.fill(&steps, &views, limits, &reporter).boxed().await?;
        open.finish(&steps, &reporter).await
    }
}
