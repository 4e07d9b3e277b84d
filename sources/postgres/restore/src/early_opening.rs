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
use holdfast_types::{Fault, NoteKind, OPEN_EARLY};

use crate::begin::{create_definitions, cut_all};
use crate::database_destination::find_destination;
use crate::destination::fallbacks::StepFallback;
use crate::finish::database::DatabaseFinisher;
use crate::load::{NoProgress, SpanLoader};
use crate::plan::definitions::{DatabaseSchema, read_definitions};
use crate::resources::Resources;
use crate::select::{SelectedDatabase, SelectionStage, broken};
use crate::{
    DatabaseDestination, DatabaseRestore, Marks, PlanLevel, RestoreName, RestoreProgress,
    RestoreReporter, RestoreServer, TargetFacts, run_on_sessions,
};

const MISMATCH: &str = "its stages do not match";

/// The mark of step 4 that no tables follow.
const WHOLE: &str = "whole";

async fn is_whole(marks: &Marks, session: &Session) -> Result<bool, Fault> {
    Ok(!marks.with_prefix(session, WHOLE).await?.is_empty())
}

/// Tells the user that a database is open, and what it still lacks.
pub(crate) fn note_opening(restore: &LoggedRestore, rest: &SelectedDatabase) {
    restore.notes.with_kind(NoteKind::OpenEarly).add(format!(
        "{OPEN_EARLY}database {} can be used. Until the job has succeeded, it lacks these tables and the views on them: {}",
        rest.name.escape_debug(),
        rest.list_tables()
    ));
}

fn last_marks(restore: &LoggedRestore, first: &SelectedDatabase) -> Marks {
    Marks::of(&RestoreName::of_last_objects(restore.job, first.number))
}

/// Whether an earlier attempt has published the first stage of a database.
pub(crate) async fn is_open(
    server: &RestoreServer,
    restore: &LoggedRestore,
    first: &SelectedDatabase,
    maintenance: &Session,
) -> Result<bool, Fault> {
    if !server.has_database(maintenance, &first.name).await? {
        return Ok(false);
    }
    match server.local_session(&first.name).await {
        Ok(session) => last_marks(restore, first).exist(&session).await,
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) => Ok(false),
    }
}

/// Whether an open database was given its late tables beforehand.
pub(crate) async fn has_opened_whole(
    server: &RestoreServer,
    restore: &LoggedRestore,
    rest: &SelectedDatabase,
    all: &[SelectedDatabase],
) -> Result<bool, Fault> {
    let Some(first) = rest.find_first(all) else {
        return Ok(false);
    };
    let session = server.local_session(&first.name).await?;
    let marks = last_marks(restore, first);
    Ok(marks.exist(&session).await? && is_whole(&marks, &session).await?)
}

/// Opens the databases of one restore before their late tables are loaded.
#[derive(Clone, Copy)]
pub(crate) struct EarlyOpening<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    layer_reader: &'a dyn LayerReader,
}

impl<'a> EarlyOpening<'a> {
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

    /// Takes a database through steps 1 and 2. `all` has the selection of its rest.
    pub(crate) async fn open(
        self,
        first: &SelectedDatabase,
        all: &[SelectedDatabase],
        definitions: DatabaseSchema,
        new: &DatabaseRestore,
    ) -> Result<(), Fault> {
        let server = &self.resources.server;
        let rest = first.find_rest(all).ok_or_else(|| broken(MISMATCH))?;
        let maintenance = server.maintenance().await?;
        let marks = last_marks(self.restore, first);
        let target = TargetFacts::read(&maintenance).await?;
        let whole = first.join(rest, &definitions.archive);
        let DatabaseDestination::New(fallback) =
            find_destination(server, self.restore, &whole, self.layer_reader).await?
        else {
            return Err(broken(MISMATCH));
        };
        let was_refused = server.has_database(&maintenance, fallback.hidden()).await?;
        drop(maintenance);
        let options = &self.restore.options;
        let reporter = RestoreReporter::of(self.restore, &first.name);
        let tablespaces = definitions.options.tablespaces.clone();
        if !was_refused {
            self.build(first, definitions, &target, new, &marks)
                .boxed()
                .await?;
            let prepared = self.prepare_rest(rest, &target, new.hidden());
            match prepared.boxed().await {
                Ok(()) => {
                    new.publish(options.rights.grants, options.rights.owners, &reporter).await?;
                    note_opening(self.restore, rest);
                    return Ok(());
                }
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => self.restore.notes.add(format!(
                    "database {} opens only when it is whole, because its late tables cannot be created apart: {}",
                    first.name.escape_debug(),
                    fault.message
                )),
            }
        }
        let mut definitions =
            read_definitions(server, self.restore, &whole, &target, self.layer_reader).await?;
        definitions.options.tablespaces = tablespaces;
        self.build(&whole, definitions, &target, &fallback, &marks)
            .boxed()
            .await?;
        run(
            &fallback.session().await?,
            "cannot mark the database as whole",
            &marks.once(WHOLE),
        )
        .await?;
        let maintenance = server.maintenance().await?;
        for name in [
            new.hidden(),
            &RestoreName::new(self.restore.job, rest.number).scratch(),
        ] {
            if server.has_database(&maintenance, name).await? {
                server.drop_hidden(&maintenance, name).await?;
            }
        }
        drop(maintenance);
        fallback
            .publish(options.rights.grants, options.rights.owners, &reporter)
            .await
    }

