//! Collects the keys of a span's tuple files until their indexes are written.

use holdfast_format::{BlockKeys, KeyIndexWriter};
use holdfast_source::TupleKey;
use holdfast_types::ObjectRef;
use std::collections::BTreeMap;

/// Up to this many bytes of rows are read about as fast without an index.
const MIN_INDEXED_BYTES: u64 = 2 << 20;

/// The rows after which a span's indexes are written. Each takes about four bytes of memory.
const MAX_PENDING_ROWS: u64 = 4 << 20;

/// The same for blocks, each of which takes a bit in every page.
const MAX_PENDING_BLOCKS: usize = 2048;

/// The tuple files of one table that have no index yet.
pub(super) struct PendingIndex {
    pub(super) writer: KeyIndexWriter,
    /// The file that was added last.
    pub(super) last: ObjectRef,
    bytes: u64,
}

/// The tuple files of a span that have no index yet.
#[derive(Default)]
pub(super) struct PendingIndexes {
    tables: BTreeMap<TupleKey, PendingIndex>,
    rows: u64,
    blocks: usize,
}

impl PendingIndexes {
    pub(super) fn add_file(&mut self, key: TupleKey, file: &ObjectRef, blocks: Vec<BlockKeys>) {
        self.rows += file.rows.0;
        self.blocks += blocks.len();
        let index = self
            .tables
            .entry(key)
            .or_insert_with_key(|key| PendingIndex {
                writer: KeyIndexWriter::new(key.columns.clone()),
                last: file.clone(),
                bytes: 0,
            });
        index.writer.add_file(file.digest, blocks);
        index.bytes += file.logical.0;
        index.last.clone_from(file);
    }

    pub(super) fn is_full(&self) -> bool {
        self.rows >= MAX_PENDING_ROWS || self.blocks >= MAX_PENDING_BLOCKS
    }

    /// Returns the indexes that are worth writing, and forgets all files.
    pub(super) fn take(&mut self) -> Vec<PendingIndex> {
        let indexes = std::mem::take(self).tables.into_values();
        indexes
            .filter(|index| index.bytes > MIN_INDEXED_BYTES)
            .collect()
    }
}
