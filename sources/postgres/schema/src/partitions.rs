//! Partitions that are restored without their partitioned table.

use holdfast_postgres_server::layout::Oid;
use std::collections::BTreeSet;

use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId};

/// A chosen partition whose parent is not chosen.
#[derive(Debug, Clone, Copy)]
pub struct LonePartition<'a> {
    pub table: &'a Entry,
    pub parent: &'a Entry,
    /// The entry that attaches the one to the other.
    pub attachment: &'a Entry,
}

impl Archive {
    /// Finds the chosen partitions whose parents are not chosen.
    pub fn find_lone_partitions(&self, chosen: &BTreeSet<Oid>) -> Vec<LonePartition<'_>> {
        let by_id = self.by_id();
        let mut lone = Vec::new();
        for attachment in self
            .entries
            .iter()
            .filter(|entry| entry.label == "TABLE ATTACH")
        {
            let needs = attachment
                .needs
                .iter()
                .filter_map(|need| by_id.get(need).copied());
            let tables: Vec<&Entry> = needs.filter(|need| need.is_table()).collect();
            // The entry has the partition's name.
            let is_partition = |table: &&&Entry| {
                (&table.schema, &table.name) == (&attachment.schema, &attachment.name)
            };
            let table = tables.iter().find(is_partition);
            let parent = tables.iter().find(|table| !is_partition(table));
            if let (Some(table), Some(parent)) = (table, parent)
                && chosen.contains(&table.oid)
                && !chosen.contains(&parent.oid)
            {
                lone.push(LonePartition {
                    table,
                    parent,
                    attachment,
                });
            }
        }
        lone
    }

    /// Makes each [lone partition](Self::find_lone_partitions) a table of its own.
    pub fn detach_partitions(&mut self, chosen: &BTreeSet<Oid>) {
        let lone = self.find_lone_partitions(chosen);
        let partitions: BTreeSet<EntryId> =
            lone.iter().map(|partition| partition.table.id).collect();
        let parents: BTreeSet<EntryId> = lone.iter().map(|partition| partition.parent.id).collect();
        let needs_one = |entry: &Entry, tables: &BTreeSet<EntryId>| {
            entry.needs.iter().any(|need| tables.contains(need))
        };
        // A partition's indexes and constraints depend on those of its parent.
        let mut of_parents = parents.clone();
        for entry in &self.entries {
            if ["INDEX", "CONSTRAINT"].contains(&entry.label.as_str()) && needs_one(entry, &parents)
            {
                of_parents.insert(entry.id);
            }
        }
        self.entries.retain(|entry| {
            let is_attachment = ["TABLE ATTACH", "INDEX ATTACH"].contains(&entry.label.as_str());
            !(is_attachment && needs_one(entry, &partitions) && needs_one(entry, &parents))
        });
        for entry in &mut self.entries {
            let is_own =
                ["INDEX", "CONSTRAINT", "CHECK CONSTRAINT"].contains(&entry.label.as_str());
            if partitions.contains(&entry.id) || is_own && needs_one(entry, &partitions) {
                entry.needs.retain(|need| !of_parents.contains(need));
            }
        }
    }
}