    /// Takes step 1, unless an earlier attempt has.
    async fn build(
        self,
        first: &SelectedDatabase,
        mut definitions: DatabaseSchema,
        target: &TargetFacts,
        new: &DatabaseRestore,
        marks: &Marks,
    ) -> Result<(), Fault> {
        let SelectionStage::First(late) = &first.stage else {
            return Err(broken(MISMATCH));
        };
        definitions
            .subset
            .entries
            .retain(|entry| !late.all.contains(&entry.id));
        let maintenance = self.resources.server.maintenance().await?;
        if self
            .resources
            .server
            .has_database(&maintenance, new.hidden())
            .await?
        {
            let session = new.session().await?;
            if marks.exist(&session).await? && !new.marks().exist(&session).await? {
                return Ok(());
            }
        }
        new.create(Some(maintenance), self.restore.options.rights.owners)
            .await?;
        marks.create(&new.session().await?).await?;
        self.load_first(first, &definitions, new).boxed().await?;
        DatabaseFinisher::new(self.resources, self.restore, first, self.layer_reader)
            .finish_new(&definitions, &definitions.steps(), target, None, new)
            .boxed()
            .await?;
        Ok(())
    }

    /// Creates the first tables, and loads their spans here.
    async fn load_first(
        self,
        first: &SelectedDatabase,
        definitions: &DatabaseSchema,
        new: &DatabaseRestore,
    ) -> Result<(), Fault> {
        let skipped = create_definitions(
            self.resources,
            self.restore,
            first,
            definitions,
            new,
            self.layer_reader,
        )
        .boxed()
        .await?;
        let mut spans = Vec::new();
        for planned in cut_all(first, &skipped, self.restore.part_size, self.layer_reader).await? {
            spans.extend(
                planned
                    .spans
                    .into_iter()
                    .map(|span| (planned.relation.clone(), span)),
            );
        }
        let reporter = &RestoreReporter::of(self.restore, &first.name);
        reporter.phase(
            "first tables",
            spans.len(),
            spans.iter().map(|(_, (_, weight))| weight.0).sum(),
        );
        run_on_sessions(self.resources.limits.sessions, spans, |spans| async move {
            for (relation, (range, weight)) in spans {
                let name = relation.name.to_string();
                reporter.started(&name);
                SpanLoader::new(self.resources, self.restore, first, self.layer_reader)
                    .load_span(&relation, range, &mut NoProgress)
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
        self,
        rest: &SelectedDatabase,
        target: &TargetFacts,
        hidden: &str,
    ) -> Result<(), Fault> {
        let DatabaseDestination::Existing(mut tables) = find_destination(
            &self.resources.server,
            self.restore,
            rest,
            self.layer_reader,
        )
        .await?
        else {
            return Err(broken(MISMATCH));
        };
        hidden.clone_into(&mut tables.work_db.database);
        let definitions = read_definitions(
            &self.resources.server,
            self.restore,
            rest,
            target,
            self.layer_reader,
        )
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
        let tool = self.resources.find_dump_tool(target.major).await?;
        let reporter = RestoreReporter::of(self.restore, &rest.name);
        tables.prepare(&plan, &tool, &reporter).await
    }

    /// Takes step 4, if this is the first stage of a database and the step is not done.
    pub(crate) async fn add_last_objects(
        self,
        first: &SelectedDatabase,
        target: &TargetFacts,
    ) -> Result<(), Fault> {
        let SelectionStage::First(late) = &first.stage else {
            return Ok(());
        };
        let catalog = &first.newest()?.catalog;
        let name = RestoreName::of_last_objects(self.restore.job, first.number);
        let open = DatabaseRestore::new(
            self.resources.server.clone(),
            &name,
            catalog.facts.clone(),
            &first.name,
        )
        .published();
        let session = open.work_db.open().await?;
        if !open.marks().exist(&session).await? {
            return Ok(());
        }
        let mut definitions = read_definitions(
            &self.resources.server,
            self.restore,
            first,
            target,
            self.layer_reader,
        )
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
        let limits = self.resources.limits.for_indexes();
        let reporter = RestoreReporter::of(self.restore, &first.name);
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
