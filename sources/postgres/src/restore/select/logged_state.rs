//! The rows that the collected log changed until a restore point, as one more layer with history.

use holdfast_types::{Fault, HeldRows};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::log_gaps::SegmentState;
use super::point::RestoredPoint;
use crate::layer::catalog::DatabaseCatalog;
use crate::log::changes::{ChangeStream, RowTally};
use crate::log::fold::{DEFAULT_MEMORY, Fold, FoldedRows, KeepVersions, NetChanges, RelationRange};
use crate::log::scratch_dirs::ScratchDir;
use crate::server::layout::{Oid, WalPosition};

/// The state at the restore point, as changes to the newest layer.
#[derive(Debug)]
pub(crate) struct LoggedState {
    pub(super) changes: LoggedChanges,
    pub(super) end: LogEnd,
}

/// What knows the rest of the state, such as the values of sequences.
#[derive(Debug)]
pub(super) enum LogEnd {
    Segment(Box<SegmentState>),
    Point(Box<RestoredPoint>),
}

impl LoggedState {
    /// Returns a reader that starts at a relation's changed rows, and their number.
    pub(crate) fn rows_of(&self, relation: Oid) -> (FoldedRows, u64) {
        let range = self.changes.range_of(relation);
        (self.changes.rows.rows_from(range), range.rows)
    }
}

/// Every version of the rows that a stream changes. A later one may lack an unchanged TOAST value.
pub(super) struct LoggedVersions {
    versions: Fold,
    tallies: BTreeMap<Oid, RowTally>,
    scratch: ScratchDir,
}

impl LoggedVersions {
    pub(super) async fn read(
        scratch: ScratchDir,
        stream: &mut ChangeStream<'_>,
    ) -> Result<Self, Fault> {
        let (env, own) = (scratch.env(), scratch.clone());
        let directory = env.blocking(move || own.part("log")).await?;
        let disk = Arc::clone(&env.disk);
        let fold = Fold::new(KeepVersions::All, disk, &directory, DEFAULT_MEMORY);
        let versions = fold.take(env, stream).await?;
        Ok(Self {
            versions,
            tallies: stream.tallies().clone(),
            scratch,
        })
    }

    /// Computes the state after the changes that committed before `upto`.
    pub(super) async fn fold_until(self, upto: WalPosition) -> Result<LoggedChanges, Fault> {
        let Self {
            versions,
            tallies,
            scratch,
        } = self;
        let env = scratch.env().clone();
        let computing = move || {
            let history = versions.finish_history()?;
            let rows = history.as_of(upto, &scratch.part("state")?, DEFAULT_MEMORY)?;
            Ok(LoggedChanges {
                ranges: rows.relations()?,
                tallies,
                rows,
                _scratch: scratch,
            })
        };
        env.blocking(computing).await
    }
}

/// The final versions of the changed rows. Dropping it removes its files.
#[derive(Debug)]
pub(super) struct LoggedChanges {
    rows: NetChanges,
    ranges: BTreeMap<Oid, RelationRange>,
    /// Those of the whole stream.
    tallies: BTreeMap<Oid, RowTally>,
    /// Dropped after the files.
    _scratch: ScratchDir,
}

impl LoggedChanges {
    fn range_of(&self, relation: Oid) -> RelationRange {
        self.ranges.get(&relation).copied().unwrap_or_default()
    }

    /// Returns the relations that had other columns or another key in a part of the log.
    pub(super) fn reshaped(&self) -> impl Iterator<Item = Oid> {
        self.rows.reshaped().keys().copied()
    }

    /// Records these changes in the catalog of their layer. `is_counted` says whether the layer needs a
    /// balance of rows, and has all changes of the stream.
    pub(super) fn record_in(&self, catalog: &mut DatabaseCatalog, is_counted: bool) {
        let truncated = self.rows.truncated();
        catalog.history = true;
        catalog.truncations = (truncated.iter())
            .map(|(oid, last)| (*oid, last.position))
            .collect();
        let relations = catalog.relations.iter_mut();
        for entry in relations.filter(|entry| entry.content.continues()) {
            let range = self.range_of(entry.layout.oid);
            entry.truncated = truncated.get(&entry.layout.oid).map(|last| last.position);
            (entry.rows, entry.sum) = (None, None);
            let tally = self.tallies.get(&entry.layout.oid);
            entry.net_rows = (is_counted && entry.layout.is_tracked())
                .then(|| tally.map_or(0, |tally| tally.net_rows));
            entry.changes = Some(HeldRows {
                rows: range.rows,
                bytes: range.bytes,
            });
        }
    }
}
