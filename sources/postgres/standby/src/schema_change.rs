//! Gives a standby the definitions of another state, in the transaction of a step.
//!
//! 1. An empty database gets the new definitions, as in a restore: the *model*. Another gets the standby's: the *twin*.
//! 2. A [`guess`] says which objects are altered, and which are replaced.
//! 3. A [`rehearsal`] on the twin finds the statements for that.
//! 4. The dumps of twin and model are compared. If they differ, the next guess replaces more.
//!
//! The proof precedes the step, because `pg_dump` cannot see an open transaction. So a wrong guess costs time, and
//! never leaves a wrong definition. Nor does it leave a wrong row, because [`kept_rows`] does not rely on it.
//!
//! If no guess works, another job rebuilds the standby. Where none can, the step falls back on a [`replacement`].

mod catalog_facts;
mod dumped_schema;
mod guess;
mod kept_rows;
mod properties;
mod public_schema;
mod rehearsal;
mod replacement;
mod scratch_databases;
mod server_objects;
mod table_change;

use futures::FutureExt;
use holdfast_postgres_restore::Marks;
use holdfast_postgres_restore::destination::fallbacks::list_problems;
use holdfast_postgres_restore::plan::definitions::DatabaseSchema;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_server::session::{Session, hide_row_values, sql_state};
use holdfast_postgres_server::text_row::run;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Cause, Fault};
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

use self::catalog_facts::CatalogFacts;
use self::guess::Guess;
use self::kept_rows::OwnTables;
use self::rehearsal::{Rehearsal, RehearsalError, Script};
use self::scratch_databases::ScratchDatabases;
use self::server_objects::ServerObjects;
use self::table_change::TableChange;
use super::opening::set_problems_apart;
use super::position::StandbyPosition;
use super::readers::{self, OldSnapshots};
use super::rejected_rows::read_mixed_names;
use super::source_objects::{SourceObjects, SourceTable};
use super::step::Step;
use super::{NextState, access, address_standby, change, scheduled_jobs};
use crate::definitions::{check_passive, hash_early, list_objects};

pub(crate) use self::scratch_databases::drop_leftovers;

/// The number of guesses after which a standby is rebuilt instead.
const MAX_GUESSES: usize = 12;

/// The prefixes of the marks that describe definitions: the deferred checks, and what the server rejects.
const DEFINITION_MARKS: [&str; 3] = ["check/", "lookup/", "problem/"];

/// Marks the start of what a failed change in place must undo.
const SAVEPOINT: &str = "SAVEPOINT schema_change";

/// The cause of an error after which only a new standby can have the definitions.
pub(crate) struct NeedsRebuild;

fn demand_rebuild(fault: Fault) -> Fault {
    // One transaction may need more locks than the server has.
    if fault.is_retryable() && sql_state(&fault) != Some(SqlState::OUT_OF_MEMORY.code()) {
        return fault;
    }
    let message = format!(
        "the standby's definitions cannot be changed in place: {}",
        fault.message
    );
    Fault::precondition(message).caused_by(Cause::new(NeedsRebuild))
}

/// A change that has made the twin equal to the model.
struct RehearsedChange {
    /// The statements that add labels to enums.
    labels: String,
    script: Script,
    /// The catalog facts of the model, which the changed standby must have too.
    facts: CatalogFacts,
    marks: Vec<(String, String)>,
}

/// A step to a state with other early definitions.
pub(crate) struct SchemaChange<'a> {
    pub(crate) resources: &'a Resources,
    pub(crate) restore: &'a LoggedRestore,
    /// The session that holds the position's lock.
    pub(crate) session: &'a Session,
    pub(crate) next: &'a NextState,
    pub(crate) definitions: DatabaseSchema,
}

