//! Runs a statement in a scratch database, and loads only the tables that it reads.
//!
//! Its plan names most of them, by the locks that planning takes. What its functions read shows only
//! when it runs. So it runs again until it has touched no table that lacks its rows.

use futures::TryStreamExt;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::{CONTEXT, Name, ScratchDatabase};
use crate::schema::Kind;
use crate::server::identifier::{literal, qualified};
use crate::server::session::{Session, fault as session_fault, sql_state};
use crate::server::sql_tokens::split_tokens;
use crate::server::text_row::{LONG_DEADLINE, query_rows, run};

/// Selects the relations that the transaction has locked or scanned. A failed subtransaction leaves
/// only the latter.
const TOUCHED: &str = "SELECT n.nspname, c.relname FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace \
    WHERE c.relkind IN ('r', 'm') AND c.oid >= 16384 \
    AND (c.oid IN (SELECT relation FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid()) OR pg_catalog.pg_stat_get_xact_numscans(c.oid) > 0 \
    OR EXISTS (SELECT FROM pg_catalog.pg_index AS i WHERE i.indrelid = c.oid AND pg_catalog.pg_stat_get_xact_numscans(i.indexrelid) > 0))";

/// A column of a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryColumn {
    /// Its heading.
    pub name: String,
    /// Whether its values are numbers.
    pub is_number: bool,
    /// Whether its values are `t` or `f`.
    pub is_boolean: bool,
    /// Whether its values are JSON.
    pub is_json: bool,
}

/// Receives the result of a statement.
pub trait QueryResult {
    /// Forgets all rows, because the statement runs anew.
    ///
    /// # Errors
    /// They cannot be kept.
    fn begin(&mut self, columns: Vec<QueryColumn>) -> Result<(), Fault>;

    /// Appends bytes of rows in the text format of `COPY`.
    ///
    /// # Errors
    /// They cannot be kept.
    fn write(&mut self, bytes: &[u8]) -> Result<(), Fault>;
}

impl ScratchDatabase<'_> {
    /// Gives the database what any statement may need apart from tables. `statement` is the only one
    /// that will run, if that is known.
    ///
    /// # Errors
    /// Any error of the server or the export.
    pub async fn prepare_queries(&mut self, statement: &str) -> Result<(), Fault> {
        self.create_late_relations().await?;
        let code = self.archive.entries.iter().filter(|entry| {
            matches!(
                entry.kind(),
                Kind::View | Kind::MaterializedView | Kind::Function
            )
        });
        let mut texts = code
            .map(|entry| entry.definition.to_lowercase())
            .chain([statement.to_lowercase()]);
        if texts.any(|text| {
            ["lo_", "loread", "largeobject"]
                .iter()
                .any(|word| text.contains(word))
        }) {
            self.load_large_objects().await?;
        }
        if self.contents.has_extension("timescaledb") {
            // In its restore mode, queries do not see compressed rows.
            self.open_to_clients().await?;
            self.empty.clear();
        }
        self.set_sequences().await
    }

    /// Runs one read-only statement.
    ///
    /// # Errors
    /// `InvalidArgument` if the server rejects it. Any other error of the server or the export.
    pub async fn query(
        &mut self,
        statement: &str,
        result: &mut dyn QueryResult,
    ) -> Result<(), Fault> {
        let statement = without_semicolons(statement);
        let session = self.open_for_text().await?;
        let prepared = session
            .within(LONG_DEADLINE, session.client().prepare(statement))
            .await
            .map_err(rejected)?;
        let columns = Vec::from_iter(prepared.columns().iter().map(describe));
        self.load_planned(&session, statement).await?;
        loop {
            self.reporter.progress.show("the statement");
            result.begin(columns.clone())?;
            run(
                &session,
                CONTEXT,
                "BEGIN READ ONLY; SELECT; SAVEPOINT statement",
            )
            .await?;
            let outcome = fetch(&session, statement, !columns.is_empty(), result).await;
            let missing = self.find_missing(&session, outcome.as_ref().err()).await?;
            run(&session, CONTEXT, "ROLLBACK").await?;
            if missing.is_empty() {
                return outcome.map_err(rejected);
            }
            self.load_relations(&session, missing).await?;
        }
    }

    /// Opens a session with the source's settings, whose text is exact.
    pub(super) async fn open_for_text(&self) -> Result<Session, Fault> {
        let session = self.database.session().await?;
        // The counts of parallel workers would not be the session's.
        let mut sql = "SET max_parallel_workers_per_gather = 0; SET DateStyle = ISO; SET IntervalStyle = postgres; SET extra_float_digits = 3;".to_owned();
        if self.contents.facts.locale.encoding == "SQL_ASCII" {
            sql += "SET client_encoding = 'SQL_ASCII'";
        }
        run(&session, CONTEXT, &sql).await?;
        Ok(session)
    }

    /// Loads the relations in a statement's plan, if it has one.
    async fn load_planned(&mut self, session: &Session, statement: &str) -> Result<(), Fault> {
        run(session, CONTEXT, "BEGIN READ ONLY; SAVEPOINT statement").await?;
        let explain = format!("EXPLAIN {statement}");
        let outcome = session
            .within(LONG_DEADLINE, session.client().execute(&explain, &[]))
            .await;
        let missing = self.find_missing(session, outcome.as_ref().err()).await?;
        run(session, CONTEXT, "ROLLBACK").await?;
        self.load_relations(session, missing).await
    }

    /// Returns the relations without their rows that the statement after the savepoint has touched.
    async fn find_missing(
        &self,
        session: &Session,
        failure: Option<&Fault>,
    ) -> Result<BTreeSet<Name>, Fault> {
        if failure.is_some() {
            run(session, CONTEXT, "ROLLBACK TO statement").await?;
        }
        let touched = query_rows(session, CONTEXT, TOUCHED)
            .await?
            .into_iter()
            .map(|row| (row.text(0), row.text(1)));
        let mut missing = BTreeSet::from_iter(touched);
        // A materialised view without rows fails before it is scanned.
        if let Some(fault) = failure
            .filter(|it| sql_state(it) == Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE.code()))
        {
            let views = self
                .contents
                .matviews
                .iter()
                .filter(|view| fault.message.contains(&view.name));
            missing.extend(views.map(|view| (view.schema.clone(), view.name.clone())));
        }
        missing.retain(|name| self.empty.contains(name));
        Ok(missing)
    }

    async fn load_relations(
        &mut self,
        session: &Session,
        relations: BTreeSet<Name>,
    ) -> Result<(), Fault> {
        self.load_tables(|name| relations.contains(name)).await?;
        for name @ (schema, own) in &relations {
            let quoted = qualified(schema, own);
            // What is still empty is a materialised view.
            if self.empty.remove(name) {
                Box::pin(self.refresh(session, &quoted)).await?;
            }
            run(session, CONTEXT, &format!("ANALYZE {quoted}")).await?;
        }
        Ok(())
    }

    async fn refresh(&mut self, session: &Session, view: &str) -> Result<(), Fault> {
        let sql = format!(
            "SELECT pg_catalog.pg_get_viewdef({}::pg_catalog.regclass)",
            literal(view)
        );
        for row in query_rows(session, CONTEXT, &sql).await? {
            self.load_planned(session, &row.text(0)).await?;
        }
        loop {
            run(session, CONTEXT, "BEGIN; SAVEPOINT statement").await?;
            let outcome = run(
                session,
                &format!("cannot refresh {view}"),
                &format!("REFRESH MATERIALIZED VIEW {view}"),
            )
            .await;
            let missing = self.find_missing(session, outcome.as_ref().err()).await?;
            run(
                session,
                CONTEXT,
                if missing.is_empty() {
                    "COMMIT"
                } else {
                    "ROLLBACK"
                },
            )
            .await?;
            if missing.is_empty() {
                return outcome;
            }
            self.load_relations(session, missing).await?;
        }
    }
}

