//! The result of a fold of last versions.

use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::record::{FoldEntry, Op};
use super::run::{RunReader, SortedRun};
use super::{ChangedKeys, LastTruncation, Sorter};
use crate::changes::ChangePosition;

/// The last version of every changed row, sorted by relation and key. Dropping it removes its file.
///
/// A row from an older layer (the base copy or an earlier incremental) is valid only if its
/// relation is not in [`Self::truncated`] and its key is not in [`Self::touched`].
#[derive(Debug, Clone)]
pub struct NetChanges {
    run: Arc<SortedRun>,
    truncated: BTreeMap<Oid, LastTruncation>,
    reshaped: BTreeMap<Oid, ChangePosition>,
}

impl NetChanges {
    pub(super) fn new(
        run: Arc<SortedRun>,
        truncated: BTreeMap<Oid, LastTruncation>,
        reshaped: BTreeMap<Oid, ChangePosition>,
    ) -> Self {
        Self {
            run,
            truncated,
            reshaped,
        }
    }

    /// Whether a row takes its missing values from another key, or from the base.
    pub fn has_origins(&self) -> bool {
        self.run.has_origins()
    }

    pub(super) fn into_parts(
        self,
    ) -> (
        Arc<SortedRun>,
        BTreeMap<Oid, LastTruncation>,
        BTreeMap<Oid, ChangePosition>,
    ) {
        (self.run, self.truncated, self.reshaped)
    }

    /// Returns the truncated relations, each with its last truncation. All their older rows are
    /// gone.
    #[must_use]
    pub fn truncated(&self) -> &BTreeMap<Oid, LastTruncation> {
        &self.truncated
    }

    /// Returns the relations whose changes did not match the planned layout, each with the first
    /// such position. They must be copied in full.
    #[must_use]
    pub fn reshaped(&self) -> &BTreeMap<Oid, ChangePosition> {
        &self.reshaped
    }

    /// Returns the number of rows, including deleted ones.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.run.entries()
    }

    /// Returns all rows, sorted by relation and key.
    #[must_use]
    pub fn rows(&self) -> FoldedRows {
        FoldedRows::new(Arc::clone(&self.run))
    }

    /// Returns the range of all rows.
    pub fn range(&self) -> RelationRange {
        RelationRange {
            offset: 0,
            rows: self.run.entries(),
            bytes: self.run.length(),
        }
    }

    /// Finds the rows of each relation that has any. This blocks while it reads the file once.
    ///
    /// # Errors
    /// The disk fails.
    pub fn relations(&self) -> Result<BTreeMap<Oid, RelationRange>, Fault> {
        let mut reader = RunReader::new(Arc::clone(&self.run), 0);
        let mut found: BTreeMap<Oid, RelationRange> = BTreeMap::new();
        let mut offset = 0;
        while let Some(entry) = reader.next()? {
            let first = RelationRange {
                offset,
                ..RelationRange::default()
            };
            let range = found.entry(entry.version.relation).or_insert(first);
            offset = reader.position();
            range.rows += 1;
            range.bytes = offset - range.offset;
        }
        Ok(found)
    }

    /// Counts the rows of each relation that are not deleted. This blocks while it reads the file once.
    ///
    /// # Errors
    /// The disk fails.
    pub fn count_live_rows(&self) -> Result<BTreeMap<Oid, i64>, Fault> {
        let mut rows = self.rows();
        let mut counts = BTreeMap::new();
        while let Some(entry) = rows.next_entry()? {
            *counts.entry(entry.version.relation).or_default() += i64::from(entry.op != Op::Delete);
        }
        Ok(counts)
    }

    /// Returns the rows from the start of a relation's range on. Other relations follow it.
    #[must_use]
    pub fn rows_from(&self, range: RelationRange) -> FoldedRows {
        FoldedRows {
            reader: RunReader::new(Arc::clone(&self.run), range.offset),
            ahead: None,
        }
    }

    /// Builds the set of changed keys. This blocks while it reads the file once.
    ///
    /// # Errors
    /// The disk fails.
    pub fn touched(&self) -> Result<ChangedKeys, Fault> {
        ChangedKeys::build(
            Arc::clone(&self.run),
            self.truncated.keys().copied().collect(),
        )
    }

    /// Replaces rows with those in `fixes`, and removes the relations in `replaced`, which are
    /// copied in full. Blocking.
    ///
    /// # Errors
    /// The disk is full or fails. [`ErrorCode::Internal`](holdfast_types::ErrorCode::Internal) if a row is still incomplete, and not linked.
    pub fn overlay(self, mut fixes: Sorter, replaced: &BTreeSet<Oid>) -> Result<Self, Fault> {
        fixes.adopt(self.run)?;
        let run = fixes.finish_filtered(|entry| {
            if replaced.contains(&entry.version.relation) {
                return Ok(false);
            }
            match &entry.op {
                Op::Put { row, .. } if !row.is_whole() && !entry.is_linked() => {
                    Err(Fault::internal(format!(
                        "a changed row of relation {} was not read again",
                        entry.version.relation
                    )))
                }
                Op::Put { .. } | Op::Delete => Ok(true),
            }
        })?;
        Ok(Self {
            run,
            truncated: self.truncated,
            reshaped: self.reshaped,
        })
    }
}

/// The entries of one relation in a fold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RelationRange {
    offset: u64,
    /// The number of entries.
    pub rows: u64,
    /// Their size on disk, in bytes.
    pub bytes: u64,
}

/// Reads entries of a fold in order.
#[derive(Debug)]
pub struct FoldedRows {
    reader: RunReader,
    /// An entry that was read but not yet returned.
    ahead: Option<FoldEntry>,
}

impl FoldedRows {
    pub(super) fn new(run: Arc<SortedRun>) -> Self {
        Self {
            reader: RunReader::new(run, 0),
            ahead: None,
        }
    }

    /// Returns the next entry. Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub fn next_entry(&mut self) -> Result<Option<FoldEntry>, Fault> {
        match self.ahead.take() {
            Some(entry) => Ok(Some(entry)),
            None => self.reader.next(),
        }
    }

    /// Returns the next entry that is incomplete, unless its relation is
    /// `replaced`. With `only`, stops at the first entry of another relation without consuming it.
    /// Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub fn next_unresolved(
        &mut self,
        replaced: &BTreeSet<Oid>,
        only: Option<Oid>,
    ) -> Result<Option<FoldEntry>, Fault> {
        while let Some(entry) = self.next_entry()? {
            let relation = entry.version.relation;
            if only.is_some_and(|only| only != relation) {
                self.ahead = Some(entry);
                return Ok(None);
            }
            let is_incomplete = matches!(&entry.op, Op::Put { row, .. } if !row.is_whole());
            if is_incomplete && !replaced.contains(&relation) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }
}
