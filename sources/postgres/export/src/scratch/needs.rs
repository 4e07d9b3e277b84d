//! Finds out what a statement needs, without running it.
//!
//! The server parses the statement into a view, whose tree names every relation and function. If no
//! function can read a relation by itself, the statement reads only the tables that planning locks.
//! In any other case it needs the whole database.

use holdfast_postgres_restore::try_in_savepoint;
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Entry, EntryId, Kind, MaterializedView};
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
const SOURCES: &str = "
WITH RECURSIVE named(oid) AS (
    SELECT 'pg_temp.holdfast_statement'::pg_catalog.regclass::pg_catalog.oid
  UNION
    SELECT next.oid FROM named, LATERAL (
        SELECT m[1]::pg_catalog.oid FROM pg_catalog.pg_rewrite AS r,
            pg_catalog.regexp_matches(r.ev_action::pg_catalog.text, ':relid ([1-9][0-9]*)', 'g') AS m
        WHERE r.ev_class = named.oid AND r.ev_type = '1'
        UNION ALL SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = named.oid) AS next(oid)
), tree(nodes) AS (
    SELECT ev_action::pg_catalog.text FROM pg_catalog.pg_rewrite WHERE ev_type = '1' AND ev_class IN (TABLE named)
    UNION ALL SELECT partexprs::pg_catalog.text FROM pg_catalog.pg_partitioned_table WHERE partrelid IN (TABLE named)
    UNION ALL SELECT d.adbin::pg_catalog.text FROM pg_catalog.pg_attrdef AS d
        JOIN pg_catalog.pg_attribute AS a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
        WHERE a.attgenerated <> '' AND d.adrelid IN (TABLE named)
), called(oid) AS (
    SELECT m[1]::pg_catalog.oid FROM tree, pg_catalog.regexp_matches(nodes, ':(?:funcid|aggfnoid|winfnoid) ([0-9]+)', 'g') AS m
    UNION SELECT o.oprcode::pg_catalog.oid FROM tree, pg_catalog.regexp_matches(nodes, ':(?:opno|eqop|sortop) ([0-9]+)', 'g') AS m
        JOIN pg_catalog.pg_operator AS o ON o.oid = m[1]::pg_catalog.oid
)
SELECT n.nspname, c.relname, pg_catalog.pg_get_viewdef(c.oid) FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace WHERE c.relkind = 'm' AND c.oid IN (TABLE named)
UNION ALL SELECT NULL, NULL, NULL
WHERE EXISTS (SELECT FROM pg_catalog.pg_class WHERE oid IN (TABLE named) AND (oid < 16384 OR relkind NOT IN ('r', 'p', 'v', 'm')))
   OR EXISTS (SELECT FROM tree WHERE nodes ~ 'COERCETODOMAIN')
   OR EXISTS (SELECT FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang
       WHERE p.oid IN (TABLE called) AND NOT CASE
           WHEN p.oid >= 16384 THEN p.prokind = 'f' AND p.provolatile = 'i' AND l.lanname IN ('c', 'internal')
           WHEN p.provolatile = 'i' OR p.proname IN ('random', 'clock_timestamp', 'pg_typeof') THEN true
           ELSE p.provolatile = 's' AND p.proname !~ '^(_?pg_|has_|to_reg|reg)|_to_xml|_description$' END)";

/// Selects the tables that the transaction has locked. A partitioned table counts with all its
/// partitions if this server may hash or sort its keys differently, because rows then move.
const LOCKED: &str = "
WITH locked(oid) AS (SELECT relation FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND relation >= 16384),
unstable(root) AS (
    SELECT pg_catalog.pg_partition_root(partrelid) FROM pg_catalog.pg_partitioned_table
    WHERE partstrat = 'h' OR partstrat = 'r' AND 0 <> ANY (partcollation)
    INTERSECT SELECT pg_catalog.pg_partition_root(oid) FROM locked)
SELECT n.nspname, c.relname FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND c.oid IN (TABLE locked UNION SELECT t.relid::pg_catalog.oid FROM unstable, pg_catalog.pg_partition_tree(root) AS t)";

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
            let Some(query) = row.maybe(2) else {
                return Ok(None);
            };
            queries.push(query.to_owned());
            let mut views = self.contents.matviews.iter();
            let view = views.find(|view| view.schema == row.text(0) && view.name == row.text(1));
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
        let names = rows.iter().map(|row| (row.text(0), row.text(1)));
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
            entry.kind() == Kind::Constraint && entry.definition.contains(" PRIMARY KEY ")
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
