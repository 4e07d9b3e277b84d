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

/// What a copy gives beyond its live table.
pub(super) struct ExcessRights {
    live_table: String,
    /// Whether the live table has row security that the copy lacks, so that every privilege is too much.
    pub(super) lacks_policies: bool,
    statements: Vec<String>,
}

/// Compares each table, which is now in the given schema, with the live table of its original name.
pub(super) async fn compare(
    session: &Session,
    copies: &[(&String, &StagedTable)],
) -> Result<Vec<ExcessRights>, Fault> {
    let schemas: Vec<_> = copies.iter().map(|(schema, _)| schema).collect();
    let names: Vec<_> = copies.iter().map(|(_, table)| &table.to_name).collect();
    let live_schemas: Vec<_> = copies.iter().map(|(_, table)| &table.schema).collect();
    let live_names: Vec<_> = copies.iter().map(|(_, table)| &table.name).collect();
    let sql = include_str!("excess_rights.sql");
    let rows = session
        .query(sql, &[&schemas, &names, &live_schemas, &live_names])
        .await?;
    let compared = rows.iter().map(|row| ExcessRights {
        live_table: row.get("live_table"),
        lacks_policies: row.get("lacks_policies"),
        statements: row.get("statements"),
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
    compared.retain(|excess| !excess.statements.is_empty());
    for excess in &compared {
        run(&session, CONTEXT, &excess.statements.concat()).await?;
    }
    if !compared.is_empty() {
        let names = join_names(compared.iter().map(|excess| &excess.live_table));
        restore.notes.add(format!(
            "privileges are left out, because they would give more access than the live tables do: {names}"
        ));
    }
    Ok(())
}
