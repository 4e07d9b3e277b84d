//! Sorts one side of a scan by key, and notices rows that share a key.
//!
//! A damaged index lets a primary key have duplicates, for example after a collation has changed. The sorted
//! entries have each key only once, so they cannot describe such a table.

use holdfast_postgres_log::fold::{Fold, FoldEntry, KeepVersions, NetChanges};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;

/// Takes an entry for each row of a table. All methods block.
pub(super) struct KeySorter {
    fold: Fold,
    rows: u64,
}

/// An entry for each key of a table.
#[derive(Clone)]
pub(super) struct SortedKeys {
    pub(super) entries: NetChanges,
    pub(super) has_duplicates: bool,
}

impl KeySorter {
    pub(super) fn new(scratch: &ScratchDir, directory: &str) -> Result<Self, Fault> {
        let fold = new_fold(scratch, KeepVersions::Last, directory)?;
        Ok(Self { fold, rows: 0 })
    }

    pub(super) fn put(&mut self, entry: FoldEntry) -> Result<(), Fault> {
        self.rows += 1;
        self.fold.put(entry)
    }

    pub(super) fn finish(self) -> Result<SortedKeys, Fault> {
        let entries = self.fold.finish()?;
        Ok(SortedKeys {
            has_duplicates: entries.entries() < self.rows,
            entries,
        })
    }
}
