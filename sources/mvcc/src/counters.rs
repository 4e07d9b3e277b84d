//! Counters of the data that a member has served since it started. They reveal repeated work from
//! the source's side.

use holdfast_types::{ByteCount, RelationId, RowCount};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of one relation since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RelationCount {
    /// The number of row versions read.
    pub rows_read: RowCount,
    /// The size of the keys and values read.
    pub bytes_read: ByteCount,
    /// The number of row versions written or loaded.
    pub rows_written: RowCount,
    /// The size of the keys and values written or loaded.
    pub bytes_written: ByteCount,
}

/// Counters by relation.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    relations: Mutex<BTreeMap<RelationId, RelationCount>>,
    commits: AtomicU64,
}

impl Counters {
    pub(crate) fn read(&self, relation: RelationId, rows: u64, bytes: u64) {
        let mut relations = self.relations();
        let count = relations.entry(relation).or_default();
        count.rows_read += RowCount(rows);
        count.bytes_read += ByteCount(bytes);
    }

    pub(crate) fn written(&self, relation: RelationId, rows: u64, bytes: u64) {
        let mut relations = self.relations();
        let count = relations.entry(relation).or_default();
        count.rows_written += RowCount(rows);
        count.bytes_written += ByteCount(bytes);
    }

    pub(crate) fn committed(&self, transactions: u64) {
        self.commits.fetch_add(transactions, Ordering::Relaxed);
    }

    pub(crate) fn commits(&self) -> u64 {
        self.commits.load(Ordering::Relaxed)
    }

    pub(crate) fn all(&self) -> BTreeMap<RelationId, RelationCount> {
        self.relations().clone()
    }

    fn relations(&self) -> MutexGuard<'_, BTreeMap<RelationId, RelationCount>> {
        self.relations.lock()
    }
}
