//! Stores numbered rows like any others.

use bytes::Bytes;
use holdfast_source::{Change, NumberedRows, Row, RowBatch};

/// Returns each row with its key.
pub(crate) fn with_keys(rows: &[NumberedRows]) -> RowBatch {
    let mut batch = RowBatch::new();
    for numbered in rows {
        batch.extend(numbered.iter().map(|(key, value)| Row {
            key: Bytes::copy_from_slice(&key),
            position: numbered.position,
            change: Change::Put(numbered.block.bytes.slice_ref(value)),
        }));
    }
    batch
}
