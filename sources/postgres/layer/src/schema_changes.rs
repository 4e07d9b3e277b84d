//! Names the objects whose definitions differ between two states of a database.

use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::{DefinitionMark, DefinitionState, ObjectKey};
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
        let tables = layouts.clone().filter(|layout| layout.handling.has_rows());
        Some(Self {
            marks: catalog.definitions.clone()?,
            names: layouts
                .map(|layout| (ObjectKey::new(PG_CLASS, layout.oid), layout.display_name()))
                .collect(),
            tables: tables
                .map(|layout| ObjectKey::new(PG_CLASS, layout.oid))
                .collect(),
        })
    }

    /// Returns the state that a later description shows.
    pub fn with_schema(&self, schema: &SchemaState) -> Self {
        let relations = schema
            .relations
            .iter()
            .map(|(oid, relation)| (ObjectKey::new(PG_CLASS, *oid), relation));
        let names = relations
            .clone()
            .map(|(key, relation)| (key, format!("{}.{}", relation.schema, relation.name)));
        Self {
            marks: DefinitionState {
                objects: schema.marks.clone(),
                ..self.marks.clone()
            },
            names: names.chain(schema.names.clone()).collect(),
            tables: relations
                .filter(|(_, relation)| relation.is_table)
                .map(|(key, _)| key)
                .collect(),
        }
    }

    /// Returns an object's mark, if the object exists.
    pub fn mark_of(&self, key: &ObjectKey) -> Option<DefinitionMark> {
        self.marks.objects.get(key).copied()
    }

    /// Lists the objects that have changed since an earlier state. Dropped tables come first.
    pub fn list_changes(&self, then: &Self) -> Vec<ChangedObject> {
        let describe = |key: ObjectKey| {
            let change = match (then.mark_of(&key), self.mark_of(&key)) {
                (Some(_), Some(_)) => SchemaChange::Altered,
                (None, _) => SchemaChange::Created,
                (Some(_), None) if then.tables.contains(&key) => SchemaChange::DroppedTable,
                (Some(_), None) => SchemaChange::Dropped,
            };
            ChangedObject {
                name: then.names.get(&key).or(self.names.get(&key)).cloned(),
                key,
                change,
            }
        };
        let keys = self.marks.changed_since(&then.marks);
        let mut changes: Vec<ChangedObject> = keys.into_iter().map(describe).collect();
        changes.sort_by_key(|object| object.change != SchemaChange::DroppedTable);
        changes
    }

    /// Returns what has changed since an earlier state, by the objects' names.
    pub fn changes_since(&self, then: &Self) -> BTreeMap<String, SchemaChange> {
        name_changes(self.list_changes(then).iter())
    }
}

/// An object whose definition has changed.
#[derive(Debug, Clone)]
pub struct ChangedObject {
    pub key: ObjectKey,
    /// The object's name before the change, or else its name after the change.
    pub name: Option<String>,
    pub change: SchemaChange,
}

impl ChangedObject {
    pub fn display_name(&self) -> &str {
        self.name.as_deref().unwrap_or(self.key.describe())
    }
}

/// Names the first of some objects, as a summary has them.
pub fn name_changes<'a>(
    objects: impl Iterator<Item = &'a ChangedObject>,
) -> BTreeMap<String, SchemaChange> {
    let mut named = BTreeMap::new();
    for object in objects.take(MAX_OBJECTS) {
        // Of two objects with one name, the first counts.
        let name = object.display_name().to_owned();
        named.entry(name).or_insert(object.change);
    }
    named
}
