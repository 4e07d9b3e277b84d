//! Finding rows of tuple objects by their keys.

use bytes::Bytes;
use std::fmt;

/// The key by which a table's tuple objects are indexed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TupleKey {
    /// Tells the table from the others that the same span writes.
    pub table: u32,
    /// The places of the key's columns in a row.
    pub columns: Vec<usize>,
}

/// The keys of the rows to find.
#[derive(Clone)]
pub struct KeyLookup {
    /// As in [`TupleKey`].
    pub columns: Vec<usize>,
    /// Those of `columns` in which a stored value counts only up to its first zero byte.
    pub text_columns: Vec<usize>,
    /// The values of each key.
    pub keys: Vec<Vec<Bytes>>,
}

impl fmt::Debug for KeyLookup {
    /// Omits the keys, so that they are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyLookup({} keys)", self.keys.len())
    }
}
