//! Sets the search path so that the server can plan a query of any table.
//!
//! For every query, the planner inlines the SQL functions in the table's indexes and statistics,
//! and resolves their names through the session's search path. Holdfast's sessions have an empty
//! path, so a function that depends on one makes the query fail. For such a table, the path
//! includes all schemas of the database during planning. Values are read with an empty path,
//! because their text may depend on it.
//!
//! `COPY table TO` is not planned and needs none of this.

use holdfast_types::Fault;

use crate::layout::Oid;
use crate::session::Session;

/// Tests whether planning a query of relation `$1` may inline functions.
pub const HAS_EXPRESSIONS: &str = "(EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = $1 AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL))
     OR EXISTS (SELECT FROM pg_catalog.pg_statistic_ext s WHERE s.stxrelid = $1 AND s.stxexprs IS NOT NULL))";

/// A condition that is always true. It empties the search path when the query starts to run.
pub const AS_PLANNED: &str = "(SELECT pg_catalog.set_config('search_path', '', true)) IS NOT NULL";

/// Sets the search path for the rest of the transaction to all schemas with their own functions or
/// types. The schemas of the relation's functions come first.
const WIDE_PATH: &str = include_str!("search_path/wide_path.sql");

/// Sets the search path for planning queries of a relation. It lasts until the transaction ends or
/// a query with [`AS_PLANNED`] runs.
///
/// # Errors
/// The query fails.
pub async fn widen_path(session: &Session, relation: Oid) -> Result<(), Fault> {
    session.query(WIDE_PATH, &[&relation.0]).await.map(drop)
}

/// Calls [`widen_path`] if the relation needs it. Otherwise leaves the search path empty.
///
/// # Errors
/// A query fails.
pub async fn set_path(session: &Session, relation: Oid) -> Result<(), Fault> {
    let sql = format!("SELECT {HAS_EXPRESSIONS}, pg_catalog.set_config('search_path', '', true)");
    let row = session.query_one(&sql, &[&relation.0]).await?;
    if row.get(0) {
        widen_path(session, relation).await
    } else {
        Ok(())
    }
}
