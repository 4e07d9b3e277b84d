//! Parts, the units that are read, made durable and checkpointed together.

use bytes::Bytes;
use holdfast_source::{Row, RowBatch, successor};

/// Rows that are made durable together.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) rows: RowBatch,
    /// The total size of their keys and values.
    pub(crate) logical: u64,
    /// The bytes that were read to produce the rows, as the reader counts them.
    pub(crate) read: u64,
    /// Everything before this key is in this part or an earlier one. It is meaningless for the last
    /// part.
    pub(crate) to: Bytes,
    /// Whether this is the last part.
    pub(crate) last: bool,
}

/// Collects rows into a part. The part ends at the first change of key after `limit` bytes. The
/// versions of one key are never split, because a checkpoint is a key.
#[derive(Debug)]
pub(crate) struct PartBuilder {
    rows: RowBatch,
    logical: u64,
    limit: u64,
}

impl PartBuilder {
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            rows: Vec::new(),
            logical: 0,
            limit,
        }
    }

    /// Returns whether the row belongs in the next part.
    pub(crate) fn is_full_for(&self, row: &Row) -> bool {
        self.is_full() && self.rows.last().is_some_and(|last| last.key != row.key)
    }

    /// Returns whether the part is full, apart from further versions of its last key.
    pub(crate) fn is_full(&self) -> bool {
        self.logical >= self.limit
    }

    pub(crate) fn push(&mut self, row: Row) {
        self.logical = self.logical.saturating_add(row.logical_len() as u64);
        self.rows.push(row);
    }

    /// Finishes the part, either because it is full or because the input has ended (`last`).
    pub(crate) fn finish(self, last: bool, read: u64) -> Part {
        let to = self.rows.last().map(|row| successor(&row.key));
        Part {
            to: to.unwrap_or_default(),
            rows: self.rows,
            logical: self.logical,
            read,
            last,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_source::Change;
    use holdfast_types::{Hlc, Timestamp};
    use proptest::prelude::*;

    fn row(key: u8, version: u64, length: usize) -> Row {
        Row {
            key: vec![key].into(),
            position: Hlc::at(Timestamp::from_micros(version)).into(),
            change: Change::Put(vec![0; length].into()),
        }
    }

    fn parts(rows: Vec<Row>, limit: u64) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut builder = PartBuilder::new(limit);
        for row in rows {
            if builder.is_full_for(&row) {
                let full = std::mem::replace(&mut builder, PartBuilder::new(limit));
                parts.push(full.finish(false, 0));
            }
            builder.push(row);
        }
        parts.push(builder.finish(true, 0));
        parts
    }

    proptest! {
        #[test]
        fn parts_hold_all_rows_in_order_and_never_split_a_key(
            shape in proptest::collection::vec((1usize..5, 0usize..40), 0..60),
            limit in 1u64..200,
        ) {
            let rows: Vec<Row> = shape
                .iter()
                .enumerate()
                .flat_map(|(key, (versions, length))| {
                    (0..*versions).rev().map(move |version| row(key as u8, version as u64, *length))
                })
                .collect();
            let parts = parts(rows.clone(), limit);
            let together: Vec<Row> = parts.iter().flat_map(|part| part.rows.clone()).collect();
            prop_assert_eq!(together, rows);
            for pair in parts.windows(2) {
                let [part, next] = pair else { unreachable!("windows of two") };
                let largest = 4 * 41;
                prop_assert!(part.logical >= limit && part.logical < limit + largest);
                let first = &next.rows.first().expect("a part that follows has rows").key;
                let last = &part.rows.last().expect("a full part has rows").key;
                prop_assert!(last < &part.to && part.to <= *first, "a resume point between them");
            }
        }
    }
}
