//! Finds expressions that use operators or functions that are not built in.
//!
//! PostgreSQL's text of a definition omits some operators: those of `IS DISTINCT FROM`, `NULLIF`,
//! `CASE x WHEN` and `JOIN … USING`. Under a different search path, the text is rejected or changes
//! its meaning. A function may also resolve names through its caller's search path. A backup
//! therefore records what each such expression uses, and its owner's search path. A restore finds a
//! path under which the expression is the same.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An object with an expression that uses non-built-in operators or functions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expression {
    /// The system catalog of the object.
    pub catalog: Oid,
    /// The object's OID in that catalog.
    pub oid: Oid,
    /// The system catalog of the object's home: the relation, type or function that it is or
    /// belongs to.
    pub home_catalog: Oid,
    /// The OID of the home object.
    pub home: Oid,
    /// The kinds of expressions, each with the operator or function that it uses.
    pub uses: Vec<String>,
    /// The schemas of these operators and functions.
    pub schemas: Vec<String>,
    /// The owner's search path in the database, with `$user` replaced by the owner's name.
    pub search_path: String,
}

impl Expression {
    /// Returns a search path under which the object's functions resolve names as they did at the
    /// source: the owner's path, followed by `schemas`.
    #[must_use]
    pub fn running_path(&self) -> String {
        let schemas = self.schemas.iter().map(String::as_str);
        join_paths([self.search_path.clone()], schemas)
    }
}

/// Extracts the operators and functions that an object uses from its stored node tree, `t.tree`.
const USES: &str = include_str!("expressions/uses.sql");

/// Selects the stored node trees of an object `d` from any catalog, with its home object and owner.
/// An inherited check that is not validated is skipped, because it comes with its parent's check
/// and not with the table.
const TREES: &str = include_str!("expressions/trees.sql");

/// The node trees that exist only in version 15 and later.
const TREES_SINCE_15: &str = include_str!("expressions/trees_since_15.sql");

/// Computes the search path of role `t.owner` in the database, from its most specific setting.
const OWNERS_PATH: &str = include_str!("expressions/owners_path.sql");

/// Selects the dependencies on operators and functions that are not built in.
const DEPENDENCIES: &str = "FROM pg_catalog.pg_depend
    WHERE refclassid IN ('pg_catalog.pg_operator'::pg_catalog.regclass, 'pg_catalog.pg_proc'::pg_catalog.regclass)
      AND refobjid >= 16384";

/// Builds the statement that lists objects with such expressions. `columns` may name `d.classid`,
/// `d.objid`, `t.home_class`, `t.home`, `t.owner`, `u.uses` and `u.schemas`. `condition` filters
/// rows of `pg_depend`.
fn statement(major: u32, columns: &str, condition: &str) -> String {
    let more = if major >= 15 { TREES_SINCE_15 } else { "" };
    format!(
        "SELECT {columns} FROM (SELECT DISTINCT classid, objid {DEPENDENCIES} {condition}) AS d
         CROSS JOIN LATERAL ({TREES}{more}) AS t(home_class, home, owner, tree)
         CROSS JOIN LATERAL ({USES}) AS u
         WHERE t.tree <> '' AND u.uses IS NOT NULL ORDER BY d.classid, d.objid"
    )
}

/// Lists the database's objects with such expressions. The session's search path must be empty.
///
/// # Errors
/// The query fails.
pub async fn capture(session: &Session) -> Result<Vec<Expression>, Fault> {
    const WHAT: &str = "cannot list the objects that expressions use";
    // Planning the whole statement takes much longer than this check.
    let any = format!("SELECT 1 {DEPENDENCIES} LIMIT 1");
    if query_rows(session, WHAT, &any).await?.is_empty() {
        return Ok(Vec::new());
    }
    let columns = format!(
        "d.classid::pg_catalog.oid AS catalog, d.objid AS oid, t.home_class::pg_catalog.oid AS home_catalog,
         t.home, u.uses, u.schemas, {OWNERS_PATH} AS search_path"
    );
    let sql = statement(session.info().major(), &columns, "");
    let rows = query_rows(session, WHAT, &sql).await?;
    let expression = |row: &holdfast_postgres_server::text_row::TextRow| {
        Ok(Expression {
            catalog: row.oid("catalog")?,
            oid: row.oid("oid")?,
            home_catalog: row.oid("home_catalog")?,
            home: row.oid("home")?,
            uses: row.list("uses")?,
            schemas: row.list("schemas")?,
            search_path: row.text("search_path"),
        })
    };
    rows.iter().map(expression).collect()
}

/// Returns the operators and functions that a constraint uses. The session's search path must be
/// empty.
///
/// # Errors
/// The query fails.
pub async fn of_constraint(session: &Session, constraint: Oid) -> Result<BTreeSet<String>, Fault> {
    let own = format!(
        "AND classid = 'pg_catalog.pg_constraint'::pg_catalog.regclass AND objid = {constraint}"
    );
    let sql = statement(session.info().major(), "u.uses", &own);
    all_uses(session, &sql).await
}

/// Returns the operators and functions used by the expressions that the open transaction created.
/// `writer` is an expression for the id of the savepoint that created them, if there may be one. Leaves
/// the search path empty.
///
/// # Errors
/// The query fails.
pub async fn uses_in_current_transaction(
    session: &Session,
    writer: Option<&str>,
) -> Result<BTreeSet<String>, Fault> {
    let writer = writer.unwrap_or("pg_catalog.pg_current_xact_id()::pg_catalog.xid");
    let own = &format!("AND xmin = {writer}");
    let sql = format!(
        "SET LOCAL search_path = ''; {}",
        statement(session.info().major(), "u.uses", own)
    );
    all_uses(session, &sql).await
}

async fn all_uses(session: &Session, sql: &str) -> Result<BTreeSet<String>, Fault> {
    let mut uses = BTreeSet::new();
    for row in query_rows(session, "cannot read the dependencies of an object", sql).await? {
        uses.extend(row.list("uses")?);
    }
    Ok(uses)
}

/// Concatenates search paths and schemas into one search path.
pub fn join_paths<'a>(
    paths: impl IntoIterator<Item = String>,
    schemas: impl IntoIterator<Item = &'a str>,
) -> String {
    let paths = paths.into_iter().filter(|path| !path.trim().is_empty());
    let schemas = schemas.into_iter().map(quote);
    paths.chain(schemas).collect::<Vec<_>>().join(", ")
}