impl SchemaChange<'_> {
    /// Takes the step. After an error, `position` is the one that the standby has.
    pub(crate) async fn take(
        mut self,
        position: &mut StandbyPosition,
        layer_reader: &dyn LayerReader,
    ) -> Result<OldSnapshots, Fault> {
        check_passive(&self.definitions)?;
        self.definitions.keep_early();
        let catalog = &self.next.database().newest()?.catalog;
        let new = list_objects(&self.definitions, catalog);
        // A promotion cannot wait for another job, and no database can be swapped under the launcher of pg_cron.
        let name = &self.next.database().name;
        let may_rebuild =
            !self.is_promotion() && !scheduled_jobs::has_launcher(self.session, name).await?;
        change(self.session, SAVEPOINT).await?;
        let (mut moved, snapshots) = match self
            .change_in_place(&new, position, layer_reader)
            .boxed()
            .await
        {
            Err(fault) if fault.cause.get::<NeedsRebuild>().is_some() && !may_rebuild => {
                change(self.session, &format!("ROLLBACK TO {SAVEPOINT}")).await?;
                self.restore.notes.add(format!(
                    "{}; all its tables are loaded again, which takes as long as a restore",
                    fault.message
                ));
                let mut moved = position.clone();
                let snapshots = self.replace_all(&mut moved, layer_reader).boxed().await?;
                (moved, snapshots)
            }
            other => other?,
        };
        access::restrict_functions(self.session).await?;
        access::replace_reader(self.session, None, moved.reader.as_deref()).await?;
        new.store(self.session).await?;
        change(self.session, &format!("RELEASE {SAVEPOINT}")).await?;
        moved.early_definitions = hash_early(&self.definitions, catalog)?;
        *position = moved;
        Ok(snapshots)
    }

    fn is_promotion(&self) -> bool {
        self.restore.purpose.promotion().is_some()
    }

    /// Rehearses the change and makes it. Returns the position that the standby then has, except for its definitions.
    async fn change_in_place(
        &self,
        new: &SourceObjects,
        position: &mut StandbyPosition,
        layer_reader: &dyn LayerReader,
    ) -> Result<(StandbyPosition, OldSnapshots), Fault> {
        let old = SourceObjects::read(self.session).await?;
        let server = ServerObjects::read(self.session, [&old, new]).await?;
        self.restore
            .steps
            .begin("rehearsing a change of definitions", 0, 0);
        let mut scratch = ScratchDatabases::open(self, &server)
            .await
            .map_err(demand_rebuild)?;
        let rehearsed = self
            .rehearse(&mut scratch, [&old, new], position)
            .boxed()
            .await;
        scratch.drop_all().await?;
        // A process that takes the position ends this session and drops the scratch databases. The empty
        // statement reports the lost session first, so that such a failed rehearsal causes no rebuild.
        change(self.session, ";").await?;
        let rehearsed = rehearsed.map_err(demand_rebuild)?;
        self.commit_labels(&rehearsed.labels, position).await?;

        let mut moved = position.clone();
        let before = OwnTables::read(self.session).await?;
        access::release_functions(self.session).await?;
        self.run_script(&rehearsed.script.before_rows).await?;
        let after = OwnTables::read(self.session).await?;
        let kept = kept_rows::KeptRows {
            objects: &old,
            before,
            after,
        };
        moved.tables = kept.find(&position.tables, &self.next.database().state)?;
        // A partition that was dropped or detached may have had the rows of others.
        let mixed = read_mixed_names(self.session).await?;
        let is_mixed =
            |table: &SourceTable| mixed.contains(&(table.schema.clone(), table.name.clone()));
        moved
            .tables
            .retain(|oid, _| !old.tables.get(oid).is_some_and(is_mixed));
        let snapshots = Step::new(
            self.resources,
            self.restore,
            self.session,
            self.next,
            layer_reader,
        )
        .take(&mut moved)
        .boxed()
        .await?;
        self.run_script(&rehearsed.script.after_rows).await?;
        public_schema::reset_comment(self.session, &self.next.database().newest()?.catalog.facts)
            .await?;
        let facts = CatalogFacts::read(self.session, &server).await?;
        facts
            .check_equal(&rehearsed.facts)
            .map_err(demand_rebuild)?;
        self.replace_marks(&rehearsed.marks).await?;
        Ok((moved, kept.judge_snapshots(new).max(snapshots)))
    }

    async fn rehearse(
        &self,
        scratch: &mut ScratchDatabases<'_>,
        objects: [&SourceObjects; 2],
        position: &StandbyPosition,
    ) -> Result<RehearsedChange, Fault> {
        let model = scratch.build_model().boxed().await?;
        let old = scratch
            .dump(&address_standby(
                &self.resources.server,
                self.restore,
                self.next.database(),
            )?)
            .await?;
        let new = scratch.dump(&model).await?;
        let tables = TableChange::list(objects, position, &self.next.database().state)?;
        let mut guess = Guess::make_first([&old, &new], objects, &tables);
        let in_model = model.session().await?;
        let labels = rehearsal::write_labels(&guess, self.session, &in_model).await?;
        let mut unchanged_twin = None;
        let mut guesses = 1;
        let script = loop {
            let twin = match unchanged_twin.take() {
                Some(twin) => twin,
                None => scratch.build_twin(&old, &labels).boxed().await?,
            };
            let in_twin = twin.session().await?;
            let (culprits, fault) = match Rehearsal::new(&guess, &in_twin, &in_model)
                .perform()
                .boxed()
                .await
            {
                Ok(script) => {
                    let titles = scratch.dump(&twin).await?.list_differences(&new);
                    let Some(first) = titles.first() else {
                        break script;
                    };
                    let message = format!(
                        "{} would differ from that of a restore",
                        first.escape_debug()
                    );
                    (guess.find_titles(&titles), Fault::precondition(message))
                }
                Err(RehearsalError::Stuck { culprit, fault }) => {
                    change(&in_twin, "ROLLBACK").await?;
                    unchanged_twin = Some(twin);
                    (BTreeSet::from([culprit]), fault)
                }
                Err(RehearsalError::Failed(fault)) => return Err(fault),
            };
            tracing::debug!(%fault, "a guess of a schema change was wrong");
            guesses += 1;
            if guesses > MAX_GUESSES {
                return Err(fault);
            }
            let is_wider = guess.widen(&culprits);
            if !is_wider {
                return Err(fault);
            }
        };
        let mut marks = Vec::new();
        for prefix in DEFINITION_MARKS {
            marks.extend(model.marks().notes(&in_model, prefix).await?);
        }
        Ok(RehearsedChange {
            labels,
            script,
            facts: CatalogFacts::read(&in_model, scratch.server_objects).await?,
            marks,
        })
    }

    /// Commits new enum labels ahead of the step, because a transaction cannot use a label that it has added.
    /// If the step then fails, the standby's definitions match no state. Their hash is therefore cleared, which
    /// makes the next step change them in any case.
    async fn commit_labels(&self, sql: &str, position: &mut StandbyPosition) -> Result<(), Fault> {
        if sql.is_empty() {
            return Ok(());
        }
        change(self.session, sql).await.map_err(demand_rebuild)?;
        position.early_definitions.clear();
        position.checked_schema.clear();
        position.commit(self.session).await?;
        position.begin_change(self.session).await?;
        change(self.session, SAVEPOINT).await
    }

    async fn run_script(&self, statements: &[rehearsal::Statement]) -> Result<(), Fault> {
        let steps = &self.restore.steps;
        let running = async {
            // A table with pending checks cannot be altered.
            change(self.session, "SET CONSTRAINTS ALL IMMEDIATE").await?;
            steps.begin("changing definitions", statements.len() as u64, 0);
            for statement in statements {
                steps.started(&statement.name);
                run(self.session, &statement.name, &statement.sql)
                    .await
                    .map_err(hide_row_values)?;
                steps.ended(&statement.name, 0);
            }
            steps.clear();
            Ok(())
        };
        readers::overrule(
            &self.resources.server,
            self.session,
            self.is_promotion(),
            running,
        )
        .await
        .map_err(demand_rebuild)
    }

    /// Replaces the marks that describe definitions with the model's marks. An index over duplicate keys keeps
    /// its mark, because the model has no rows and cannot show that problem.
    async fn replace_marks(&self, new: &[(String, String)]) -> Result<(), Fault> {
        let marks = Marks::of_standby();
        let mut sql = format!(
            "DELETE FROM {} WHERE mark ~ '^({})' AND mark !~ '^problem/as it was/';",
            marks.table(),
            DEFINITION_MARKS.join("|")
        );
        sql.extend(
            new.iter()
                .map(|(mark, note)| marks.statement(mark, Some(note))),
        );
        let known = list_problems(&marks, self.session).await?;
        change(self.session, &sql).await?;
        self.report_problems(&known).await?;
        set_problems_apart(self.session).await
    }

    /// Reports the recorded problems that are new. A promotion reports all at its end instead.
    async fn report_problems(&self, known: &[String]) -> Result<(), Fault> {
        for problem in list_problems(&Marks::of_standby(), self.session).await? {
            if !known.contains(&problem) && !self.is_promotion() {
                self.restore.notes.problem(problem, None)?;
            }
        }
        Ok(())
    }
}
