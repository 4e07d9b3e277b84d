//! Gives a standby the definitions of another state, in the transaction of a step.
//!
//! 1. An empty database gets the new definitions, as in a restore: the *model*. Another gets the standby's: the *twin*.
//! 2. A [`guess`] says which objects are altered, and which are replaced.
//! 3. A [`rehearsal`] on the twin finds the statements for that.
//! 4. The dumps of twin and model are compared. If they differ, the next guess replaces more.
//!
//! The proof precedes the step, because `pg_dump` cannot see an open transaction. So a wrong guess costs time, and
//! never leaves a wrong definition. Nor does it leave a wrong row, because [`kept_rows`] does not rely on it.

mod dumped_schema;
mod guess;
mod kept_rows;
mod properties;
mod rehearsal;
mod scratch_databases;
mod table_change;

use futures::FutureExt;
use holdfast_postgres_server::session::{Session, hide_row_values, sql_state};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Cause, Fault};
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

use self::guess::Guess;
use self::kept_rows::OwnTables;
use self::properties::Property;
use self::rehearsal::{Rehearsal, RehearsalError, Script};
use self::scratch_databases::ScratchDatabases;
use self::table_change::TableChange;
use super::opening::set_problems_apart;
use super::position::StandbyPosition;
use super::readers::{self, OldSnapshots};
use super::rejected_rows::read_mixed_names;
use super::source_objects::{SourceObjects, SourceTable};
use super::step::Step;
use super::{NextState, access, change};
use crate::destination::fallbacks::list_problems;
use crate::plan::definitions::DatabaseSchema;
use crate::{Marks, Restorer};

pub(super) use self::scratch_databases::drop_leftovers;

/// The number of guesses after which a standby is rebuilt instead.
const MAX_GUESSES: usize = 12;

/// The prefixes of the marks that describe definitions: the deferred checks, and what the server rejects.
const DEFINITION_MARKS: [&str; 3] = ["check/", "lookup/", "problem/"];

/// Hashes what dumps do not show: the operators that expressions mean, the keys of extensions, and `public`. Nor
/// does a twin have the order of columns in a table that inherited some until now.
const HIDDEN_FACTS: &str = r#"SET LOCAL search_path = '';
SELECT sha256(convert_to(string_agg(fact, ' ' ORDER BY fact COLLATE "C"), getdatabaseencoding())) FROM (
    SELECT pg_describe_object(classid, objid, objsubid) || pg_describe_object(refclassid, refobjid, 0)
    FROM pg_depend WHERE objid >= 16384 AND deptype = 'n' AND refclassid IN ('pg_operator'::regclass, 'pg_proc'::regclass)
    UNION SELECT pg_describe_object(tableoid, oid, 0) FROM pg_constraint WHERE contype = 'f'
    UNION SELECT concat(nspname, obj_description(oid, 'pg_namespace')) FROM pg_namespace WHERE oid = 2200
    UNION SELECT concat(c.oid::regclass, array_agg(attname ORDER BY attnum)) FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
    WHERE relkind = 'r' AND c.oid >= 16384 AND relnamespace::regnamespace::text !~ '^(pg_|holdfast_)' AND NOT attisdropped
    GROUP BY c.oid HAVING max(attinhcount) = 0
) AS facts (fact)"#;

/// The cause of an error after which only a new standby can have the definitions.
pub(super) struct NeedsRebuild;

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

/// What a transaction can find out about the definitions that it has changed.
#[derive(PartialEq, Eq)]
struct CatalogFacts {
    hidden: String,
    properties: BTreeSet<String>,
}

impl CatalogFacts {
    async fn read(session: &Session) -> Result<Self, Fault> {
        let rows = query_rows(session, "cannot read definitions", HIDDEN_FACTS).await?;
        Ok(Self {
            hidden: rows.iter().map(|row| row.text(0)).collect(),
            properties: Property::list(session).await?.into_keys().collect(),
        })
    }
}

/// A change that has made the twin equal to the model.
struct RehearsedChange {
    /// The statements that add labels to enums.
    labels: String,
    script: Script,
    /// Those of the model.
    facts: CatalogFacts,
    marks: Vec<(String, String)>,
}

