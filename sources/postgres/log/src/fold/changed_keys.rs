//! Tests whether a key changed, in bounded memory.

use bytes::Bytes;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::sync::Arc;
use twox_hash::XxHash3_64;

use super::record::Op;
use super::run::{RunReader, SortedRun};
use crate::key::Key;

/// The memory limit of the index over a fold's file, in bytes. Beyond it, the index becomes
/// coarser.
pub(crate) const TOUCHED_INDEX_MEMORY: usize = 8 << 20;

/// The maximum size of the Bloom filter, which answers most lookups without reading the file. It
/// covers 8 million keys, and beyond them more lookups read the file.
pub(crate) const TOUCHED_FILTER_MEMORY: u64 = 16 << 20;

/// The minimum distance between two index entries, in bytes of the file. A lookup reads about that
/// much, from the page cache, so keys may come in any order.
const STRIDE: u64 = 2 << 10;

/// The bytes that a lookup reads at once.
const READ_AHEAD: usize = 4 << 10;

/// Filter bits per key.
const BITS_PER_KEY: u64 = 16;

/// The number of filter bits that each key sets. The bits lie in one word, so a lookup costs one
/// cache miss.
const PROBES: u32 = 5;

/// The set of changed keys: an in-memory Bloom filter in front of the fold's indexed file.
#[derive(Debug)]
pub struct ChangedKeys {
    run: Arc<SortedRun>,
    truncated: BTreeSet<Oid>,
    filter: Vec<u64>,
    /// The first key and the offset of each block.
    index: Vec<(Oid, Key, u64)>,
}

/// A series of lookups. If the keys ascend, each lookup continues where the previous lookup
/// stopped.
#[derive(Debug)]
pub struct KeyCursor<'a> {
    keys: &'a ChangedKeys,
    reader: RunReader,
    /// The block and the key of the last lookup. The reader is at the first entry that is not less.
    block: Option<usize>,
    last: (Oid, Vec<u8>),
}

impl ChangedKeys {
    pub(super) fn build(run: Arc<SortedRun>, truncated: BTreeSet<Oid>) -> Result<Self, Fault> {
        let words = (run.entries() * BITS_PER_KEY / 64 + 1).min(TOUCHED_FILTER_MEMORY / 8);
        let mut touched = Self {
            truncated,
            filter: vec![0; usize::try_from(words).unwrap_or(usize::MAX)],
            index: Vec::new(),
            run: Arc::clone(&run),
        };
        let mut reader = RunReader::new(run, 0);
        let mut stride = STRIDE;
        let mut next_block = 0;
        let mut index_bytes = 0;
        loop {
            let offset = reader.position();
            let Some((relation, key)) = reader.peek_key()? else {
                return Ok(touched);
            };
            let (place, bits) = touched.place_of(relation, key);
            if let Some(word) = touched.filter.get_mut(place) {
                *word |= bits;
            }
            if offset >= next_block {
                index_bytes += key.len() + size_of::<(Oid, Key, u64)>();
                let key = Key::from_own(Bytes::copy_from_slice(key));
                touched.index.push((relation, key, offset));
                if index_bytes > TOUCHED_INDEX_MEMORY {
                    index_bytes = touched.thin_out();
                    stride *= 2;
                }
                next_block = offset + stride;
            }
            reader.skip()?;
        }
    }

    /// Whether no key has changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.run.entries() == 0
    }

    /// Whether a row of an older layer is obsolete, because its key changed or its relation was
    /// truncated. Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub fn contains(&self, relation: Oid, key: &Key) -> Result<bool, Fault> {
        self.cursor().contains(relation, key.bytes())
    }

    /// Returns the last change to a key, or `None` if it did not change. Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub fn find(&self, relation: Oid, key: &Key) -> Result<Option<Op>, Fault> {
        let mut cursor = self.cursor();
        if !cursor.seek(relation, key.bytes())? {
            return Ok(None);
        }
        Ok(cursor.reader.next()?.map(|entry| entry.op))
    }

    pub fn cursor(&self) -> KeyCursor<'_> {
        KeyCursor {
            keys: self,
            reader: RunReader::new(Arc::clone(&self.run), 0).with_read_ahead(READ_AHEAD),
            block: None,
            last: (Oid(0), Vec::new()),
        }
    }

    /// Drops every second index entry. Returns the size of the remaining ones in bytes.
    fn thin_out(&mut self) -> usize {
        let mut is_kept = false;
        self.index.retain(|_| {
            is_kept = !is_kept;
            is_kept
        });
        let entry = size_of::<(Oid, Key, u64)>();
        self.index
            .iter()
            .map(|(_, key, _)| key.bytes().len() + entry)
            .sum()
    }

    /// Returns the filter word of a key, and its bits there.
    fn place_of(&self, relation: Oid, key: &[u8]) -> (usize, u64) {
        let hash = XxHash3_64::oneshot_with_seed(u64::from(relation.0), key);
        let word = ((hash >> 32) * self.filter.len() as u64) >> 32;
        let bits = (0..PROBES).fold(0, |bits, probe| bits | 1 << (hash >> (6 * probe) & 63));
        (usize::try_from(word).unwrap_or_default(), bits)
    }
}

impl KeyCursor<'_> {
    /// See [`ChangedKeys::contains`].
    pub fn contains(&mut self, relation: Oid, key: &[u8]) -> Result<bool, Fault> {
        Ok(self.keys.truncated.contains(&relation) || self.seek(relation, key)?)
    }

    /// Returns whether a key has an entry. If so, the reader is at it.
    fn seek(&mut self, relation: Oid, key: &[u8]) -> Result<bool, Fault> {
        let (place, bits) = self.keys.place_of(relation, key);
        if self
            .keys
            .filter
            .get(place)
            .is_none_or(|word| word & bits != bits)
        {
            return Ok(false);
        }
        let index = &self.keys.index;
        let target = (relation, key);
        let is_reached =
            |(relation, key, _): &(Oid, Key, u64)| (*relation, &key.bytes()[..]) <= target;
        let is_near = |block: usize| index.get(block + 2).is_none_or(|entry| !is_reached(entry));
        match &mut self.block {
            Some(block) if (self.last.0, self.last.1.as_slice()) <= target && is_near(*block) => {
                *block += usize::from(index.get(*block + 1).is_some_and(is_reached));
            }
            block => {
                *block = index.partition_point(is_reached).checked_sub(1);
                let Some((.., offset)) = block.and_then(|block| index.get(block)) else {
                    return Ok(false);
                };
                self.reader.move_to(*offset);
            }
        }
        self.last.0 = relation;
        key.clone_into(&mut self.last.1);
        while let Some(found) = self.reader.peek_key()? {
            if found >= target {
                return Ok(found == target);
            }
            self.reader.skip()?;
        }
        Ok(false)
    }
}
