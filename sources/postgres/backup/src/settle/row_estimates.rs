//! Estimates each table's rows, so that a sudden loss can be told from one backup to the next.
//!
//! The server's statistics lag behind a deletion, and an upgrade or a crash resets them. So a full samples
//! a few pages of each table that it has not counted, and an incremental adds what its changes add.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::replica::ReplicaSession;

/// The pages that are sampled in a whole database. Each table gets an equal share within these bounds.
const SAMPLED_PAGES: usize = 8192;
const MIN_PAGES_PER_TABLE: usize = 16;
const MAX_PAGES_PER_TABLE: usize = 256;

/// `net_rows` has the rows that the window has added to each table since its last truncation.
pub(super) async fn estimate_rows(
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    catalog: &mut DatabaseCatalog,
    net_rows: &BTreeMap<Oid, i64>,
) -> Result<(), Fault> {
    let mut unknown = Vec::new();
    for entry in catalog
        .relations
        .iter_mut()
        .filter(|entry| entry.layout.handling.has_rows())
    {
        let oid = entry.layout.oid;
        let before = match entry.truncated {
            Some(_) => Some(0_u64),
            None if entry.content.continues() => window
                .parent_table(oid)
                .and_then(|table| table.row_estimate),
            None => None,
        };
        let continued = before
            .zip(net_rows.get(&oid))
            .map(|(rows, net)| rows.saturating_add_signed(*net));
        entry.row_estimate = entry.rows.or(continued);
        if entry.row_estimate.is_none() {
            unknown.push(entry);
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    let replica = ReplicaSession::open(
        source.member,
        &source.session,
        catalog.end,
        &source.backup.notes,
    )
    .await;
    let pages = (SAMPLED_PAGES / unknown.len()).clamp(MIN_PAGES_PER_TABLE, MAX_PAGES_PER_TABLE);
    for entry in unknown {
        if let Some(replica) = &replica {
            entry.row_estimate = sample_rows(&replica.share(), &entry.layout, pages)
                .await
                .unwrap_or(None);
        }
        if entry.row_estimate.is_none() {
            entry.row_estimate = sample_rows(&source.session, &entry.layout, pages).await?;
        }
    }
    Ok(())
}

/// Returns `None` if the table cannot be read just now, which is no reason to fail a backup.
async fn sample_rows(
    session: &Session,
    layout: &Layout,
    pages: usize,
) -> Result<Option<u64>, Fault> {
    const CONTEXT: &str = "cannot sample a table";
    let table = session.spelling().qualified(&layout.schema, &layout.name);
    let percent = format!(
        "LEAST(100, 100.0 * {pages} * {} / GREATEST(pg_catalog.pg_relation_size({}::pg_catalog.oid), 1))",
        session.info().page_bytes,
        layout.oid
    );
    // A table that is locked is skipped at once, so that no statement of the application queues behind
    // this one. A sample without rows does not prove that the table has none.
    let sql = format!(
            "SET LOCAL lock_timeout = 1;
         SELECT GREATEST((pg_catalog.count(*) * 100 / {percent})::pg_catalog.int8, ({percent} < 100)::pg_catalog.int4)
         FROM ONLY {table} TABLESAMPLE SYSTEM ({percent})"
        );
    match query_rows(session, CONTEXT, &sql).await {
        Ok(rows) => rows.first().map(|row| row.number(0)).transpose(),
        Err(_) => query_rows(session, CONTEXT, "SELECT").await.map(|_| None),
    }
}
