//! Merges runs.

use holdfast_types::Fault;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use super::KeepVersions;
use super::record::{FoldEntry, Op, Version};
use super::run::{RunReader, SortedRun};

/// Merges several runs in order. If entries have the same version, the last run wins.
#[derive(Debug)]
pub(super) struct RunMerge {
    readers: Vec<RunReader>,
    /// Each reader's next version, with the reader's index.
    heads: BinaryHeap<Reverse<(Version, usize)>>,
    /// The operations that belong to `heads`, by reader.
    ops: Vec<Option<Op>>,
    keep: KeepVersions,
}

impl RunMerge {
    pub(super) fn new(keep: KeepVersions, runs: &[Arc<SortedRun>]) -> Result<Self, Fault> {
        let mut merge = Self {
            readers: runs
                .iter()
                .map(|run| RunReader::new(Arc::clone(run), 0))
                .collect(),
            heads: BinaryHeap::with_capacity(runs.len()),
            ops: runs.iter().map(|_| None).collect(),
            keep,
        };
        for index in 0..runs.len() {
            merge.refill(index)?;
        }
        Ok(merge)
    }

    /// Returns the next entry. With [`KeepVersions::Last`], this is the last version of its row.
    pub(super) fn next(&mut self) -> Result<Option<FoldEntry>, Fault> {
        let Some(mut entry) = self.pop()? else {
            return Ok(None);
        };
        while let Some(Reverse((version, _))) = self.heads.peek() {
            let replaces = match self.keep {
                KeepVersions::Last => version.is_same_row(&entry.version),
                KeepVersions::All => *version == entry.version,
            };
            if !replaces {
                break;
            }
            let Some(mut later) = self.pop()? else {
                break;
            };
            if self.keep == KeepVersions::Last {
                later.op.inherit_values(&later.version.key, &entry.op)?;
            }
            entry = later;
        }
        Ok(Some(entry))
    }

    fn pop(&mut self) -> Result<Option<FoldEntry>, Fault> {
        let Some(Reverse((version, index))) = self.heads.pop() else {
            return Ok(None);
        };
        let op = self
            .ops
            .get_mut(index)
            .and_then(Option::take)
            .unwrap_or(Op::Delete);
        self.refill(index)?;
        Ok(Some(FoldEntry { version, op }))
    }

    fn refill(&mut self, index: usize) -> Result<(), Fault> {
        let (Some(reader), Some(place)) = (self.readers.get_mut(index), self.ops.get_mut(index))
        else {
            return Ok(());
        };
        if let Some(entry) = reader.next()? {
            *place = Some(entry.op);
            self.heads.push(Reverse((entry.version, index)));
        }
        Ok(())
    }
}
