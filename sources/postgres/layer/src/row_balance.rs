//! Checks that a table ends with as many rows as its base had, plus insertions, less deletions.
//!
//! To apply an update of a key, a reader needs the old key. If a table had no replica identity for
//! a while, the log lacks the old key, and `test_decoding` gives no sign of that. The update then
//! leaves the old row behind. Only the earlier rows can reveal the extra row, so the code that
//! merges the base rows with the changes keeps this balance. Each base row has a *surplus*, and so
//! do the changes. All surpluses must add up to zero.

use holdfast_postgres_log::fold::{ChangedKeys, KeyCursor, NetChanges};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_types::Fault;

use std::collections::BTreeMap;

use crate::lineage::{Base, LayerCatalog};

/// The keys and the number of rows in some changes, which may be of several tables.
#[derive(Debug)]
pub struct CountedChanges {
    keys: ChangedKeys,
    rows: BTreeMap<Oid, i64>,
}

impl CountedChanges {
    /// Reads the changes twice. Blocking.
    pub fn of(changes: &NetChanges) -> Result<Self, Fault> {
        Ok(Self {
            keys: changes.touched()?,
            rows: changes.count_live_rows()?,
        })
    }
}

/// Compares the state at the end of the base's layer with a later one.
#[derive(Debug)]
pub struct RowBalance {
    /// The changes that make page ranges exact.
    pub first: CountedChanges,
    /// The changes in `first`, and all later changes.
    pub all: CountedChanges,
}

impl RowBalance {
    /// Begins to weigh a block of base rows.
    pub fn scale(&self) -> BaseRowScale<'_> {
        BaseRowScale {
            first: self.first.keys.cursor(),
            all: self.all.keys.cursor(),
        }
    }

    /// Returns the surplus of the changes, which should add `net_rows`.
    pub fn weigh_changes(&self, table: Oid, net_rows: i64) -> i64 {
        let rows = |changes: &CountedChanges| changes.rows.get(&table).copied().unwrap_or_default();
        rows(&self.all) - rows(&self.first) - net_rows
    }
}

/// Weighs base rows, fastest in the order of their keys.
pub struct BaseRowScale<'a> {
    first: KeyCursor<'a>,
    all: KeyCursor<'a>,
}

impl BaseRowScale<'_> {
    /// Returns the surplus of a base row that the changes replace. Others have none. Blocking.
    pub fn weigh(&mut self, table: Oid, key: &[u8]) -> Result<i64, Fault> {
        let has = |keys: &mut KeyCursor<'_>| keys.contains(table, key).map(i64::from);
        Ok(has(&mut self.first)? - has(&mut self.all)?)
    }
}

/// Returns the rows that the layers at `places` add to a table's base, if all of them have counted.
pub fn sum_net_rows(
    layers: &[LayerCatalog],
    table: Oid,
    base: &Base,
    places: &[usize],
) -> Option<i64> {
    let later = places.iter().filter(|place| *base != Base::Spans(**place));
    later
        .map(|place| layers.get(*place)?.relation(table)?.net_rows)
        .sum()
}

/// Returns an error unless a table's surplus is zero.
pub fn check_surplus(layout: &Layout, surplus: i64) -> Result<(), Fault> {
    let table = layout.display_name();
    let what = match surplus {
        0 => return Ok(()),
        1.. if layout.is_multiset() => {
            "more rows than it had: the log deletes rows that the backup does not have"
        }
        1.. => {
            "more rows than it had: keys were updated while it had no replica identity, and those rows are there under their old keys too"
        }
        _ => "fewer rows than its changes add up to",
    };
    let message = format!(
        "table {} has {} {what}",
        table.escape_debug(),
        surplus.abs()
    );
    Err(Fault::precondition(message).hint("take an incremental with --compare, and use that"))
}
