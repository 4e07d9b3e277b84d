//! Tracks since when tables have had only insertions.
//!
//! The log does not say which row an update or a deletion *removes* from a table without a replica
//! identity. Until the first such change, complete points take the table from the log. Tables are known by
//! `schema.table`, as in the log.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_server::layout::WalPosition;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// For some tables, the position from which on no commit has removed a row.
pub(crate) type RemovalEnds = BTreeMap<String, WalPosition>;

/// A follower shares its removals with its maker of points.
pub(crate) type SharedRemovals = Arc<Mutex<Removals>>;

#[derive(Debug)]
pub(crate) struct Removals {
    ends: RemovalEnds,
    /// The end for all other tables. It is never before the follower's start.
    default_end: WalPosition,
    /// The tables that a point may have taken from the log.
    watched: BTreeSet<String>,
}

impl Removals {
    /// `inherited` must cover the log up to `start`.
    pub(super) fn new(start: WalPosition, inherited: RemovalEnds) -> Self {
        Self {
            ends: inherited,
            default_end: start,
            watched: BTreeSet::new(),
        }
    }

    /// Adds the removals of a read. Returns whether they spoil the points that have begun.
    pub(super) fn add(&mut self, ends: RemovalEnds) -> bool {
        let watched = self.watched.len();
        self.watched.retain(|table| !ends.contains_key(table));
        self.ends.extend(ends);
        self.watched.len() < watched
    }

    /// Returns whether a table has had only insertions since a position. If so, its next removal spoils
    /// the points that have begun.
    pub(crate) fn watch(&mut self, table: String, since: WalPosition) -> bool {
        let has_only_insertions = self.find_end(&table) <= since;
        if has_only_insertions {
            self.watched.insert(table);
        }
        has_only_insertions
    }

    /// Bounds the memory, once no point continues a layer that ends before `position`.
    pub(super) fn forget_before(&mut self, position: WalPosition) {
        if self.default_end <= position {
            self.default_end = position;
            self.ends.retain(|_, end| *end > position);
        }
    }

    /// Lists the ends that the next follower needs.
    pub(super) fn list_ends(&self, base: &DatabaseCatalog) -> RemovalEnds {
        let entries = base
            .relations
            .iter()
            .filter(|entry| entry.logs_only_insertions());
        let ends = entries.map(|entry| {
            let table = entry.layout.display_name();
            let end = self.find_end(&table);
            (table, end)
        });
        ends.collect()
    }

    fn find_end(&self, table: &str) -> WalPosition {
        self.ends.get(table).copied().unwrap_or(self.default_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_removal_from_a_watched_table_spoils_points() {
        let end_at = |position| RemovalEnds::from([("s.t".to_owned(), WalPosition(position))]);
        let mut removals = Removals::new(WalPosition(20), end_at(5));
        assert!(!removals.watch("s.unknown".to_owned(), WalPosition(10)));
        assert!(removals.watch("s.t".to_owned(), WalPosition(10)));
        assert!(removals.add(end_at(30)));
        assert!(!removals.watch("s.t".to_owned(), WalPosition(10)));
        assert!(!removals.add(end_at(40)));
        assert!(removals.watch("s.t".to_owned(), WalPosition(40)));
    }
}
