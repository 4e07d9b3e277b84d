//! A fold's entries and their file encoding.

use bytes::{BufMut, Bytes};
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::{Tuple, take};
use holdfast_types::Fault;

use crate::changes::ChangePosition;
use crate::key::Key;

/// A version of a row. Ordered by relation, key, position.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub relation: Oid,
    pub key: Key,
    /// The position of the change that created this version.
    pub position: ChangePosition,
}

impl Version {
    /// Whether both are versions of one row.
    #[must_use]
    pub(crate) fn is_same_row(&self, other: &Self) -> bool {
        self.relation == other.relation && self.key == other.key
    }
}

/// The effect of a change on a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// There is no row with this key.
    Delete,
    /// The row has this content.
    Put {
        /// The row's values, possibly without the unchanged ones.
        row: Tuple,
        /// The key under which the row's unchanged values are found. A history has it only if it
        /// differs from the row's own.
        origin: Option<Key>,
    },
}

/// A row version and its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoldEntry {
    /// The row and the position.
    pub version: Version,
    /// The change.
    pub op: Op,
}

impl Op {
    /// Puts the row with `key`. If the row lacks values, it is [linked](FoldEntry::is_linked).
    pub fn link(row: Tuple, key: &Key) -> Self {
        let origin = (!row.is_whole()).then(|| key.clone());
        Self::Put { row, origin }
    }

    fn is_linked(&self, key: &Key) -> bool {
        matches!(self, Self::Put { row, origin: Some(origin) } if origin == key && !row.is_whole())
    }

    /// Gives a linked row with `key` the values of the version that it replaces. Any values that both
    /// lack are where that version has them.
    pub(super) fn inherit_values(&mut self, key: &Key, earlier: &Self) -> Result<(), Fault> {
        if self.is_linked(key)
            && let Self::Put { row, origin } = self
        {
            *origin = None;
            if let Self::Put {
                row: earlier_row,
                origin: earlier_origin,
            } = earlier
            {
                *row = row.filled_from(earlier_row)?;
                if !row.is_whole() {
                    origin.clone_from(earlier_origin);
                }
            }
        }
        Ok(())
    }
}

impl FoldEntry {
    /// Whether the row lacks values that the previous version under its own key has. A fold of last
    /// versions fills them in, so it must get the versions of such a row in order.
    pub fn is_linked(&self) -> bool {
        self.op.is_linked(&self.version.key)
    }
}

const DELETE: u8 = 0;
const PUT: u8 = 1;
const PUT_FROM: u8 = 2;

/// The memory overhead of an entry, in bytes: tree nodes and buffer handles.
const OVERHEAD: usize = 176;

/// Estimates an entry's memory use in bytes.
pub(super) fn memory(version: &Version, op: &Op) -> usize {
    let values = match op {
        Op::Delete => 0,
        Op::Put { row, origin } => {
            row.bytes().len() + origin.as_ref().map_or(0, |key| key.bytes().len())
        }
    };
    OVERHEAD + version.key.bytes().len() + values
}

/// The size of an entry's length prefix, in bytes.
pub(super) const LENGTH: usize = 8;

/// Encodes an entry's length (u64), relation, position, kind, key and origin. Returns the row's
/// bytes, which the caller must append.
pub(super) fn encode<'a>(version: &Version, op: &'a Op, out: &mut Vec<u8>) -> &'a [u8] {
    let start = out.len();
    out.put_u64(0);
    out.put_u32(version.relation.0);
    out.put_u64(version.position.commit.0);
    out.put_u64(version.position.ordinal);
    let put_key = |out: &mut Vec<u8>, key: &Key| {
        out.put_u64(key.bytes().len() as u64);
        out.put_slice(key.bytes());
    };
    let row: &[u8] = match op {
        Op::Delete => {
            out.put_u8(DELETE);
            put_key(out, &version.key);
            &[]
        }
        Op::Put { row, origin } => {
            out.put_u8(if origin.is_some() { PUT_FROM } else { PUT });
            put_key(out, &version.key);
            if let Some(origin) = origin {
                put_key(out, origin);
            }
            row.bytes()
        }
    };
    let length = (out.len() - start - LENGTH + row.len()) as u64;
    if let Some(place) = out.get_mut(start..start + LENGTH) {
        place.copy_from_slice(&length.to_be_bytes());
    }
    row
}

/// The size of all that precedes an entry's key, in bytes.
pub(super) const HEAD: usize = LENGTH + 4 + 16 + 1 + 8;

/// Returns the relation and the length of the key in the first [`HEAD`] bytes of an entry.
pub(super) fn decode_head(head: &[u8]) -> Option<(Oid, usize)> {
    let relation = u32::from_be_bytes(*head.get(LENGTH..)?.first_chunk()?);
    let length = u64::from_be_bytes(*head.last_chunk()?);
    Some((Oid(relation), usize::try_from(length).ok()?))
}

/// Decodes an entry, without its length prefix.
pub(super) fn decode(bytes: &[u8]) -> Result<FoldEntry, Fault> {
    decode_parts(bytes)
        .ok_or_else(|| Fault::corrupted("a scratch file of the change log was modified externally"))
}

fn decode_parts(mut rest: &[u8]) -> Option<FoldEntry> {
    let rest = &mut rest;
    let relation = Oid(u32::from_be_bytes(take(rest)?));
    let commit = WalPosition(u64::from_be_bytes(take(rest)?));
    let ordinal = u64::from_be_bytes(take(rest)?);
    let [kind] = take(rest)?;
    let version = Version {
        relation,
        key: take_key(rest)?,
        position: ChangePosition { commit, ordinal },
    };
    let op = match kind {
        DELETE if rest.is_empty() => Op::Delete,
        PUT | PUT_FROM => {
            let origin = match kind {
                PUT_FROM => Some(take_key(rest)?),
                _ => None,
            };
            let columns = usize::try_from(i16::from_be_bytes(*rest.first_chunk()?)).ok()?;
            let row = Tuple::parse(Bytes::copy_from_slice(rest), columns).ok()?;
            Op::Put { row, origin }
        }
        _ => return None,
    };
    Some(FoldEntry { version, op })
}

fn take_key(rest: &mut &[u8]) -> Option<Key> {
    let length = usize::try_from(u64::from_be_bytes(take(rest)?)).ok()?;
    let (key, tail) = rest.split_at_checked(length)?;
    *rest = tail;
    Some(Key::from_own(Bytes::copy_from_slice(key)))
}
