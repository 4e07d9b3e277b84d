//! Names the objects whose definitions differ between two states of a database.

use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::{DefinitionState, ObjectKey};
use holdfast_types::changes::SchemaChange;
use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::DatabaseCatalog;
use crate::description::SchemaState;

/// The number of objects that are named. Dropped tables come first.
const MAX_OBJECTS: usize = 100;

/// The marks of a database's objects, and the names that are known.
#[derive(Debug, Clone)]
pub struct NamedMarks {
    marks: DefinitionState,
    names: BTreeMap<ObjectKey, String>,
    tables: BTreeSet<ObjectKey>,
}

impl NamedMarks {
    /// Returns `None` for a layer without marks.
    pub fn of_layer(catalog: &DatabaseCatalog) -> Option<Self> {
        let layouts = catalog.relations.iter().map(|entry| &entry.layout);
        let tables = layouts.clone().filter(|it| it.handling.has_rows());
        Some(Self {
            marks: catalog.definitions.clone()?,
            names: layouts
                .map(|it| (ObjectKey::new(PG_CLASS, it.oid), it.display_name()))
                .collect(),
            tables: tables.map(|it| ObjectKey::new(PG_CLASS, it.oid)).collect(),
        })
    }

    /// Returns the state that a later description shows.
    pub fn with_schema(&self, schema: &SchemaState) -> Self {
        let relations = schema
            .relations
            .iter()
            .map(|(oid, it)| (ObjectKey::new(PG_CLASS, *oid), it));
        let names = relations
            .clone()
            .map(|(key, it)| (key, format!("{}.{}", it.schema, it.name)));
        Self {
            marks: DefinitionState {
                objects: schema.marks.clone(),
                ..self.marks.clone()
            },
            names: names.chain(schema.names.clone()).collect(),
            tables: relations
                .filter(|(_, it)| it.is_table)
                .map(|(key, _)| key)
                .collect(),
        }
    }

    /// Returns what has changed since an earlier state.
    pub fn changes_since(&self, then: &Self) -> BTreeMap<String, SchemaChange> {
        let describe = |key: ObjectKey| {
            let has = |state: &Self| state.marks.objects.contains_key(&key);
            let change = match (has(then), has(self)) {
                (true, true) => SchemaChange::Altered,
                (false, _) => SchemaChange::Created,
                (true, false) if then.tables.contains(&key) => SchemaChange::DroppedTable,
                (true, false) => SchemaChange::Dropped,
            };
            let name = then.names.get(&key).or(self.names.get(&key));
            (
                name.map_or(key.describe(), String::as_str).to_owned(),
                change,
            )
        };
        let mut changes = Vec::from_iter(
            self.marks
                .changed_since(&then.marks)
                .into_iter()
                .map(describe),
        );
        changes.sort_by_key(|(_, change)| *change != SchemaChange::DroppedTable);
        // Of two objects with one name, the dropped table counts.
        changes.into_iter().take(MAX_OBJECTS).rev().collect()
    }
}
