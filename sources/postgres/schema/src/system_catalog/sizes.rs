//! The current sizes of tables.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::RelationFacts;

/// A size function waits for locks, so one long `ALTER` would block the whole query. Locked tables
/// are therefore skipped. The function bypasses the snapshot, and returns null for a dropped table.
const SIZES: &str = include_str!("sizes/sizes.sql");

/// Returns the heap size and the total size, in bytes, of each table that is not locked. The server
/// must open each table for this, which takes several times as long as listing it.
pub async fn sizes(session: &Session, tables: &[Oid]) -> Result<BTreeMap<Oid, (u64, u64)>, Fault> {
    if tables.is_empty() {
        return Ok(BTreeMap::new());
    }
    let tables: Vec<u32> = tables.iter().map(|oid| oid.0).collect();
    let rows = session.query(SIZES, &[&tables]).await?;
    let sizes = rows.iter().map(|row| {
        let size = |column: &str| u64::try_from(row.get::<_, i64>(column)).unwrap_or(0);
        (
            Oid(row.get("oid")),
            (size("heap_bytes"), size("heap_bytes") + size("toast_bytes")),
        )
    });
    Ok(sizes.collect())
}

/// Returns the tables that have at most as many bytes as their limits. A locked table is judged by the
/// server's estimate.
pub async fn keep_smaller(
    session: &Session,
    limits: BTreeMap<Oid, u64>,
) -> Result<Vec<Oid>, Fault> {
    let tables: Vec<_> = limits.keys().copied().collect();
    let bytes = measure_or_estimate(session, &tables).await?;
    let smaller = limits
        .into_iter()
        .filter(|(oid, limit)| bytes.get(oid).is_some_and(|bytes| bytes <= limit));
    Ok(smaller.map(|(oid, _)| oid).collect())
}

/// Returns the total size of each table, in bytes. The size of a locked table is an estimate.
///
/// # Errors
/// A query fails.
pub async fn measure_or_estimate(
    session: &Session,
    tables: &[Oid],
) -> Result<BTreeMap<Oid, u64>, Fault> {
    let mut bytes = estimate_bytes(session, tables).await?;
    let measured = sizes(session, tables).await?.into_iter();
    bytes.extend(measured.map(|(oid, (_, total))| (oid, total)));
    Ok(bytes)
}

/// Returns the total size of each table as of its last `VACUUM` or `ANALYZE`, without a lock.
async fn estimate_bytes(session: &Session, tables: &[Oid]) -> Result<BTreeMap<Oid, u64>, Fault> {
    const PAGES: &str = "
SELECT c.oid, c.relpages::pg_catalog.int8 + coalesce(t.relpages, 0)
FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_class t ON t.oid = c.reltoastrelid
WHERE c.oid = ANY ($1)";
    let tables: Vec<_> = tables.iter().map(|oid| oid.0).collect();
    let rows = session.query(PAGES, &[&tables]).await?;
    let bytes = rows.iter().map(|row| {
        let pages = row.get::<_, i64>(1).unsigned_abs();
        (Oid(row.get(0)), pages * session.info().page_bytes)
    });
    Ok(bytes.collect())
}

/// Replaces the estimated sizes of relations with current ones. A locked relation keeps its
/// estimate. That suffices for a plan, whose last range is open-ended.
pub(super) async fn measure(
    session: &Session,
    relations: Vec<&mut RelationFacts>,
) -> Result<(), Fault> {
    let tables: Vec<Oid> = relations.iter().map(|facts| facts.layout.oid).collect();
    let sizes = sizes(session, &tables).await?;
    for facts in relations {
        if let Some(size) = sizes.get(&facts.layout.oid) {
            (facts.heap_bytes, facts.total_bytes) = *size;
        }
    }
    Ok(())
}
