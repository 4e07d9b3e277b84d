//! Maps partitions to their parent tables.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

/// Returns each partition in the database with the partitioned table that it is attached to.
///
/// # Errors
/// The query fails.
pub async fn partitions(session: &Session) -> Result<Vec<(Oid, Oid)>, Fault> {
    let sql = "SELECT i.inhrelid, i.inhparent FROM pg_catalog.pg_inherits AS i \
         JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid WHERE c.relispartition AND c.relkind IN ('r', 'p', 'f') ORDER BY 1";
    let rows = query_rows(session, "cannot list partitions", sql).await?;
    rows.iter()
        .map(|row| Ok((row.oid(0)?, row.oid(1)?)))
        .collect()
}
