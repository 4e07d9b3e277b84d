//! Runs a statement in a scratch database, which first gets what the statement [needs](super::needs).

use futures::TryStreamExt;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::{Session, fault as session_fault};
use holdfast_postgres_server::sql_tokens::split_tokens;
use holdfast_postgres_server::text_row::run;
use holdfast_types::Fault;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::types::Type;

use super::{CONTEXT, ScratchDatabase};

/// The settings under which a server reads each value's text back as it was.
const EXACT_TEXT: &str =
    "SET DateStyle = ISO; SET IntervalStyle = postgres; SET extra_float_digits = 3";

/// How dates, intervals and floats are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextStyle {
    /// As the source's settings say.
    Source,
    /// So that a server can load them.
    Exact,
}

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
    /// Gives the database the definitions that any statement may name. `sql` is the user's part of
    /// the statements that will run.
    ///
    /// # Errors
    /// Any error of the server or the export.
    pub async fn prepare_queries(&mut self, sql: &str) -> Result<(), Fault> {
        self.note_differences(sql).await?;
        if self.contents.has_extension("timescaledb") {
            // Until a restore is complete, TimescaleDB hides compressed rows from queries.
            return Box::pin(self.complete()).await;
        }
        self.create_late_relations().await
    }

    /// Runs one read-only statement under the source's settings.
    ///
    /// # Errors
    /// `InvalidArgument` if the server rejects it. Any other error of the server or the export.
    pub async fn query(
        &mut self,
        statement: &str,
        result: &mut dyn QueryResult,
    ) -> Result<(), Fault> {
        self.answer(without_semicolons(statement), TextStyle::Source, result)
            .await
    }

    pub(super) async fn answer(
        &mut self,
        statement: &str,
        style: TextStyle,
        result: &mut dyn QueryResult,
    ) -> Result<(), Fault> {
        let mut session = self.open_for_text(style).await?;
        self.load_for(&session, statement).await?;
        loop {
            self.reporter.progress.show("the statement");
            let begin = "BEGIN READ ONLY; SELECT; SAVEPOINT statement";
            run(&session, CONTEXT, begin).await?;
            fetch(&session, statement, result).await?;
            // An extension's function may read a table although it is declared immutable.
            if self.is_complete || self.find_empty_locked(&session).await?.is_empty() {
                run(&session, CONTEXT, "ROLLBACK").await?;
                return self.reporter.notes.check_shortfalls();
            }
            // Start again in a new session. This session holds locks, and its plans may have cached what it
            // read from the empty tables.
            run(&session, CONTEXT, "ROLLBACK").await?;
            Box::pin(self.complete()).await?;
            session = self.open_for_text(style).await?;
        }
    }

    /// Loads what a statement needs. It runs none of the database's functions in `session`.
    pub(super) async fn load_for(
        &mut self,
        session: &Session,
        statement: &str,
    ) -> Result<(), Fault> {
        if self.is_complete {
            return Ok(());
        }
        self.empty_partial_tables().await?;
        let Some(needs) = self.find_needs(session, statement).await? else {
            return Box::pin(self.complete()).await;
        };
        // A materialised view reads tables that the statement's plan does not show.
        if !needs.tables.is_empty() && needs.views.is_empty() {
            self.key_needs =
                Box::pin(self.find_key_needs(session, statement, &needs.tables)).await?;
        }
        Box::pin(self.load_needs(session, needs)).await
    }

    /// Opens a session with the source's settings.
    pub(super) async fn open_for_text(&self, style: TextStyle) -> Result<Session, Fault> {
        let work_db = &self.database.work_db;
        let session = work_db
            .open_to_compute(&work_db.settings.for_tables())
            .await?;
        session.wait_for_slow_reader().await?;
        if style == TextStyle::Exact {
            run(&session, CONTEXT, EXACT_TEXT).await?;
        }
        // Parallel workers are off, because `find_empty_locked` sees only this session's locks.
        let mut sql = format!(
            "SET max_parallel_workers_per_gather = 0; SELECT pg_catalog.set_config('search_path', {}, false);",
            literal(&self.query_path())
        );
        if self.contents.facts.locale.encoding == "SQL_ASCII" {
            sql += "SET client_encoding = 'SQL_ASCII'";
        }
        run(&session, CONTEXT, &sql).await?;
        Ok(session)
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

/// Turns the server's rejection of a statement into a user's error. Values stay in the message, because the
/// user may see every row.
pub(super) fn rejected(error: &tokio_postgres::Error) -> Fault {
    let fault = session_fault(error);
    match error.as_db_error() {
        Some(error) if !fault.is_retryable() => {
            Fault::invalid(format!("{} ({})", error.message(), error.code().code()))
                .caused_by(fault.cause)
        }
        _ => fault,
    }
}

/// Removes the semicolons at the end of a statement, and the comments around them.
fn without_semicolons(statement: &str) -> &str {
    let mut at = 0;
    let mut end = None;
    for token in split_tokens(statement) {
        if token == ";" {
            end = end.or(Some(at));
        } else if !token.trim().is_empty() && !token.starts_with("--") {
            end = None;
        }
        at += token.len();
    }
    end.and_then(|end| statement.get(..end))
        .unwrap_or(statement)
}

/// Runs a statement after the savepoint.
async fn fetch(
    session: &Session,
    statement: &str,
    result: &mut dyn QueryResult,
) -> Result<(), Fault> {
    let fault = |error: tokio_postgres::Error| rejected(&error);
    let prepared = session.client().prepare(statement).await.map_err(fault)?;
    result.begin(prepared.columns().iter().map(describe).collect())?;
    if !prepared.columns().is_empty()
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
            let cells: Vec<_> = (0..row.len())
                .map(|at| {
                    row.try_get(at)
                        .ok()
                        .flatten()
                        .map_or("\\N".to_owned(), escape)
                })
                .collect();
            result.write((cells.join("\t") + "\n").as_bytes())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_final_semicolons_are_removed() {
        for (statement, expected) in [
            ("SELECT 1; ;\n", "SELECT 1"),
            ("SELECT ';'", "SELECT ';'"),
            ("SELECT 1; SELECT 2;", "SELECT 1; SELECT 2"),
        ] {
            assert_eq!(without_semicolons(statement), expected);
        }
    }
}
