//! Finds the deleted rows that belong to nobody, and that the rows which come back need.

use std::collections::{BTreeMap, BTreeSet};

use crate::binding::{RowValues, TableBinding};
use crate::link_map::RowKey;

/// Collects what some rows refer to, and the deleted rows that could be their parents. `T` names such a row.
#[derive(Debug)]
pub struct MissingParents<T> {
    needed: BTreeSet<RowKey>,
    /// The indexes in `deleted` of the rows with each key.
    by_key: BTreeMap<RowKey, Vec<usize>>,
    /// Each with its own references.
    deleted: Vec<Option<(T, Vec<RowKey>)>>,
}

impl<T> Default for MissingParents<T> {
    fn default() -> Self {
        Self {
            needed: BTreeSet::new(),
            by_key: BTreeMap::new(),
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
    /// Adds a row that comes back.
    pub fn add_child(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) {
        self.needed.extend(list_parents(binding, row));
    }

    /// Adds a deleted row that is no customer's.
    pub fn add_deleted(&mut self, name: T, binding: &mut TableBinding, row: &RowValues<'_>) {
        for key in binding.list_keys(row) {
            self.by_key.entry(key).or_default().push(self.deleted.len());
        }
        self.deleted.push(Some((name, list_parents(binding, row))));
    }

    /// Returns the deleted rows that must come back.
    #[must_use]
    pub fn finish(mut self) -> Vec<T> {
        let mut names = Vec::new();
        while let Some(key) = self.needed.pop_first() {
            for place in self.by_key.remove(&key).unwrap_or_default() {
                if let Some((name, parents)) = self.deleted[place].take() {
                    names.push(name);
                    self.needed.extend(parents);
                }
            }
        }
        names
    }
}
