//! Restores individual tables into a live database. They are built in hidden schemas and then moved
//! into place atomically.

use super::RestoreServer;
use super::fallbacks::StepFallback;
use super::marks::{Marks, commit_asynchronously};
use super::name::RestoreName;
use super::owners::open_schemas;
use super::progress::RestoreProgress;
use super::schema_editor::names_in;
use super::work_database::WorkDatabase;
use crate::finish::indexes::IndexLimits;
use crate::load::copy::LoadTarget;
use crate::plan::{TablePlan, usable_tablespaces};
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_schema::expressions::Expression;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_schema::{
    Archive, DumpTool, Lookups, Plan, PlanOptions, application_path, sequences,
};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::lock_capacity::explain;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::{Fault, RestoreOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The mark that stores the archive of the renamed tables, in hex. A resumed restore must see the
/// same entry ids.
const ARCHIVE: &str = "archive";

/// The mark that stores the dependencies of the renamed tables' expressions.
const EXPRESSIONS: &str = "expressions";

/// A table to be restored into an existing database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedTable {
    /// The table's OID at the source.
    pub oid: Oid,
    /// Its schema at the source.
    pub schema: String,
    /// Its name at the source.
    pub name: String,
    /// The target schema. It is created if it does not exist.
    pub to_schema: String,
    /// The target name.
    pub to_name: String,
}

impl StagedTable {
    /// Returns the kind and new name for messages, in the same format as for other objects.
    #[must_use]
    pub fn new_name(&self) -> String {
        let schema = self.to_schema.escape_debug();
        let name = self.to_name.escape_debug();
        format!("table {schema}.{name}")
    }
}

/// A restore of tables into an existing database. After a failure or crash, every method can be
/// called again and resumes its work.
///
/// Call order: [`plan`](Self::plan), [`prepare`](Self::prepare), load rows through
/// [`session`](Self::session) into [`load_target`](Self::load_target),
/// [`sequences`](Self::sequences), [`finish`](Self::finish), [`publish`](Self::publish).
#[derive(Debug, Clone)]
pub struct TableRestore {
    pub work_db: WorkDatabase,
    pub(crate) hidden: RestoreName,
    pub facts: DatabaseFacts,
    /// Sorted by OID.
    pub tables: Arc<Vec<StagedTable>>,
    /// Maps each possible target schema to its hidden staging schema.
    pub(crate) stages: BTreeMap<String, String>,
    pub(crate) requested: Box<RestoreOptions>,
    pub options: PlanOptions,
}

impl TableRestore {
    /// Creates a restore of `tables` into `database`. `facts` describes their source database.
    #[must_use]
    pub fn new(
        target: RestoreServer,
        hidden: RestoreName,
        facts: DatabaseFacts,
        database: impl Into<String>,
        mut tables: Vec<StagedTable>,
        requested: RestoreOptions,
    ) -> Self {
        tables.sort_by_key(|table| table.oid);
        // Dependencies keep their original schema, so both old and new schemas need a staging
        // schema.
        let schemas: BTreeSet<String> = tables
            .iter()
            .flat_map(|table| [table.schema.clone(), table.to_schema.clone()])
            .collect();
        let stages: BTreeMap<String, String> = schemas
            .into_iter()
            .enumerate()
            .map(|(number, schema)| (schema, hidden.stage(number)))
            .collect();
        Self {
            work_db: WorkDatabase {
                target,
                database: database.into(),
                marks: Marks::of(&hidden),
                name: None,
                stages: stages
                    .iter()
                    .map(|(schema, stage)| (stage.clone(), schema.clone()))
                    .collect(),
                search_path: Some(application_path(&facts)),
                settings: facts.result_settings(),
                test_mark: None,
                completes_open_database: false,
                joins_live_tables: tables
                    .iter()
                    .any(|table| table.to_schema == table.schema && table.to_name == table.name),
                validates: true,
                spare_sessions: Arc::default(),
                transaction: None,
            },
            hidden,
            facts,
            tables: Arc::new(tables),
            stages,
            options: PlanOptions {
                owners: requested.rights.owners,
                rights: requested.rights.grants,
                publications: false,
                subscriptions: false,
                ..PlanOptions::default()
            },
            requested: Box::new(requested),
        }
    }

