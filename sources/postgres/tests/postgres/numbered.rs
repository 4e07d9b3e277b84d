//! Stores numbered rows like any others.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_source::{Change, NumberedRows, Row, RowBatch, TupleBlock};
use holdfast_types::Fault;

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

/// Joins the values of each group in each batch.
pub(crate) fn without_keys(
    batches: BoxStream<'static, Result<RowBatch, Fault>>,
) -> BoxStream<'static, Result<(u32, TupleBlock), Fault>> {
    let group = |row: &Row| u32::from_be_bytes(*row.key.first_chunk().expect("a group"));
    let blocks = batches.map_ok(move |batch| {
        let groups = batch.chunk_by(|left, right| group(left) == group(right));
        let blocks: Vec<_> = groups
            .map(|rows| Ok((group(&rows[0]), joined(rows))))
            .collect();
        stream::iter(blocks)
    });
    blocks.try_flatten().boxed()
}

fn joined(group: &[Row]) -> TupleBlock {
    let mut bytes = Vec::new();
    let mut rows = Vec::new();
    for row in group {
        let Change::Put(value) = &row.change else {
            panic!("a numbered row is deleted");
        };
        rows.push(bytes.len()..bytes.len() + value.len());
        bytes.extend_from_slice(value);
    }
    let bytes = bytes.into();
    TupleBlock { bytes, rows }
}
