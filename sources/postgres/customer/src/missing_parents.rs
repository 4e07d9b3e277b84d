//! Finds the deleted rows that belong to nobody, and that the rows which come back need. Such a row brings its own
//! deleted children, as a user does the device for their second factor.

use std::collections::{BTreeMap, BTreeSet};

use crate::binding::{RowValues, TableBinding};
use crate::link_map::RowKey;

/// Collects what some rows refer to, and the deleted rows that could be their parents. `T` names such a row.
#[derive(Debug)]
pub struct MissingParents<T> {
    needed: BTreeSet<RowKey>,
    /// The people whose memberships come back.
    members: BTreeSet<RowKey>,
    /// The indexes in `deleted` of the rows with each key.
    by_key: BTreeMap<RowKey, Vec<usize>>,
    /// The same for the rows that refer to each key.
    by_parent: BTreeMap<RowKey, Vec<usize>>,
    deleted: Vec<Option<DeletedRow<T>>>,
}

#[derive(Debug)]
struct DeletedRow<T> {
    name: T,
    keys: Vec<RowKey>,
    parents: Vec<RowKey>,
    lets_in: bool,
}

/// A deleted row that must come back.
pub struct MissingParent<T> {
    pub name: T,
    /// Whether it is a login or a membership that only comes back because rows refer to it.
    pub is_closed_account: bool,
}

impl<T> Default for MissingParents<T> {
    fn default() -> Self {
        Self {
            needed: BTreeSet::new(),
            members: BTreeSet::new(),
            by_key: BTreeMap::new(),
            by_parent: BTreeMap::new(),
            deleted: Vec::new(),
        }
    }
}

fn list_parents(binding: &mut TableBinding, row: &RowValues<'_>) -> Vec<RowKey> {
    let references = binding
        .list_references(row, true)
        .into_iter()
        .map(|(_, key)| key);
    references
        .filter(|key| binding.map.targets[key.target].is_unique)
        .collect()
}

impl<T> MissingParents<T> {
    /// Adds a row that comes back. If it `may_detach`, it does without the people whom it names optionally.
    pub fn add_child(&mut self, binding: &mut TableBinding, row: &RowValues<'_>, may_detach: bool) {
        for (link, key) in binding.list_references(row, true) {
            let map = &binding.map;
            let target = &map.targets[key.target];
            if map.links[link].is_membership {
                self.members.insert(key.clone());
            }
            let is_spared = may_detach && map.links[link].leaves_null && map.lets_in(target.table);
            if target.is_unique && !is_spared {
                self.needed.insert(key);
            }
        }
    }

    /// Adds a deleted row that is no customer's.
    pub fn add_deleted(&mut self, name: T, binding: &mut TableBinding, row: &RowValues<'_>) {
        let keys = binding.list_keys(row);
        let parents = list_parents(binding, row);
        for key in &keys {
            self.by_key
                .entry(key.clone())
                .or_default()
                .push(self.deleted.len());
        }
        if !binding.map.is_shared(binding.table) {
            for key in &parents {
                self.by_parent
                    .entry(key.clone())
                    .or_default()
                    .push(self.deleted.len());
            }
        }
        self.deleted.push(Some(DeletedRow {
            name,
            keys,
            parents,
            lets_in: binding.map.lets_in(binding.table),
        }));
    }

    /// Returns the deleted rows that must come back.
    #[must_use]
    pub fn finish(mut self) -> Vec<MissingParent<T>> {
        let mut names = Vec::new();
        let needed = self.needed.iter();
        let mut pending: Vec<usize> = needed
            .filter_map(|key| self.by_key.remove(key))
            .flatten()
            .collect();
        while let Some(place) = pending.pop() {
            if let Some(row) = self.deleted[place].take() {
                let is_member = row.keys.iter().any(|key| self.members.contains(key));
                names.push(MissingParent {
                    name: row.name,
                    is_closed_account: row.lets_in
                        && !is_member
                        && row.keys.iter().any(|key| self.needed.contains(key)),
                });
                pending.extend(
                    row.parents
                        .iter()
                        .filter_map(|key| self.by_key.remove(key))
                        .flatten(),
                );
                pending.extend(
                    row.keys
                        .iter()
                        .filter_map(|key| self.by_parent.remove(key))
                        .flatten(),
                );
            }
        }
        names
    }
}
