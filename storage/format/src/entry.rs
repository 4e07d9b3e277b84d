//! Row versions, as stored in files.

use bytes::Bytes;
use holdfast_types::Position;
use std::cmp::Ordering;
use std::fmt;

/// The content of a row version.
#[derive(Clone, PartialEq, Eq)]
pub enum Change {
    /// The row has this content.
    Put(Bytes),
    /// The row was deleted.
    Delete,
}

/// One version of one row.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key, in memcmp order.
    pub key: Bytes,
    /// When this version was committed.
    pub position: Position,
    /// The new content, or a deletion.
    pub change: Change,
}

impl Change {
    /// Returns the content, or `None` if the row was deleted.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put(value) => Some(value),
            Self::Delete => None,
        }
    }
}

impl Entry {
    /// Returns the unencoded length of key and value, in bytes.
    #[must_use]
    pub fn logical_len(&self) -> usize {
        let value = self.change.value().map_or(0, Bytes::len);
        self.key.len().saturating_add(value)
    }

    /// Compares entries in the order of files and streams: key ascending, then position descending.
    #[must_use]
    pub fn file_order(&self, other: &Self) -> Ordering {
        order(&self.key, self.position, &other.key, other.position)
    }
}

/// [`Entry::file_order`] of two entries given by key and position.
pub(crate) fn order(
    left_key: &[u8],
    left: Position,
    right_key: &[u8],
    right: Position,
) -> Ordering {
    left_key.cmp(right_key).then_with(|| right.cmp(&left))
}

impl fmt::Debug for Change {
    /// Omits the value, so that row data is never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(value) => write!(f, "Put({} bytes)", value.len()),
            Self::Delete => f.write_str("Delete"),
        }
    }
}

impl fmt::Debug for Entry {
    /// Omits the key, so that keys are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Entry({} bytes at {})",
            self.logical_len(),
            self.position
        )
    }
}
