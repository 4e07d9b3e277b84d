//! Removes rows from a block, and copies it only if necessary.

use bytes::{Bytes, BytesMut};
use std::ops::Range;

use crate::RowBlock;

/// The rows that remain of a block. They stay a slice of it, and are only copied if a row in the
/// middle is removed or another row is added.
pub(crate) struct BlockRemainder<'a> {
    block: &'a Bytes,
    run: Range<usize>,
    copied: Option<BytesMut>,
    rows: u64,
}

impl<'a> BlockRemainder<'a> {
    pub(crate) fn of(block: &'a Bytes) -> Self {
        Self {
            block,
            run: 0..0,
            copied: None,
            rows: 0,
        }
    }

    /// Keeps a row of the block.
    pub(crate) fn keep(&mut self, row: Range<usize>) {
        if self.copied.is_none() && (self.rows == 0 || self.run.end == row.start) {
            let start = if self.rows == 0 {
                row.start
            } else {
                self.run.start
            };
            self.run = start..row.end;
            self.rows += 1;
        } else {
            let block = self.block;
            self.put(block.get(row).unwrap_or_default());
        }
    }

    /// Adds a row from outside the block.
    pub(crate) fn put(&mut self, row: &[u8]) {
        let block = self.block;
        let run = self.run.clone();
        let copied = self.copied.get_or_insert_with(|| {
            let mut copied = BytesMut::with_capacity(block.len());
            copied.extend_from_slice(block.get(run).unwrap_or_default());
            copied
        });
        copied.extend_from_slice(row);
        self.rows += 1;
    }

    pub(crate) fn into_block(self) -> RowBlock {
        RowBlock {
            bytes: match self.copied {
                Some(copied) => copied.freeze(),
                None => self.block.slice(self.run),
            },
            rows: self.rows,
        }
    }
}
