//! Keeps a table that is restored beside the live one from giving access that the live one does not give.
//!
//! For example, a role has lost its privileges on `users` since the backup, or `users` has got row security.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;

use crate::plan::join_names;
use crate::{StagedTable, TableRestore};

const CONTEXT: &str = "cannot limit the privileges on the restored tables";

/// How a copy differs from its live table.
pub(super) struct AccessDifference {
    live_table: String,
    /// The statements that take away what only the copy gives.
    revocations: String,
    /// The statements that give what only the live table gives. `None` if the copy could not take its place even then,
    /// because it has another owner, or lacks a column or the row security.
    pub(super) grants: Option<Vec<String>>,
}

/// Compares each table, which is now in the given schema, with the live table of its original name.
pub(super) async fn compare(
    session: &Session,
    copies: &[(&String, &StagedTable)],
) -> Result<Vec<AccessDifference>, Fault> {
    let schemas: Vec<_> = copies.iter().map(|(schema, _)| schema).collect();
    let names: Vec<_> = copies.iter().map(|(_, table)| &table.to_name).collect();
    let live_schemas: Vec<_> = copies.iter().map(|(_, table)| &table.schema).collect();
    let live_names: Vec<_> = copies.iter().map(|(_, table)| &table.name).collect();
    let sql = include_str!("excess_rights.sql");
    let rows = session
        .query(sql, &[&schemas, &names, &live_schemas, &live_names])
        .await?;
    let compared = rows.iter().map(|row| AccessDifference {
        live_table: row.get("live_table"),
        revocations: row.get("revocations"),
        grants: row.get("grants"),
    });
    Ok(compared.collect())
}

/// Revokes such privileges while the tables are still hidden.
pub(super) async fn revoke(tables: &TableRestore, restore: &LoggedRestore) -> Result<(), Fault> {
    let copies = tables.tables.iter();
    let copies: Vec<_> = copies
        .filter(|table| table.schema != table.to_schema || table.name != table.to_name)
        .filter_map(|table| Some((tables.stages.get(&table.to_schema)?, table)))
        .collect();
    if copies.is_empty() {
        return Ok(());
    }
    let session = tables.work_db.open().await?;
    let mut compared = compare(&session, &copies).await?;
    compared.retain(|excess| !excess.revocations.is_empty());
    for excess in &compared {
        run(&session, CONTEXT, &excess.revocations).await?;
    }
    if !compared.is_empty() {
        let names = join_names(compared.iter().map(|excess| &excess.live_table));
        restore.notes.add(format!(
            "privileges or owners are left out, because they would give more access than the live tables do: {names}"
        ));
    }
    Ok(())
}