fn describe(column: &tokio_postgres::Column) -> QueryColumn {
    let own = column.type_();
    QueryColumn {
        name: column.name().to_owned(),
        is_number: [
            Type::INT2,
            Type::INT4,
            Type::INT8,
            Type::OID,
            Type::FLOAT4,
            Type::FLOAT8,
            Type::NUMERIC,
        ]
        .contains(own),
        is_boolean: *own == Type::BOOL,
        is_json: [Type::JSON, Type::JSONB].contains(own),
    }
}

/// Marks the server's objection to a statement as the user's to mend.
fn rejected(fault: Fault) -> Fault {
    if sql_state(&fault).is_some() && !fault.is_retryable() {
        Fault::invalid(fault.message)
    } else {
        fault
    }
}

/// Removes the semicolons and comments at the end of a statement.
fn without_semicolons(statement: &str) -> &str {
    let (mut at, mut end) = (0, 0);
    for token in split_tokens(statement) {
        at += token.len();
        if !(token == ";" || token.trim().is_empty() || token.starts_with("--")) {
            end = at;
        }
    }
    statement.get(..end).unwrap_or(statement)
}

/// Runs a statement after the savepoint.
async fn fetch(
    session: &Session,
    statement: &str,
    has_columns: bool,
    result: &mut dyn QueryResult,
) -> Result<(), Fault> {
    let fault = |error: tokio_postgres::Error| session_fault(&error);
    if has_columns
        && let Ok(copy) = session
            .client()
            .prepare(&format!("COPY ({statement}\n) TO STDOUT"))
            .await
    {
        let mut rows = std::pin::pin!(session.client().copy_out(&copy).await.map_err(fault)?);
        while let Some(bytes) = rows.try_next().await.map_err(fault)? {
            result.write(&bytes)?;
        }
        return Ok(());
    }
    // `COPY` does not take statements such as `EXPLAIN` and `SHOW`.
    run(session, CONTEXT, "ROLLBACK TO statement").await?;
    for message in session
        .client()
        .simple_query(statement)
        .await
        .map_err(fault)?
    {
        if let SimpleQueryMessage::Row(row) = message {
            let escape = |text: &str| {
                text.replace('\\', "\\\\")
                    .replace('\t', "\\t")
                    .replace('\n', "\\n")
            };
            let cells = Vec::from_iter((0..row.len()).map(|at| {
                row.try_get(at)
                    .ok()
                    .flatten()
                    .map_or("\\N".to_owned(), escape)
            }));
            result.write((cells.join("\t") + "\n").as_bytes())?;
        }
    }
    Ok(())
}
