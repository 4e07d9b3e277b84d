//! The row changes that an application submits.

use bytes::Bytes;
use holdfast_source::Change;
use holdfast_types::{Fault, TableName};
use std::fmt;

/// The maximum key length, in bytes. Keys are repeated in the change index and in span bounds.
pub const MAX_KEY_LENGTH: usize = 16 * 1024;

/// The maximum size of a row's key and value together, in bytes. A row must easily fit in a
/// message.
pub const MAX_ROW_LENGTH: usize = 8 * 1024 * 1024;

/// The maximum size of a transaction's keys and values, in bytes.
pub(crate) const MAX_TRANSACTION_LENGTH: usize = 12 * 1024 * 1024;

/// A change to one row.
#[derive(Clone, PartialEq, Eq)]
pub struct Mutation {
    /// The table.
    pub table: TableName,
    /// The key, which must not be empty.
    pub key: Bytes,
    /// The new content, or deletion.
    pub change: Change,
}

impl Mutation {
    /// Puts a row.
    pub fn put(table: TableName, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self {
            table,
            key: key.into(),
            change: Change::Put(value.into()),
        }
    }

    /// Deletes a row.
    pub fn delete(table: TableName, key: impl Into<Bytes>) -> Self {
        Self {
            table,
            key: key.into(),
            change: Change::Delete,
        }
    }

    /// Returns the new content, or `None` for a deletion.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        match &self.change {
            Change::Put(value) => Some(value),
            Change::Delete => None,
        }
    }

    /// Returns the size of the key and value, in bytes.
    #[must_use]
    pub fn logical_len(&self) -> usize {
        self.key.len() + self.value().map_or(0, Bytes::len)
    }
}

impl fmt::Debug for Mutation {
    /// Omits the row's value, which must never reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Mutation({}, {} bytes)", self.table, self.logical_len())
    }
}

/// Rejects a row that has an empty key or exceeds a size limit.
pub(crate) fn check_row(table: &TableName, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
    let length = key.len() + value.map_or(0, <[u8]>::len);
    let (problem, hint) = if key.is_empty() {
        ("has an empty key".to_owned(), "give every row a key")
    } else if key.len() > MAX_KEY_LENGTH {
        (
            format!(
                "has a key of {} bytes; the limit is {MAX_KEY_LENGTH}",
                key.len()
            ),
            "use a shorter key",
        )
    } else if length > MAX_ROW_LENGTH {
        (
            format!("has {length} bytes; the limit is {MAX_ROW_LENGTH}"),
            "split the row",
        )
    } else {
        return Ok(());
    };
    Err(Fault::invalid(format!("a row of table \"{table}\" {problem}")).hint(hint))
}

/// Checks a transaction against the size limits, and returns its size in bytes.
pub(crate) fn check_transaction(mutations: &[Mutation]) -> Result<usize, Fault> {
    let mut total = 0;
    for mutation in mutations {
        check_row(
            &mutation.table,
            &mutation.key,
            mutation.value().map(AsRef::as_ref),
        )?;
        total += mutation.logical_len();
    }
    if total > MAX_TRANSACTION_LENGTH {
        return Err(Fault::invalid(format!(
            "the transaction has {total} bytes; the limit is {MAX_TRANSACTION_LENGTH}"
        ))
        .hint("split it"));
    }
    Ok(total)
}
