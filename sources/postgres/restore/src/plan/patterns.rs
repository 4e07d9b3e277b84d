//! Reports the objects that match a pattern such as `shop.public.*` but that a table restore skips,
//! such as views and functions.

use holdfast_postgres_schema::{Entry, EntryId, Kind};
use holdfast_source::LoggedRestore;
use holdfast_types::{DatabaseName, Fault, TableName, Target};
use std::collections::{BTreeMap, BTreeSet};

use super::definitions::DatabaseSchema;
use crate::select::SelectedDatabase;
use crate::{Finding, join_names};

/// The maximum number of objects of one kind that a note lists. The rest are only counted.
const NAMED: usize = 10;

/// The kinds of objects that patterns do not restore.
pub(crate) const KINDS: [Kind; 6] = [
    Kind::View,
    Kind::MaterializedView,
    Kind::Function,
    Kind::Type,
    Kind::Sequence,
    Kind::ForeignTable,
];

/// Returns the objects that match a pattern, but are neither tables nor dependencies of a restored
/// table.
fn left_out<'a>(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &'a DatabaseSchema,
) -> Result<Vec<&'a Entry>, Fault> {
    let Target::Tables(names) = &restore.target else {
        return Ok(Vec::new());
    };
    let source: DatabaseName = database.source_name()?.to_owned();
    let patterns: Vec<&TableName> = names.iter().filter(|name| name.is_pattern()).collect();
    let made: BTreeSet<EntryId> = definitions
        .subset
        .entries
        .iter()
        .map(|entry| entry.id)
        .collect();
    let is_meant = |entry: &&Entry| {
        let Some(schema) = &entry.schema else {
            return false;
        };
        let name = TableName {
            database: source.clone(),
            table: format!("{schema}.{}", entry.name),
        };
        KINDS.contains(&entry.kind())
            && !made.contains(&entry.id)
            && patterns.iter().any(|pattern| pattern.covers(&name))
    };
    let entries = definitions.archive.entries.iter();
    Ok(entries.filter(is_meant).collect())
}

/// Returns the skipped objects as findings.
pub(crate) fn findings(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &DatabaseSchema,
) -> Result<Vec<Finding>, Fault> {
    let found = left_out(restore, database, definitions)?.into_iter();
    let what = "left out: only tables and their dependencies are restored";
    let found = found.map(|entry| Finding::remark(entry.display_name(), what));
    Ok(found.collect())
}

/// Summarises the skipped objects in one sentence, with counts and some names.
pub(crate) fn note(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &DatabaseSchema,
) -> Result<Option<String>, Fault> {
    let mut labels: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for entry in left_out(restore, database, definitions)? {
        let schema = entry.schema.as_deref().unwrap_or_default();
        let names = labels.entry(&entry.label).or_default();
        names.push(format!("{schema}.{}", entry.name));
    }
    let parts = labels.iter().map(|(label, names)| {
        let count = names.len();
        let label = label.to_lowercase();
        let more = if count > NAMED { ", …" } else { "" };
        let names = join_names(names.iter().take(NAMED));
        format!("{count} {label}s ({names}{more})")
    });
    let parts = parts.collect::<Vec<_>>().join(", ");
    Ok((!parts.is_empty())
        .then(|| format!("only tables and their dependencies are restored; left out: {parts}")))
}
