//! Checks whether the new names of restored tables are taken.

use holdfast_types::{ErrorCode, Fault, TableName};
use std::collections::{BTreeMap, BTreeSet};

use crate::PostgresMember;

/// Selects all names that a table cannot have: those of relations, types and statistics objects.
const NAMES: &str = include_str!("taken_names/names.sql");

/// See [`holdfast_source::LoggedSource::taken_endings`].
pub(crate) async fn taken_endings(
    member: &PostgresMember,
    tables: &[TableName],
    endings: &[String],
) -> Result<Vec<String>, Fault> {
    let mut by_database: BTreeMap<&str, Vec<&TableName>> = BTreeMap::new();
    for table in tables {
        by_database.entry(&table.database).or_default().push(table);
    }
    let mut taken = BTreeSet::new();
    for (database, tables) in by_database {
        let session = match member.control(database).await {
            Ok(session) => session,
            // The restore itself reports the missing database.
            Err(fault) if fault.code == ErrorCode::NotFound => continue,
            Err(fault) => return Err(fault),
        };
        let rows = session.query(NAMES, &[]).await?;
        let names: BTreeSet<String> = rows.iter().map(|row| row.get("qualified_name")).collect();
        let is_taken = |ending: &&String| {
            let name = |table: &&TableName| (*table).clone().with_ending(ending).table;
            tables.iter().any(|table| names.contains(&name(table)))
        };
        taken.extend(endings.iter().filter(is_taken).cloned());
    }
    Ok(taken.into_iter().collect())
}
