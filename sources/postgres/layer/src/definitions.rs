//! Reads the definitions of the objects in a layer, without contacting the server.

use holdfast_postgres_schema::pg_dump::text::readable;
use holdfast_postgres_schema::{Archive, Entry, EntryId, Kind};
use holdfast_source::{LayerReader, ObjectDefinition};
use holdfast_types::{Fault, RelationId};
use std::collections::BTreeMap;

use crate::catalog::DatabaseCatalog;

/// See [`holdfast_source::LoggedSource::definitions`].
pub async fn definitions(layer_reader: &dyn LayerReader) -> Result<Vec<ObjectDefinition>, Fault> {
    let Some(last) = layer_reader.layers().checked_sub(1) else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for bytes in layer_reader.catalogs(last).await? {
        let catalog = DatabaseCatalog::decode(&bytes)?;
        let schema = layer_reader.blob(last, &catalog.schema).await?;
        found.extend(of_database(&catalog, &Archive::parse(&schema)?));
    }
    Ok(found)
}

fn of_database(catalog: &DatabaseCatalog, archive: &Archive) -> Vec<ObjectDefinition> {
    let mut objects = Vec::new();
    let mut places: BTreeMap<EntryId, (usize, &Entry)> = BTreeMap::new();
    for entry in archive.entries.iter().filter(|entry| is_object(entry)) {
        places.insert(entry.id, (objects.len(), entry));
        objects.push(ObjectDefinition {
            relation: if entry.is_relation(entry.oid) {
                catalog.relation_id(entry.oid)
            } else {
                RelationId(0)
            },
            database: catalog.facts.name.clone(),
            schema: entry.schema.clone().unwrap_or_default(),
            name: entry.name.clone(),
            kind: entry.label.to_lowercase(),
            statement: readable(entry.definition.trim()).into_owned(),
            owner: entry.owner.clone().unwrap_or_default(),
            grants: String::new(),
        });
    }
    for entry in &archive.entries {
        let needs = entry.needs.iter().filter_map(|id| places.get(id));
        let home = match entry.kind() {
            Kind::Rights => needs.clone().next(),
            _ if is_object(entry) => None,
            _ => needs.clone().find(|(_, table)| is_part_of(entry, table)),
        };
        let Some(object) = home.and_then(|(place, _)| objects.get_mut(*place)) else {
            continue;
        };
        let text = match entry.kind() {
            Kind::Rights => &mut object.grants,
            _ => &mut object.statement,
        };
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&readable(entry.definition.trim()));
    }
    objects
}

/// Whether an entry is listed as its own object, and not as part of another.
fn is_object(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Schema
            | Kind::Table
            | Kind::ForeignTable
            | Kind::Sequence
            | Kind::View
            | Kind::MaterializedView
            | Kind::Type
            | Kind::Function
    )
}

/// Whether an entry that depends on `relation` is part of it. pg_dump prefixes the name of a
/// constraint, trigger or policy with the table's name.
fn is_part_of(entry: &Entry, relation: &Entry) -> bool {
    let is_named_by_it = || {
        let rest = entry.name.strip_prefix(relation.name.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let is_here = entry.schema == relation.schema;
    match entry.kind() {
        Kind::Index => is_here,
        Kind::Constraint | Kind::ForeignKey => is_here && is_named_by_it(),
        Kind::Other => {
            let part_labels = [
                "DEFAULT",
                "TRIGGER",
                "POLICY",
                "ROW SECURITY",
                "RULE",
                "TABLE ATTACH",
            ];
            is_here && part_labels.contains(&entry.label.as_str()) && is_named_by_it()
        }
        _ => false,
    }
}