    /// Sets how names in the definitions are resolved, as recorded in the backup.
    #[must_use]
    pub(crate) fn with_lookups(mut self, lookups: Lookups) -> Self {
        self.options.lookups = lookups;
        self
    }

    /// Returns the progress marks of this restore.
    #[must_use]
    pub fn marks(&self) -> &Marks {
        &self.work_db.marks
    }

    /// Creates the tables in hidden schemas, without indexes and constraints. `tool` must not be
    /// older than the target server.
    ///
    /// # Errors
    /// Any server error.
    pub async fn prepare(
        &self,
        plan: &TablePlan,
        tool: &DumpTool,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = self.work_db.open().await?;
        self.work_db.marks.create(&session).await?;
        if self.stored(&session).await?.is_none() {
            let options = PlanOptions {
                tablespaces: usable_tablespaces(&session).await?,
                ..self.options.clone()
            };
            let (bytes, expressions) = match self.renamed(plan, tool, &options).await {
                Ok(made) => made,
                Err(fault) => return Err(explain(&session, fault, self.tables.len()).await),
            };
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let expressions = to_json(&expressions)?;
            let expressions = String::from_utf8_lossy(&expressions);
            let marks = &self.work_db.marks;
            let sql = format!(
                "BEGIN; {} {} COMMIT",
                marks.statement(EXPRESSIONS, Some(&expressions)),
                marks.statement(ARCHIVE, Some(&hex))
            );
            run(&session, "cannot save the table definitions", &sql).await?;
        }
        let steps = self.steps(&session).await?;
        self.work_db
            .in_order(
                &session,
                "definitions",
                &steps.before,
                StepFallback::Missing,
                progress,
            )
            .await?;
        self.work_db
            .remove_risky_checks(&session, &steps.running_paths)
            .await
    }

    async fn stored(&self, session: &Session) -> Result<Option<String>, Fault> {
        let notes = self.work_db.marks.notes(session, ARCHIVE).await?;
        Ok(notes.into_iter().next().map(|(_, note)| note))
    }

    /// Returns the plan for the definitions that were stored when the tables were prepared.
    async fn steps(&self, session: &Session) -> Result<Plan, Fault> {
        let damaged = || Fault::corrupted("the table definitions are damaged");
        let hex = self
            .stored(session)
            .await?
            .ok_or_else(|| Fault::precondition("the table definitions were not prepared"))?;
        let mut bytes = Vec::with_capacity(hex.len() / 2);
        for pair in hex.as_bytes().chunks(2) {
            let digits = std::str::from_utf8(pair).map_err(|_| damaged())?;
            bytes.push(u8::from_str_radix(digits, 16).map_err(|_| damaged())?);
        }
        let mut archive = Archive::parse(&bytes)?;
        open_schemas(session, &mut archive, &self.options);
        let notes = self.work_db.marks.notes(session, EXPRESSIONS).await?;
        let expressions: Option<Vec<Expression>> = notes
            .first()
            .map(|(_, note)| from_json(note.as_bytes()))
            .transpose()?;
        let options = PlanOptions {
            tablespaces: usable_tablespaces(session).await?,
            lookups: Lookups::of(&archive, &self.facts, expressions.as_deref()),
            ..self.options.clone()
        };
        Ok(Plan::of(&archive, &options))
    }

    /// Opens a session for loading rows.
    ///
    /// # Errors
    /// If the session cannot be opened.
    pub async fn session(&self) -> Result<Session, Fault> {
        self.work_db.open_as_application().await
    }

    /// Opens a session for reading rows back.
    pub(crate) async fn data_session(&self) -> Result<Session, Fault> {
        self.work_db.open_pinned(Purpose::Data).await
    }

