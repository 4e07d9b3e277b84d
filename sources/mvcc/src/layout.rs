//! The layout of the redb file.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | name | `format`, `sequence`, `clock_bound` (µs), `threshold`, `ttl_ms`, `next_id`: big-endian integers; positions as 12 bytes |
//! | `databases` | id | version byte, then the record (postcard) |
//! | `relations` | id | version byte, then the record (postcard) |
//! | `holds` | hold id | position, 12 bytes |
//! | `rows` | relation, u64 BE ‖ escaped key ‖ `00 01` ‖ inverted position | `00` for a deletion, or `01` ‖ value |
//! | `runs` | relation, u64 BE ‖ first position | last position ‖ keys, u64 BE ‖ bytes, u64 BE |
//! | `changes` | relation, u64 BE ‖ run's first position ‖ key | logical bytes changed under this key in the run, u64 |
//!
//! * A position is 12 bytes that preserve its order: microseconds, u64 BE ‖ counter, u32 BE. An
//!   inverted position has all bits flipped, so the newest version of a key comes first.
//! * In a key, `00` is escaped as `00 FF`, and `00 01` is the terminator. Escaping preserves order,
//!   and no escaped key is a prefix of another.
//! * Bulk-loaded rows have position zero, which is read as the position at which their table became
//!   visible. Publishing a restore therefore changes one record, regardless of its size.
//!
//! # The change index
//! The cost of an incremental must depend on the changes, not on the table size. Every commit
//! records each changed key in the relation's current *run*. A run is closed after [`RUN_KEYS`]
//! keys or [`RUN_SPAN`].
//!
//! The keys in a run are sorted. Merging the runs that overlap a window yields its changed keys in
//! order and in bounded memory. Each key's versions are then looked up in `rows`. The runs at the
//! two ends may contain keys that changed just outside the window, which wastes at most `2 ×
//! RUN_KEYS` lookups. An index ordered by position would need a sort for every read, and one
//! ordered by key could not find a window.
//!
//! Garbage collection walks the same runs, so its cost also depends on the changes. Bulk-loaded
//! rows are in no run. A window that starts before their table was published scans the whole table,
//! which is new in that window anyway.

use holdfast_types::{Fault, Hlc, Millis, RelationId, Timestamp};
use redb::TableDefinition;

use crate::engine::corrupted;

/// The number of keys at which a run of the change index is closed.
pub(crate) const RUN_KEYS: u64 = 4096;

/// Age after which a run of the change index is closed, so that rarely written tables do not keep
/// garbage for ever.
pub(crate) const RUN_SPAN: Millis = Millis(3_600_000);

/// The version of this layout. A store with a different version is rejected.
pub(crate) const FORMAT: u64 = 1;

/// The version byte before a catalogue record.
pub(crate) const RECORD_VERSION: u8 = 1;

pub(crate) type Bytes12 = [u8; 12];
pub(crate) type Raw = &'static [u8];

pub(crate) const META: TableDefinition<'static, &str, Raw> = TableDefinition::new("meta");
pub(crate) const DATABASES: TableDefinition<'static, u64, Raw> = TableDefinition::new("databases");
pub(crate) const RELATIONS: TableDefinition<'static, u64, Raw> = TableDefinition::new("relations");
pub(crate) const HOLDS: TableDefinition<'static, u64, Raw> = TableDefinition::new("holds");
pub(crate) const ROWS: TableDefinition<'static, Raw, Raw> = TableDefinition::new("rows");
pub(crate) const RUNS: TableDefinition<'static, Raw, Raw> = TableDefinition::new("runs");
pub(crate) const CHANGES: TableDefinition<'static, Raw, u64> = TableDefinition::new("changes");

pub(crate) const META_FORMAT: &str = "format";
pub(crate) const META_SEQUENCE: &str = "sequence";
pub(crate) const META_CLOCK_BOUND: &str = "clock_bound";
pub(crate) const META_THRESHOLD: &str = "threshold";
pub(crate) const META_TTL: &str = "ttl_ms";
pub(crate) const META_NEXT_ID: &str = "next_id";

const ESCAPE: u8 = 0x00;
const ESCAPED_ZERO: u8 = 0xff;
const TERMINATOR: u8 = 0x01;
/// Sorts after the terminator and before any longer key.
const AFTER_TERMINATOR: u8 = 0x02;

const TAG_DELETE: u8 = 0;
const TAG_PUT: u8 = 1;

