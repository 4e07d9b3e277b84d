//! The rows that sources read and load.

use bytes::Bytes;
use holdfast_types::Position;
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
pub struct Row {
    /// The key, in the source's memcmp order.
    pub key: Bytes,
    /// When this version was committed.
    pub position: Position,
    /// The new content, or a deletion.
    pub change: Change,
}

impl Row {
    /// Returns the size of the key and value, in bytes. Progress and part sizes use this measure.
    #[must_use]
    pub fn logical_len(&self) -> usize {
        self.key.len()
            + match &self.change {
                Change::Put(value) => value.len(),
                Change::Delete => 0,
            }
    }
}

impl fmt::Debug for Row {
    /// Omits the row's value, which must never reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Row({} bytes at {})", self.logical_len(), self.position)
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(value) => write!(f, "Put({} bytes)", value.len()),
            Self::Delete => f.write_str("Delete"),
        }
    }
}

/// Rows sorted by key ascending, then position descending, so the newest version of a key comes
/// first.
pub type RowBatch = Vec<Row>;