    /// Defers the check constraints until the rows are loaded, because one rejected a row of
    /// `load`. Returns whether that load should be tried again.
    ///
    /// # Errors
    /// Any server error.
    pub async fn defer_checks(&self, load: &str, violation: &Fault) -> Result<bool, Fault> {
        self.work_db.remove_checks(load, violation).await
    }

    /// Returns the staged table that receives the rows of `layout` until it is published.
    #[must_use]
    pub fn load_target(&self, layout: &Layout) -> Option<LoadTarget> {
        let place = self
            .tables
            .binary_search_by_key(&layout.oid, |staged| staged.oid);
        let table = self.tables.get(place.ok()?)?;
        Some(LoadTarget {
            schema: self.stages.get(&table.to_schema)?.clone(),
            table: table.to_name.clone(),
            ..LoadTarget::of(layout, &self.facts)
        })
    }

    /// Sets the sequences of the tables' columns, and those restored along with the tables. Describes
    /// those that the server refused to set.
    ///
    /// # Errors
    /// A transient server error.
    pub async fn sequences(&self, values: &[SequenceValue]) -> Result<Vec<String>, Fault> {
        let session = self.work_db.open().await?;
        commit_asynchronously(&session).await?;
        let tables = self.tables.iter();
        let tables: BTreeMap<(&str, &str), &StagedTable> = tables
            .map(|staged| ((staged.schema.as_str(), staged.name.as_str()), staged))
            .collect();
        // The staged sequences, by their owning column or else by their own name.
        let mut owned = BTreeMap::new();
        let mut free = BTreeSet::new();
        for row in query_rows(&session, "cannot list sequences", &self.staged_sequences()).await? {
            let schema = row.text("schema");
            let name = row.text("name");
            if let Some(table) = row.maybe("owning_table") {
                owned.insert((schema, table.to_owned(), row.text("owning_column")), name);
            } else {
                free.insert((schema, name));
            }
        }
        let place = |value: &SequenceValue| {
            let owner = value.owned_by.as_ref().and_then(|(schema, table, column)| {
                let staged = tables.get(&(schema.as_str(), table.as_str()))?;
                let stage = self.stages.get(&staged.to_schema)?;
                Some((stage.clone(), staged.to_name.clone(), column.clone()))
            });
            let (schema, name) = match &owner {
                Some(owner) => (owner.0.clone(), owned.get(owner)?.clone()),
                None => free
                    .get(&(self.stages.get(&value.schema)?.clone(), value.name.clone()))?
                    .clone(),
            };
            Some(SequenceValue {
                schema,
                name,
                owned_by: owner,
                ..value.clone()
            })
        };
        let staged: Vec<SequenceValue> = values.iter().filter_map(place).collect();
        let refused = sequences::restore(&session, &staged).await?;
        self.work_db.marks.flush(&session, "sequences").await?;
        Ok(refused)
    }

    /// Returns a query for the sequences in the hidden schemas: schema, name, and the owning table
    /// and column if there are any.
    fn staged_sequences(&self) -> String {
        let stages: Vec<String> = self.stages.values().map(|stage| literal(stage)).collect();
        format!(
            include_str!("staged_sequences.sql"),
            stages = stages.join(", ")
        )
    }

    /// Builds indexes, constraints, foreign keys, triggers, policies, comments and privileges.
    ///
    /// # Errors
    /// Any server error, with the name of the object.
    pub async fn finish(
        &self,
        limits: IndexLimits,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = self.work_db.open().await?;
        let steps = self.steps(&session).await?;
        self.work_db
            .indexes(&steps.indexes, limits, progress)
            .await?;
        self.work_db.put_checks_back(progress).await?;
        self.work_db.after(&steps.after, limits, progress).await?;
        // The privileges on the hidden schemas themselves need not be kept.
        self.work_db
            .in_order(
                &session,
                "rights",
                &steps.rights,
                StepFallback::Partial,
                progress,
            )
            .await?;
        self.work_db
            .report_recorded_problems(&session, progress)
            .await
    }

