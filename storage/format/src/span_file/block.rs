//! The encoding of a block: entries with prefix-compressed keys and delta-coded positions.

use bytes::Bytes;
use holdfast_types::{Fault, KeyRange, Position, PositionKind};
use std::fmt;
use std::ops::Range;

use super::WHAT;
use crate::entry::{Change, Entry, order};
use crate::wire::{Decoder, Encoder, corrupted};
use crate::{MAX_KEY_LENGTH, MAX_VALUE_LENGTH};

/// The length of an entry without a key and a value: five varints.
const MIN_ENTRY_LENGTH: usize = 5;

/// Encodes the entries of one block.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    encoder: Encoder,
    first_key: Vec<u8>,
    last_key: Vec<u8>,
    /// The wall time or LSN of the previous entry.
    last_major: u64,
    entries: u32,
}

impl BlockBuilder {
    /// Adds an entry. The position is given in two parts ([`crate::wire::split_position`]).
    pub(super) fn push(&mut self, key: &[u8], (major, minor): (u64, u32), value: Option<&[u8]>) {
        let shared = if self.entries == 0 {
            self.first_key.clear();
            self.first_key.extend_from_slice(key);
            0
        } else {
            let pairs = self.last_key.iter().zip(key);
            pairs.take_while(|(left, right)| left == right).count()
        };
        let (_, suffix) = key.split_at_checked(shared).unwrap_or((&[], key));
        self.encoder
            .varint(shared as u64)
            .bytes(suffix)
            .varint(zigzag(major.wrapping_sub(self.last_major)))
            .varint(u64::from(minor));
        match value {
            None => self.encoder.varint(0),
            Some(value) => self
                .encoder
                .varint((value.len() as u64).saturating_add(1))
                .raw(value),
        };
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(suffix);
        self.last_major = major;
        self.entries = self.entries.saturating_add(1);
    }

    pub(super) fn len(&self) -> usize {
        self.encoder.0.len()
    }

    pub(super) fn entries(&self) -> u32 {
        self.entries
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.encoder.0
    }

    pub(super) fn first_key(&self) -> &[u8] {
        &self.first_key
    }

    /// Resets the builder for the next block, keeping its buffers.
    pub(super) fn clear(&mut self) {
        self.encoder.0.clear();
        self.last_major = 0;
        self.entries = 0;
    }
}

/// Maps a small difference of either sign to a small unsigned number.
fn zigzag(difference: u64) -> u64 {
    let signed = difference as i64;
    ((signed << 1) ^ (signed >> 63)) as u64
}

fn unzigzag(coded: u64) -> u64 {
    (coded >> 1) ^ (coded & 1).wrapping_neg()
}

/// The values of consecutive rows whose keys start with the same four bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct GroupValues {
    /// The start of the keys (u32 BE).
    pub group: u32,
    /// The values, one after the other.
    pub bytes: Bytes,
    /// The byte range of each value.
    pub rows: Vec<Range<usize>>,
}

impl fmt::Debug for GroupValues {
    /// Omits the values, so that row data is never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GroupValues({}, {} rows)", self.group, self.rows.len())
    }
}

/// An entry, as byte ranges of its block's keys and of the block itself.
struct EntryRanges {
    key: Range<usize>,
    position: Position,
    value: Option<Range<usize>>,
}

/// A block whose entries are known to be well-formed and in order.
pub(super) struct DecodedBlock {
    block: Bytes,
    keys: Bytes,
    versions: Vec<EntryRanges>,
}

impl DecodedBlock {
    fn key(&self, version: &EntryRanges) -> &[u8] {
        self.keys.get(version.key.clone()).unwrap_or_default()
    }

    pub(super) fn first_key(&self) -> Option<&[u8]> {
        self.versions.first().map(|first| self.key(first))
    }

    /// Returns the entries. Values are slices of the block, not copies.
    pub(super) fn into_entries(self) -> Vec<Entry> {
        let change = |range| Change::Put(self.block.slice(range));
        let entries = self.versions.into_iter().map(|version| Entry {
            key: self.keys.slice(version.key),
            position: version.position,
            change: version.value.map_or(Change::Delete, change),
        });
        entries.collect()
    }