/// Encodes a position as 12 bytes that preserve its order.
pub(crate) fn encode_position(position: Hlc) -> Bytes12 {
    let mut bytes = [0u8; 12];
    bytes[..8].copy_from_slice(&position.wall.as_micros().to_be_bytes());
    bytes[8..].copy_from_slice(&position.logical.to_be_bytes());
    bytes
}

/// Decodes a position. Returns `None` if the length is wrong.
pub(crate) fn decode_position(bytes: &[u8]) -> Option<Hlc> {
    let (micros, logical) = bytes.split_at_checked(8)?;
    Some(Hlc {
        wall: Timestamp::from_micros(u64::from_be_bytes(micros.try_into().ok()?)),
        logical: u32::from_be_bytes(logical.try_into().ok()?),
    })
}

fn inverted(position: Hlc) -> Bytes12 {
    encode_position(position).map(|byte| !byte)
}

/// Decodes a big-endian integer. Returns `None` if the length is wrong.
pub(crate) fn decode_u64(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// Returns the prefix that all row keys of `key` share: everything before the position.
pub(crate) fn row_prefix(relation: RelationId, key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(8 + key.len() + 8 + 12);
    bytes.extend_from_slice(&relation.0.to_be_bytes());
    for &byte in key {
        bytes.push(byte);
        if byte == ESCAPE {
            bytes.push(ESCAPED_ZERO);
        }
    }
    bytes.extend_from_slice(&[ESCAPE, TERMINATOR]);
    bytes
}

/// The row key of one version.
pub(crate) fn row_key(relation: RelationId, key: &[u8], position: Hlc) -> Vec<u8> {
    with_position(row_prefix(relation, key), position)
}

/// Returns the row key at which a prefix's versions at or before `position` start.
pub(crate) fn with_position(mut prefix: Vec<u8>, position: Hlc) -> Vec<u8> {
    prefix.extend_from_slice(&inverted(position));
    prefix
}

/// The first row key after all versions of the key with this prefix.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut bytes = prefix.to_vec();
    if let Some(last) = bytes.last_mut() {
        *last = AFTER_TERMINATOR;
    }
    bytes
}

/// Returns the lower bound of a relation's row, run and change keys.
pub(crate) fn relation_start(relation: RelationId) -> Vec<u8> {
    relation.0.to_be_bytes().to_vec()
}

/// Returns the exclusive upper bound of a relation's row, run and change keys.
pub(crate) fn relation_end(relation: RelationId) -> Vec<u8> {
    relation.0.saturating_add(1).to_be_bytes().to_vec()
}

/// Returns the exclusive end of a range of row keys. An empty `end` means the end of the relation.
pub(crate) fn rows_end(relation: RelationId, end: &[u8]) -> Vec<u8> {
    if end.is_empty() {
        relation_end(relation)
    } else {
        row_prefix(relation, end)
    }
}

/// Splits a row key into prefix and position. Returns `None` if it is malformed.
pub(crate) fn split_row_key(bytes: &[u8]) -> Option<(&[u8], Hlc)> {
    let (prefix, stamp) = bytes.split_at_checked(bytes.len().checked_sub(12)?)?;
    let mut position: Bytes12 = stamp.try_into().ok()?;
    position.iter_mut().for_each(|byte| *byte = !*byte);
    (prefix.len() >= 10).then_some((prefix, decode_position(&position)?))
}

/// Decodes the key in `prefix` and appends it to `key`.
pub(crate) fn unescape_into(prefix: &[u8], key: &mut Vec<u8>) {
    let Some(escaped) = prefix.get(8..prefix.len().saturating_sub(2)) else {
        return;
    };
    let mut bytes = escaped.iter();
    while let Some(&byte) = bytes.next() {
        key.push(byte);
        if byte == ESCAPE {
            bytes.next();
        }
    }
}

/// Length of the stored form of a value.
pub(crate) fn stored_len(value: Option<&[u8]>) -> usize {
    1 + value.map_or(0, <[u8]>::len)
}

/// Writes the stored form of a value into a buffer of [`stored_len`] bytes.
pub(crate) fn store_value(value: Option<&[u8]>, target: &mut [u8]) {
    let Some((tag, rest)) = target.split_first_mut() else {
        return;
    };
    match value {
        Some(value) => {
            *tag = TAG_PUT;
            rest.copy_from_slice(value);
        }
        None => *tag = TAG_DELETE,
    }
}

