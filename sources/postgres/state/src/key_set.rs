//! The keys to which the reading of a table is limited.

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_layer::rows::{relation_range, row_key};
use holdfast_postgres_log::fold::FoldedRows;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::{LayerReader, RowBatch, successor};
use holdfast_types::{Fault, KeyRange};
use std::collections::BTreeSet;
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// The number of keys that are kept in memory. Whoever needs more reads the whole table.
const MAX_KEYS: usize = 100_000;

/// The size of the filter, which has ten bits for each of the most keys.
const FILTER_WORDS: usize = 1 << 14;

/// Seeking one key in a layer costs about as much as reading this many bytes of its changes.
const SEEK_BYTES: u64 = 256 << 10;

/// The number of keys that are sought in a layer at once.
const SEEKS_AT_ONCE: usize = 8;

/// Some keys of one table.
#[derive(Debug, Clone, Default)]
pub struct KeySet {
    keys: BTreeSet<Key>,
    /// A bit for the hash of each key, which rules most others out. It is empty without keys.
    filter: Vec<u64>,
}

/// Returns the word of the filter that has a key's bit, and that bit.
fn find_bit(key: &[u8]) -> (usize, u64) {
    let hash = XxHash3_64::oneshot(key);
    ((hash >> 32) as usize % FILTER_WORDS, 1 << (hash % 64))
}

impl FromIterator<Key> for KeySet {
    fn from_iter<I: IntoIterator<Item = Key>>(keys: I) -> Self {
        let mut all = Self::default();
        for key in keys {
            all.insert(&key);
        }
        all
    }
}

impl KeySet {
    /// Collects the keys of some changes. Returns `None` if they are too many. Blocking.
    pub fn of_changes(mut changes: FoldedRows) -> Result<Option<Self>, Fault> {
        let mut keys = Self::default();
        while let Some(entry) = changes.next_entry()? {
            keys.insert(&entry.version.key);
            if keys.is_too_large() {
                return Ok(None);
            }
        }
        Ok(Some(keys))
    }

    /// Adds a copy, because the key may share the memory of many rows.
    pub(crate) fn insert(&mut self, key: &Key) {
        let (word, bit) = find_bit(key.bytes());
        self.filter.resize(FILTER_WORDS, 0);
        self.filter[word] |= bit;
        self.keys.insert(Key::from_own(key.bytes().to_vec().into()));
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        let (word, bit) = find_bit(key);
        self.filter.get(word).is_some_and(|word| word & bit != 0) && self.keys.contains(key)
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.keys.len() > MAX_KEYS
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// Streams the changes that a layer has for these keys of a table.
    pub(crate) fn read_changes<'a>(
        self: &Arc<Self>,
        layer: &'a LayerCatalog,
        table: Oid,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxStream<'a, Result<RowBatch, Fault>> {
        let read = move |range| layer_reader.rows(layer.layer, &layer.catalog.rows, range);
        let changes = layer.relation(table).and_then(|entry| entry.changes);
        if changes.is_some_and(|changes| changes.bytes > self.keys.len() as u64 * SEEK_BYTES) {
            let starts: Vec<_> = self.iter().map(|key| row_key(table, key)).collect();
            let seeks = stream::iter(starts).map(move |start| {
                let end = successor(&start);
                read(KeyRange { start, end }).try_concat()
            });
            return seeks.buffered(SEEKS_AT_ONCE).boxed();
        }
        let keys = Arc::clone(self);
        let batches = read(relation_range(table)).map_ok(move |mut batch| {
            batch.retain(|row| keys.contains(row.key.get(size_of::<Oid>()..).unwrap_or_default()));
            batch
        });
        batches.boxed()
    }
}