    /// Moves everything into place in one transaction. Idempotent.
    ///
    /// # Errors
    /// `AlreadyExists` if a name has since been taken, `NotFound` if the restore no longer exists,
    /// or any server error.
    pub async fn publish(&self) -> Result<(), Fault> {
        self.publish_into(&BTreeMap::new()).await.map(|_| ())
    }

    /// Publishes the tables, using the statements in `schemas` to create missing schemas. If the
    /// server rejects these, creates the schemas without their original owner and privileges, and
    /// returns `false`.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub(crate) async fn publish_into(
        &self,
        schemas: &BTreeMap<String, String>,
    ) -> Result<bool, Fault> {
        let session = self.work_db.open().await?;
        if !self.work_db.marks.exist(&session).await? {
            return self.must_be_published(&session).await.map(|()| true);
        }
        let mut moved = self.move_all(&session, schemas).await.map(|()| true);
        if !schemas.is_empty() && moved.as_ref().is_err_and(|fault| !fault.is_retryable()) {
            let plain = BTreeMap::new();
            moved = self.move_all(&session, &plain).await.map(|()| false);
        }
        match moved {
            Ok(are_made) => Ok(are_made),
            Err(fault) => Err(explain(&session, fault, self.tables.len()).await),
        }
    }

    async fn move_all(
        &self,
        session: &Session,
        schemas: &BTreeMap<String, String>,
    ) -> Result<(), Fault> {
        let context = "cannot publish the restored tables";
        // Discarding a restore drops the marks first. After that nothing is published, not even in
        // part.
        let mut sql = format!("BEGIN; {}\n", self.work_db.marks.lock_statement());
        // A function is named by the types of its arguments, which may be in any stage.
        let mut moves = Vec::new();
        for (schema, stage) in &self.stages {
            let list = query_rows(session, context, &staged_objects(stage)).await?;
            if !list.is_empty() {
                sql += &match schemas.get(schema) {
                    Some(statements) => format!("{statements}\n"),
                    None => format!("CREATE SCHEMA IF NOT EXISTS {};\n", quote(schema)),
                };
            }
            for row in list {
                let place: u8 = row.number("place")?;
                let object = format!("{} {}", row.text("kind"), row.text("reference"));
                moves.push((
                    place,
                    format!("ALTER {object} SET SCHEMA {};\n", quote(schema)),
                ));
            }
        }
        moves.sort_by_key(|(place, _)| *place);
        sql.extend(moves.into_iter().map(|(_, statement)| statement));
        for stage in self.stages.values() {
            sql += &format!("DROP SCHEMA IF EXISTS {};\n", quote(stage));
        }
        sql += &self.work_db.marks.drop_statement();
        sql += "\nCOMMIT";
        let moved = run(session, context, &sql).await;
        if moved.is_err() {
            let _ = run(session, context, "ROLLBACK").await;
        }
        moved
    }

    async fn must_be_published(&self, session: &Session) -> Result<(), Fault> {
        for schema in self.stages.keys() {
            let names = names_in(session, schema).await?;
            let mut tables = self.tables.iter();
            let is_gone = |table: &&StagedTable| {
                table.to_schema == *schema && !names.contains(&table.to_name)
            };
            if let Some(table) = tables.find(is_gone) {
                return Err(Fault::not_found(format!(
                    "the partly restored table {}.{} is gone",
                    table.to_schema.escape_debug(),
                    table.to_name.escape_debug()
                )));
            }
        }
        Ok(())
    }
}

/// Returns a query for the objects in a hidden schema, except those that move with their table.
///
/// Functions come first, because their references name types that move later. The functions that
/// PostgreSQL creates for a range type do not move with the type.
fn staged_objects(stage: &str) -> String {
    let stage = format!(
        "(SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = {})",
        literal(stage)
    );
    format!(include_str!("staged_objects.sql"), stage = stage)
}
