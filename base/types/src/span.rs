//! Spans, which are half-open ranges of one relation on one member, and the objects that store
//! them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::ids::RelationId;
use crate::seal::SealedBytes;
use crate::units::{ByteCount, RowCount};

/// A half-open range of unencrypted keys: `[start, end)`. An empty `end` is the open end of the key
/// space.
///
/// Only sources, workers and the format see unencrypted keys. The ledger stores [`SealedBytes`]
/// bounds.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyRange {
    /// First key that belongs to the range.
    pub start: Bytes,
    /// First key after the range; empty if the range is open.
    pub end: Bytes,
}

impl KeyRange {
    /// Returns the whole key space.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Returns whether the key lies in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_ref() && (self.end.is_empty() || key < self.end.as_ref())
    }

    /// Returns whether the two ranges have a key in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        (other.end.is_empty() || self.start < other.end)
            && (self.end.is_empty() || other.start < self.end)
    }
}

impl std::fmt::Debug for KeyRange {
    /// Hides keys, which are row data and must never be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "KeyRange({} bytes..{} bytes)",
            self.start.len(),
            self.end.len()
        )
    }
}

/// A span as a planner proposes it, with sealed bounds and a weight for measuring progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedSpan {
    /// The member's id for the relation.
    pub relation: RelationId,
    /// The sealed first key, or the open end if the span starts at the start of the relation.
    pub start: SealedBytes,
    /// The sealed first key after the span, or the open end if the span reaches the end of the
    /// relation.
    pub end: SealedBytes,
    /// Estimated bytes.
    pub weight: ByteCount,
    /// Whether this is a settling span. It waits for all other spans of the job, and reconciles
    /// what they read independently.
    pub settles: bool,
}

/// The kind of content in an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ObjectKind {
    /// A span file: the row versions of a span, ordered by key.
    Rows,
    /// A tuple file: a relation's rows under one snapshot, without keys or positions.
    Tuples,
    /// A catalog file, in the source's own format.
    Catalog,
}

impl ObjectKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Rows, Self::Tuples, Self::Catalog];

    /// Returns the name suffix of such objects.
    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Rows => ".hfs",
            Self::Tuples => ".hft",
            Self::Catalog => ".hfc",
        }
    }
}

/// A reference to a durable object, as used in checkpoints and manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRef {
    /// The name under the layer's `data/`. It encodes the job, task, epoch, sequence number and
    /// kind.
    pub name: String,
    /// Stored length.
    pub length: ByteCount,
    /// Digest of the stored bytes.
    pub digest: Digest,
    /// The number of rows, or of versions in a span file. A catalog file has none.
    pub rows: RowCount,
    /// The uncompressed size: the keys and values of a span file, all row bytes of a tuple file, or
    /// the whole content of a catalog file.
    pub logical: ByteCount,
}

impl ObjectRef {
    /// Returns the object's kind, which only the name's [`ObjectKind::suffix`] records. Names are
    /// assigned in one place, never change, and are part of every record of an object.
    #[must_use]
    pub fn kind(&self) -> ObjectKind {
        let kinds = ObjectKind::ALL.into_iter();
        let mut named = kinds.filter(|kind| self.name.ends_with(kind.suffix()));
        named.next().unwrap_or(ObjectKind::Rows)
    }
}