    /// Joins the values of each group within a key range.
    pub(super) fn values(&self, range: &KeyRange) -> Result<Vec<GroupValues>, Fault> {
        let mut all = Vec::with_capacity(self.block.len());
        let mut groups: Vec<(u32, usize, Vec<Range<usize>>)> = Vec::new();
        for version in &self.versions {
            let key = self.key(version);
            if !range.contains(key) {
                continue;
            }
            let value = (version.value.clone()).and_then(|value| self.block.get(value));
            let (Some(group), Some(value)) = (key.first_chunk(), value) else {
                return Err(corrupted(WHAT, "a numbered row lacks its key or its value"));
            };
            let group = u32::from_be_bytes(*group);
            if groups.last().is_none_or(|(last, ..)| *last != group) {
                groups.push((group, all.len(), Vec::new()));
            }
            if let Some((_, start, rows)) = groups.last_mut() {
                let offset = all.len().saturating_sub(*start);
                rows.push(offset..offset.saturating_add(value.len()));
            }
            all.extend_from_slice(value);
        }
        let all = Bytes::from(all);
        let groups = groups.into_iter().map(|(group, start, rows)| {
            let length = rows.last().map_or(0, |last| last.end);
            let bytes = all.slice(start..start.saturating_add(length));
            GroupValues { group, bytes, rows }
        });
        Ok(groups.collect())
    }
}

/// Decodes a decompressed block, and checks the order of its entries and their count against the
/// index.
pub(super) fn decode(
    block: Bytes,
    expected: u32,
    positions: PositionKind,
) -> Result<DecodedBlock, Fault> {
    let total = block.len();
    let mut decoder = Decoder::new(&block, WHAT);
    let mut keys = KeyBuffer::default();
    let mut versions = Vec::with_capacity((expected as usize).min(total / MIN_ENTRY_LENGTH));
    let mut major = 0u64;
    while decoder.remaining() > 0 {
        let shared = usize::try_from(decoder.varint()?).unwrap_or(usize::MAX);
        let suffix = decoder.bytes(MAX_KEY_LENGTH)?;
        let key = keys.append(shared, suffix)?;
        major = major.wrapping_add(unzigzag(decoder.varint()?));
        let minor = u32::try_from(decoder.varint()?)
            .map_err(|_| decoder.damaged("a position's counter is too large"))?;
        let position = decoder.position_from(positions, major, minor)?;
        let value = match decoder.varint()?.checked_sub(1) {
            None => None,
            Some(length) => {
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                if length > MAX_VALUE_LENGTH {
                    return Err(decoder.damaged("a value is too long"));
                }
                let start = total.saturating_sub(decoder.remaining());
                decoder.raw(length)?;
                Some(start..start.saturating_add(length))
            }
        };
        versions.push(EntryRanges {
            key,
            position,
            value,
        });
    }
    if versions.len() as u64 != u64::from(expected) {
        return Err(decoder.damaged("a block's row count does not match the index"));
    }
    let keys = Bytes::from(keys.buffer);
    let decoded = DecodedBlock {
        block,
        keys,
        versions,
    };
    let is_before = |left: &EntryRanges, right: &EntryRanges| {
        let left_key = decoded.key(left);
        let right_key = decoded.key(right);
        order(left_key, left.position, right_key, right.position).is_lt()
    };
    if decoded.versions.is_sorted_by(is_before) {
        Ok(decoded)
    } else {
        Err(corrupted(WHAT, "rows of a block are out of order"))
    }
}

/// All keys of a block in one allocation.
#[derive(Default)]
struct KeyBuffer {
    buffer: Vec<u8>,
    last: Range<usize>,
}

impl KeyBuffer {
    /// Appends a key that shares a prefix with the previous one. A repeated key uses no extra
    /// space.
    fn append(&mut self, shared: usize, suffix: &[u8]) -> Result<Range<usize>, Fault> {
        if shared > self.last.len() || shared.saturating_add(suffix.len()) > MAX_KEY_LENGTH {
            return Err(corrupted(
                WHAT,
                "a key's prefix is longer than the previous key",
            ));
        }
        if suffix.is_empty() && shared == self.last.len() && !self.buffer.is_empty() {
            return Ok(self.last.clone());
        }
        let start = self.buffer.len();
        let prefix = self.last.start..self.last.start.saturating_add(shared);
        self.buffer.extend_from_within(prefix);
        self.buffer.extend_from_slice(suffix);
        self.last = start..self.buffer.len();
        Ok(self.last.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zigzag_is_its_own_inverse() {
        for value in [0u64, 1, 2, u64::MAX, u64::MAX - 1, 1 << 63, (1 << 63) - 1] {
            assert_eq!(unzigzag(zigzag(value)), value);
        }
    }
}