/// Decodes a stored value, which is `None` for a deletion.
pub(crate) fn stored_value(bytes: &[u8]) -> Result<Option<&[u8]>, Fault> {
    match bytes.split_first() {
        Some((&TAG_PUT, value)) => Ok(Some(value)),
        Some((&TAG_DELETE, [])) => Ok(None),
        _ => Err(corrupted("row value")),
    }
}

/// The key of a run.
pub(crate) fn run_key(relation: RelationId, first: Hlc) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(20);
    bytes.extend_from_slice(&relation.0.to_be_bytes());
    bytes.extend_from_slice(&encode_position(first));
    bytes
}

/// The first position of a run, from its key.
pub(crate) fn run_first(bytes: &[u8]) -> Option<Hlc> {
    decode_position(bytes.get(8..)?)
}

/// The record of one run of the change index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexRun {
    pub(crate) first: Hlc,
    pub(crate) last: Hlc,
    /// The number of distinct keys.
    pub(crate) keys: u64,
    /// Logical bytes of all versions.
    pub(crate) bytes: u64,
}

impl IndexRun {
    pub(crate) fn encode(&self) -> [u8; 28] {
        let mut bytes = [0u8; 28];
        bytes[..12].copy_from_slice(&encode_position(self.last));
        bytes[12..20].copy_from_slice(&self.keys.to_be_bytes());
        bytes[20..].copy_from_slice(&self.bytes.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        Some(Self {
            first: run_first(key)?,
            last: decode_position(value.get(..12)?)?,
            keys: decode_u64(value.get(12..20)?)?,
            bytes: decode_u64(value.get(20..)?)?,
        })
    }
}

/// The key of an entry of the change index.
pub(crate) fn change_key(relation: RelationId, run: Hlc, key: &[u8]) -> Vec<u8> {
    let mut bytes = run_key(relation, run);
    bytes.extend_from_slice(key);
    bytes
}

/// Returns the exclusive end of a run's entries below `end`. An empty `end` means the end of the
/// run.
pub(crate) fn changes_end(relation: RelationId, run: Hlc, end: &[u8]) -> Vec<u8> {
    if end.is_empty() {
        run_key(relation, run.next())
    } else {
        change_key(relation, run, end)
    }
}

/// The changed key, from its entry in the change index.
pub(crate) fn changed_key(bytes: &[u8]) -> Option<&[u8]> {
    bytes.get(20..)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hlc(micros: u64, logical: u32) -> Hlc {
        Hlc {
            wall: Timestamp::from_micros(micros),
            logical,
        }
    }

    #[test]
    fn row_keys_sort_by_relation_key_and_newest_version() {
        let keys: [&[u8]; 9] = [
            b"", b"\0", b"\0\0", b"\0\x01", b"\0\xff", b"a", b"a\0", b"a\0\x01", b"ab",
        ];
        let positions = [hlc(9, 9), hlc(9, 0), hlc(1, 7), Hlc::ZERO];
        let mut expected = Vec::new();
        for relation in [RelationId(1), RelationId(2), RelationId(256)] {
            for key in keys {
                for position in positions {
                    expected.push(row_key(relation, key, position));
                }
                assert!(after_prefix(&row_prefix(relation, key)) > *expected.last().expect("some"));
            }
            assert!(relation_end(relation) > *expected.last().expect("some"));
        }
        assert!(expected.is_sorted());
        for pair in keys.windows(2) {
            let after = after_prefix(&row_prefix(RelationId(1), pair[0]));
            assert!(after < row_prefix(RelationId(1), pair[1]));
        }
    }

    #[test]
    fn keys_and_values_are_read_back() {
        let position = hlc(1_763_924_880_000_000, 7);
        for key in [&b""[..], b"\0", b"a\0\xffb", b"plain"] {
            let bytes = row_key(RelationId(5), key, position);
            let (prefix, found) = split_row_key(&bytes).expect("well formed");
            let mut back = Vec::new();
            unescape_into(prefix, &mut back);
            assert_eq!((back.as_slice(), found), (key, position));
        }
        for value in [None, Some(&b""[..]), Some(&b"v"[..])] {
            let mut stored = vec![0; stored_len(value)];
            store_value(value, &mut stored);
            assert_eq!(stored_value(&stored), Ok(value));
        }
        assert!(stored_value(b"").is_err());
        assert!(stored_value(b"\x02x").is_err());
    }

    #[test]
    fn malformed_keys_are_noticed() {
        for bytes in [&b""[..], b"short", &[0u8; 21]] {
            assert!(split_row_key(bytes).is_none());
        }
        assert!(IndexRun::decode(&[0; 20], &[0; 27]).is_none());
    }
}
