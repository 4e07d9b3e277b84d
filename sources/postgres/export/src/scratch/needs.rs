//! Finds out what a statement needs, without running it.
//!
//! The server parses the statement into a view, whose tree names every relation and function. If no
//! function can read a relation by itself, the statement reads only the tables that planning locks.
//! In any other case it needs the whole database.

use holdfast_postgres_restore::try_in_savepoint;
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Clause, Entry, EntryId, Kind, MaterializedView};
use holdfast_postgres_server::identifier::cut;
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, query_rows, run};
use holdfast_types::Fault;
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

use super::{CONTEXT, Name, ScratchDatabase};

/// The first words of statements that read no table, or that a read-only transaction refuses.
const NEEDING_NOTHING: [&str; 9] = [
    "show", "insert", "update", "delete", "merge", "truncate", "create", "alter", "drop",
];

/// Follows the statement's view through views and descendants. Selects the schema, name and query of
/// each materialised view on the way. Adds a row of nulls if the statement may read anything else
/// than the rows of these relations: a catalog, a sequence, or whatever a function or a domain's
/// check reads. The stable functions of PostgreSQL read no table, except those that are named here.
const SOURCES: &str = include_str!("needs/sources.sql");

/// Selects the tables that the transaction has locked. A partitioned table counts with all its
/// partitions if this server may hash or sort its keys differently, because rows then move.
const LOCKED: &str = include_str!("needs/locked.sql");

/// The parts of the database that give a statement the same answer as the whole.
#[derive(Debug, Default)]
pub(super) struct Needs {
    /// The tables that it reads and that lack their rows.
    pub(super) tables: BTreeSet<Name>,
    pub(super) views: Vec<MaterializedView>,
    /// The primary keys that it may group by.
    pub(super) keys: BTreeSet<EntryId>,
}

impl ScratchDatabase<'_> {
    /// Returns what a statement needs, or `None` if that may be anything.
    pub(super) async fn find_needs(
        &self,
        session: &Session,
        statement: &str,
    ) -> Result<Option<Needs>, Fault> {
        let first_word = statement.split_whitespace().next().unwrap_or_default();
        if NEEDING_NOTHING.contains(&first_word.to_lowercase().as_str()) {
            return Ok(Some(Needs::default()));
        }
        run(session, CONTEXT, "BEGIN").await?;
        let needs = self.examine(session, statement).await?;
        run(session, CONTEXT, "ROLLBACK").await?;
        Ok(needs)
    }

    async fn examine(&self, session: &Session, statement: &str) -> Result<Option<Needs>, Fault> {
        let mut needs = Needs::default();
        let mut refusal = try_to_parse(session, statement).await?;
        if refusal.as_ref().and_then(sql_state) == Some(SqlState::GROUPING_ERROR.code()) {
            for key in self.find_named_keys(statement) {
                let sql = text::as_sent(key.definition.clone());
                try_in_savepoint(session, CONTEXT, &sql).await?;
                needs.keys.insert(key.id);
            }
            refusal = try_to_parse(session, statement).await?;
        }
        if let Some(fault) = refusal {
            // A rejected statement needs no rows, unless it fails because it names an index that does not
            // exist yet.
            let lacks_relation = sql_state(&fault) == Some(SqlState::UNDEFINED_TABLE.code());
            if lacks_relation && self.names_index(statement) {
                return Ok(None);
            }
            return Ok(Some(needs));
        }
        let view = format!(
            "CREATE TEMPORARY VIEW holdfast_statement AS SELECT FROM ({statement}\n) AS statement"
        );
        if !try_to_execute(session, &view).await? {
            return Ok(None);
        }
        let mut queries = vec![statement.to_owned()];
        for row in query_rows(session, CONTEXT, SOURCES).await? {
            let Some(query) = row.maybe("query") else {
                return Ok(None);
            };
            queries.push(query.to_owned());
            let mut views = self.contents.matviews.iter();
            let view = views
                .find(|view| view.schema == row.text("schema") && view.name == row.text("name"));
            needs.views.extend(view.cloned());
        }
        for query in queries {
            if !try_to_execute(session, &format!("EXPLAIN {query}")).await? {
                return Ok(None);
            }
        }
        needs.tables = self.find_empty_locked(session).await?;
        Ok(Some(needs))
    }

    /// Returns the tables that the session's transaction has locked, and that lack their rows.
    pub(super) async fn find_empty_locked(
        &self,
        session: &Session,
    ) -> Result<BTreeSet<Name>, Fault> {
        let rows = query_rows(session, CONTEXT, LOCKED).await?;
        let names = rows
            .iter()
            .map(|row| (row.text("schema"), row.text("name")));
        Ok(names.filter(|name| self.empty.contains(name)).collect())
    }

    /// Returns the primary keys of the tables that a statement may name.
    fn find_named_keys(&self, statement: &str) -> Vec<&Entry> {
        let entries = self.archive.entries.iter();
        let tables = entries
            .clone()
            .filter(|entry| entry.kind() == Kind::Table && may_name(statement, &entry.name));
        let tables: BTreeSet<_> = tables.map(|entry| entry.id).collect();
        let keys = entries.filter(|entry| {
            entry.kind() == Kind::Constraint && entry.has_clause(Clause::PrimaryKey)
        });
        keys.filter(|key| key.needs.iter().any(|id| tables.contains(id)))
            .collect()
    }

    fn names_index(&self, statement: &str) -> bool {
        let entries = self.archive.entries.iter();
        let mut indexes =
            entries.filter(|entry| matches!(entry.kind(), Kind::Index | Kind::Constraint));
        // A constraint's name follows that of its table.
        indexes.any(|index| may_name(statement, index.name.rsplit(' ').next().unwrap_or_default()))
    }
}

/// Whether a statement may contain a name. It errs towards yes.
fn may_name(statement: &str, name: &str) -> bool {
    let statement = statement.to_lowercase();
    let name = name.to_lowercase();
    let is_of_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let is_word = name.chars().all(is_of_word);
    let mut words = statement.split(|letter| !is_of_word(letter));
    statement.contains("u&\"")
        || if is_word {
            words.any(|word| cut(word) == name)
        } else {
            statement.contains(&name.replace('"', "\"\""))
        }
}

/// Returns the server's objection to a statement, if it has one. The transaction survives it.
async fn try_to_parse(session: &Session, statement: &str) -> Result<Option<Fault>, Fault> {
    try_one(session, session.client().prepare(statement)).await
}

/// Runs exactly one statement, and returns whether the server accepts it.
async fn try_to_execute(session: &Session, statement: &str) -> Result<bool, Fault> {
    let refusal = try_one(session, session.client().execute(statement, &[])).await?;
    Ok(refusal.is_none())
}

async fn try_one<T>(
    session: &Session,
    request: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<Option<Fault>, Fault> {
    run(session, CONTEXT, "SAVEPOINT trial").await?;
    match session.within(LONG_DEADLINE, request).await {
        Ok(_) => Ok(None),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(fault) => {
            run(session, CONTEXT, "ROLLBACK TO trial").await?;
            Ok(Some(fault))
        }
    }
}