/// A step to a state with other early definitions.
pub(super) struct SchemaChange<'a> {
    pub(super) restorer: &'a Restorer,
    pub(super) restore: &'a LoggedRestore,
    /// It holds the position's lock.
    pub(super) session: &'a Session,
    pub(super) next: &'a NextState,
    pub(super) definitions: DatabaseSchema,
}

impl SchemaChange<'_> {
    /// Takes the step. After an error, `position` is the one that the standby has.
    pub(super) async fn take(
        mut self,
        position: &mut StandbyPosition,
        layer_reader: &dyn LayerReader,
    ) -> Result<OldSnapshots, Fault> {
        self.definitions.check_passive()?;
        self.definitions.keep_early();
        let catalog = &self.next.database().newest()?.catalog;
        let old = SourceObjects::read(self.session).await?;
        let new = self.definitions.list_objects(catalog);

        self.restore
            .steps
            .begin("rehearsing a change of definitions", 0, 0);
        let mut scratch = ScratchDatabases::open(&self)
            .await
            .map_err(demand_rebuild)?;
        let rehearsed = self
            .rehearse(&mut scratch, [&old, &new], position)
            .boxed()
            .await;
        scratch.drop_all().await?;
        // Whoever ends this session to take the position also drops those databases. That needs no rebuild.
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
        let is_mixed = |it: &SourceTable| mixed.contains(&(it.schema.clone(), it.name.clone()));
        moved
            .tables
            .retain(|oid, _| !old.tables.get(oid).is_some_and(is_mixed));
        let snapshots = Step::new(
            self.restorer,
            self.restore,
            self.session,
            self.next,
            layer_reader,
        )
        .take(&mut moved)
        .boxed()
        .await?;
        self.run_script(&rehearsed.script.after_rows).await?;
        if CatalogFacts::read(self.session).await? != rehearsed.facts {
            return Err(demand_rebuild(Fault::precondition(
                "they would differ from those of a restore",
            )));
        }

        access::restrict_functions(self.session).await?;
        access::replace_reader(self.session, None, moved.reader.as_deref()).await?;
        self.replace_marks(&rehearsed.marks).await?;
        new.store(self.session).await?;
        moved.early_definitions = self.definitions.hash_early(catalog)?;
        *position = moved;
        Ok(kept.judge_snapshots(&new).max(snapshots))
    }

    async fn rehearse(
        &self,
        scratch: &mut ScratchDatabases<'_>,
        objects: [&SourceObjects; 2],
        position: &StandbyPosition,
    ) -> Result<RehearsedChange, Fault> {
        let model = scratch.build_model().boxed().await?;
        let old = scratch
            .dump(
                &self
                    .restorer
                    .address_standby(self.restore, self.next.database())?,
            )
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
            if guesses > MAX_GUESSES || !guess.widen(&culprits) {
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
            facts: CatalogFacts::read(&in_model).await?,
            marks,
        })
    }

    /// No transaction can use a label that it has added. If the step then fails, the definitions are those of no
    /// state, so that the next step changes them whatever its state is.
    async fn commit_labels(&self, sql: &str, position: &mut StandbyPosition) -> Result<(), Fault> {
        if sql.is_empty() {
            return Ok(());
        }
        change(self.session, sql).await.map_err(demand_rebuild)?;
        position.early_definitions.clear();
        position.checked_schema.clear();
        position.commit(self.session).await?;
        position.begin_change(self.session).await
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
        let is_urgent = self.restore.job_options.promotion.is_some();
        readers::overrule(&self.restorer.target, self.session, is_urgent, running)
            .await
            .map_err(demand_rebuild)
    }

    /// An index over duplicates keeps its mark, because the model has no rows.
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
        for problem in list_problems(&marks, self.session).await? {
            // A promotion reports all at its end.
            if !known.contains(&problem) && self.restore.job_options.promotion.is_none() {
                self.restore.notes.problem(problem, None)?;
            }
        }
        set_problems_apart(self.session).await
    }
}
