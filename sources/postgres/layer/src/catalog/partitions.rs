//! The partitions of a layer's tables.

use holdfast_postgres_server::layout::Oid;
use std::collections::BTreeMap;

use super::{DatabaseCatalog, RelationEntry};

/// A database's partitions, grouped by parent.
#[derive(Debug)]
pub struct Partitions<'a> {
    attached: BTreeMap<Oid, Vec<Oid>>,
    entries: BTreeMap<Oid, &'a RelationEntry>,
    /// The names of the tables that could not be read.
    unread: BTreeMap<Oid, &'a str>,
}

impl<'a> Partitions<'a> {
    /// Indexes all partitions in a layer.
    #[must_use]
    pub fn new(catalog: &'a DatabaseCatalog) -> Self {
        let mut attached: BTreeMap<Oid, Vec<Oid>> = BTreeMap::new();
        for (partition, parent) in &catalog.partitions {
            attached.entry(*parent).or_default().push(*partition);
        }
        let entries = catalog.relations.iter();
        let unread = catalog.left_out.unread_ids.iter();
        Self {
            attached,
            entries: entries.map(|entry| (entry.layout.oid, entry)).collect(),
            unread: unread.map(|(oid, name)| (*oid, name.as_str())).collect(),
        }
    }

    /// Returns a relation's partitions at all levels.
    #[must_use]
    pub fn of(&self, relation: Oid) -> Vec<&'a RelationEntry> {
        let partitions = self.ids(relation).into_iter();
        partitions
            .filter_map(|oid| self.entries.get(&oid).copied())
            .collect()
    }

    /// Returns the names of a relation's partitions that the layer omits because they could not be
    /// read.
    #[must_use]
    pub fn unread(&self, relation: Oid) -> Vec<&'a str> {
        let partitions = self.ids(relation).into_iter();
        partitions
            .filter_map(|oid| self.unread.get(&oid).copied())
            .collect()
    }

    fn ids(&self, relation: Oid) -> Vec<Oid> {
        let mut found = vec![relation];
        let mut next = 0;
        while let Some(parent) = found.get(next) {
            let attached = self.attached.get(parent);
            found.extend(attached.into_iter().flatten());
            next += 1;
        }
        found.split_off(1)
    }
}
