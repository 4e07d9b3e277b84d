//! Opens a database with its important tables, before the spans load the others.
//!
//! 1. Within the plan's task, all but the late objects become a whole hidden database.
//! 2. The late tables are created in hidden schemas there, and the database is published.
//! 3. Spans load those tables, and the end of the job publishes them like any restored tables.
//! 4. The last objects follow, such as the views on them.
//!
//! If the server refuses step 2, step 1 is repeated with all tables in another hidden database.
//!
//! # Crash consistency
//! The marks of step 4 are created right after those of step 1, and outlive them. If only they
//! exist, step 1 is done. They also tell the published database from another of its name, and
//! discarding the restore never drops that database.

use futures::FutureExt;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, OPEN_EARLY};

use crate::begin::cut_all;
use crate::destination::fallbacks::StepFallback;
use crate::load::NoProgress;
use crate::plan::definitions::DatabaseSchema;
use crate::select::{SelectedDatabase, SelectionStage, broken};
use crate::{
    DatabaseDestination, DatabaseRestore, Marks, PlanLevel, RestoreName, RestoreProgress,
    RestoreReporter, Restorer, TargetFacts, run_on_sessions,
};

const MISMATCH: &str = "its stages do not match";

/// The mark of step 4 that no tables follow.
const WHOLE: &str = "whole";

async fn is_whole(marks: &Marks, session: &Session) -> Result<bool, Fault> {
    Ok(!marks.with_prefix(session, WHOLE).await?.is_empty())
}

