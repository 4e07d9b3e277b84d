//! Reports which of a backup's named tables exist on one member of a multi-member source.

use holdfast_postgres_layer::catalog::{relation_id, table_name};
use holdfast_postgres_schema::system_catalog::Database;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_source::{LoggedBackup, LoggedRelation};
use holdfast_types::{Position, Relation, RelationId, TableName, Target};
use std::collections::{BTreeMap, BTreeSet};

/// Builds a marker relation, which has no spans and no definition.
fn build_marker(id: RelationId, name: TableName) -> LoggedRelation {
    LoggedRelation {
        relation: Relation {
            id,
            name,
            created_at: Position::Lsn(holdfast_types::Lsn::ZERO),
            dropped_at: None,
            definition: Vec::new(),
        },
        spans: Vec::new(),
        settles: false,
    }
}

/// Returns a marker relation for each target name that matches a table in `database`. A marker has
/// no spans or definition, and only shows that the name exists. Returns `None` if nothing matches,
/// in which case the database is not part of the backup.
pub(crate) fn list_markers<'a>(
    backup: &LoggedBackup,
    database: &Database,
    layouts: impl Iterator<Item = &'a Layout>,
) -> Option<Vec<LoggedRelation>> {
    let names = match &backup.target {
        Target::Tables(names) if backup.partial => names,
        _ => return Some(Vec::new()),
    };
    let own = names.iter().filter(|name| name.database == database.name);
    let (mut patterns, tables): (Vec<&TableName>, Vec<&TableName>) =
        own.partition(|name| name.is_pattern());
    let mut tables: BTreeSet<&TableName> = tables.into_iter().collect();
    // A pattern for the whole database matches even if it is empty.
    let is_whole = patterns.iter().any(|name| name.table == "*");
    patterns.retain(|name| name.table != "*");
    let mut found: BTreeMap<Oid, TableName> = BTreeMap::new();
    for layout in layouts {
        let table = table_name(&database.name, layout);
        let before = patterns.len();
        patterns.retain(|name| !name.covers(&table));
        let is_named = tables.remove(&table);
        if is_named || patterns.len() < before {
            found.insert(layout.oid, table);
        }
    }
    let relations = found.into_iter();
    let relations = relations.map(|(oid, name)| build_marker(relation_id(database.oid, oid), name));
    let relations: Vec<LoggedRelation> = relations.collect();
    (is_whole || !relations.is_empty()).then_some(relations)
}