/// Tells the user that a database is open, and what it still lacks.
pub(crate) fn note_opening(restore: &LoggedRestore, rest: &SelectedDatabase) {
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
    pub(crate) async fn is_open(
        &self,
        restore: &LoggedRestore,
        first: &SelectedDatabase,
        maintenance: &Session,
    ) -> Result<bool, Fault> {
        if !self.target.has_database(maintenance, &first.name).await? {
            return Ok(false);
        }
        match self.target.local_session(&first.name).await {
            Ok(session) => last_marks(restore, first).exist(&session).await,
            Err(fault) if fault.is_retryable() => Err(fault),
            Err(_) => Ok(false),
        }
    }

    /// Whether an open database was given its late tables beforehand.
    pub(crate) async fn has_opened_whole(
        &self,
        restore: &LoggedRestore,
        rest: &SelectedDatabase,
        all: &[SelectedDatabase],
    ) -> Result<bool, Fault> {
        let Some(first) = rest.find_first(all) else {
            return Ok(false);
        };
        let session = self.target.local_session(&first.name).await?;
        let marks = last_marks(restore, first);
        Ok(marks.exist(&session).await? && is_whole(&marks, &session).await?)
    }

    /// Takes a database through steps 1 and 2. `all` has the selection of its rest.
    pub(crate) async fn open_early(
        &self,
        restore: &LoggedRestore,
        (first, all): (&SelectedDatabase, &[SelectedDatabase]),
        definitions: DatabaseSchema,
        new: &DatabaseRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let rest = first.find_rest(all).ok_or_else(|| broken(MISMATCH))?;
        let maintenance = self.target.maintenance().await?;
        let marks = last_marks(restore, first);
        let target = TargetFacts::read(&maintenance).await?;
        let whole = first.join(rest, &definitions.archive);
        let DatabaseDestination::New(fallback) =
            self.destination(restore, &whole, layer_reader).await?
        else {
            return Err(broken(MISMATCH));
        };
        let was_refused = self
            .target
            .has_database(&maintenance, fallback.hidden())
            .await?;
        drop(maintenance);
        let options = restore.options;
        let reporter = RestoreReporter::of(restore, &first.name);
        let tablespaces = definitions.options.tablespaces.clone();
        if !was_refused {
            self.build(
                restore,
                first,
                definitions,
                (&target, new, &marks),
                layer_reader,
            )
            .boxed()
            .await?;
            let prepared = self.prepare_rest(restore, rest, (&target, new.hidden()), layer_reader);
            match prepared.boxed().await {
                Ok(()) => {
                    new.publish(options.grants, options.owners, &reporter).await?;
                    note_opening(restore, rest);
                    return Ok(());
                }
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => restore.notes.add(format!(
                    "database {} opens only when it is whole, because its late tables cannot be created apart: {}",
                    first.name.escape_debug(),
                    fault.message
                )),
            }
        }
        let mut definitions = self
            .definitions(restore, &whole, &target, layer_reader)
            .await?;
        definitions.options.tablespaces = tablespaces;
        self.build(
            restore,
            &whole,
            definitions,
            (&target, &fallback, &marks),
            layer_reader,
        )
        .boxed()
        .await?;
        run(
            &fallback.session().await?,
            "cannot mark the database as whole",
            &marks.once(WHOLE),
        )
        .await?;
        let maintenance = self.target.maintenance().await?;
        for name in [
            new.hidden(),
            &RestoreName::new(restore.job, rest.number).scratch(),
        ] {
            if self.target.has_database(&maintenance, name).await? {
                self.target.drop_hidden(&maintenance, name).await?;
            }
        }
        drop(maintenance);
        fallback
            .publish(options.grants, options.owners, &reporter)
            .await
    }

    /// Takes step 1, unless an earlier attempt has.
    async fn build(
        &self,
        restore: &LoggedRestore,
        first: &SelectedDatabase,
        mut definitions: DatabaseSchema,
        (target, new, marks): (&TargetFacts, &DatabaseRestore, &Marks),
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let SelectionStage::First(late) = &first.stage else {
            return Err(broken(MISMATCH));
        };
        definitions
            .subset
            .entries
            .retain(|entry| !late.all.contains(&entry.id));
        let maintenance = self.target.maintenance().await?;
        if self.target.has_database(&maintenance, new.hidden()).await? {
            let session = new.session().await?;
            if marks.exist(&session).await? && !new.marks().exist(&session).await? {
                return Ok(());
            }
        }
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
            (target, None),
            new,
            layer_reader,
        )
        .boxed()
        .await?;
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
                self.load_span(
                    restore,
                    first,
                    (&relation, range),
                    layer_reader,
                    &mut NoProgress,
                )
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
        let DatabaseDestination::Existing(mut tables) =
            self.destination(restore, rest, layer_reader).await?
        else {
            return Err(broken(MISMATCH));
        };
        hidden.clone_into(&mut tables.work_db.database);
        let definitions = self
            .definitions(restore, rest, target, layer_reader)
            .await?;
        let tables = tables.with_lookups(definitions.options.lookups.clone());

        let plan = tables.plan(&definitions.subset, target).await?;
        let mut findings = plan.findings.iter();
        if let Some(finding) =
            findings.find(|finding| matches!(finding.level, PlanLevel::Blocks | PlanLevel::Missing))
        {
            return Err(Fault::precondition(format!(
                "{}: {}",
                finding.object, finding.what
            )));
        }
        let tool = self.tool(target.major).await?;
        let reporter = RestoreReporter::of(restore, &rest.name);
        tables.prepare(&plan, &tool, &reporter).await
    }

    /// Takes step 4, if this is the first stage of a database and the step is not done.
    pub(crate) async fn add_last_objects(
        &self,
        restore: &LoggedRestore,
        first: &SelectedDatabase,
        target: &TargetFacts,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let SelectionStage::First(late) = &first.stage else {
            return Ok(());
        };
        let catalog = &first.newest()?.catalog;
        let name = RestoreName::of_last_objects(restore.job, first.number);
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
        let last = if is_whole(open.marks(), &session).await? {
            &definitions.archive.find_late(|_| false).last
        } else {
            &late.last
        };
        definitions
            .subset
            .entries
            .retain(|entry| last.contains(&entry.id));
        let steps = definitions.steps();
        let mut views = catalog.matviews.clone();
        definitions.keep_created(&mut views);
        let limits = self.index_limits();
        let reporter = RestoreReporter::of(restore, &first.name);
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
