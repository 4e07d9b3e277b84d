//! The rows that the log changed until a moment, as one more layer with history.

use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, end_after};
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_log::changes::{
    BoundTable, ChangeStream, RowTally, TimeCut, UnplannedRelation,
};
use holdfast_postgres_log::commits::Commits;
use holdfast_postgres_log::fold::{Fold, FoldedRows, KeepVersions, NetChanges, RelationRange};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_source::LogReader;
use holdfast_types::{Fault, HeldRows, Position, SegmentId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::DatabaseState;
use crate::moment::ChainReader;
use crate::point::RestoredPoint;
use crate::segment::SegmentState;
use crate::stored_changes::SORT_MEMORY;

/// The state at a moment, as changes to the newest layer.
#[derive(Debug)]
pub struct LoggedState {
    pub changes: LoggedChanges,
    pub end: LogEnd,
}

/// The source of the rest of the state, such as the values of sequences.
#[derive(Debug)]
pub enum LogEnd {
    Segment(Box<SegmentState>),
    Point(Box<RestoredPoint>),
    /// A layer that is being written.
    Layer,
}

impl LoggedState {
    /// Returns a reader that starts at a relation's changed rows, and their number.
    pub fn rows_of(&self, relation: Oid) -> (FoldedRows, u64) {
        let range = self.changes.range_of(relation);
        (self.changes.rows.rows_from(range), range.rows)
    }
}

/// The part of a database's log that leads to a moment.
pub struct LogSelection {
    pub as_of: Position,
    /// The last one contains the moment.
    pub segments: Vec<SegmentId>,
    pub state: SegmentState,
}

/// The changes of a [`LogSelection`], before they become a part of a state.
pub struct FoldedLog {
    pub(crate) changes: LoggedChanges,
    pub(crate) upto: WalPosition,
    /// The changed relations that were not asked for.
    pub unplanned: Vec<UnplannedRelation>,
    /// The time that the folded log reaches, if the log ends early. That happens before replicated
    /// commits that may be later than the requested moment.
    pub reached: Option<Timestamp>,
}

impl FoldedLog {
    /// Returns the relations that had other columns or another key in a part of the log. Their rows
    /// are unknown.
    pub fn reshaped(&self) -> impl Iterator<Item = Oid> {
        self.changes.reshaped()
    }
}

impl DatabaseState {
    /// Folds the changes of some tables up to a moment after the newest layer. Without `reads_rows`,
    /// it reads none.
    pub async fn fold_log(
        &self,
        chain: ChainReader<'_>,
        selection: &LogSelection,
        tables: &BTreeSet<Oid>,
        reads_rows: bool,
    ) -> Result<FoldedLog, Fault> {
        self.fold_bound_log(chain, selection, tables, Vec::new(), reads_rows)
            .await
    }

    /// Like [`Self::fold_log`], and also for the `bound` tables, which DDL has changed.
    pub(crate) async fn fold_bound_log(
        &self,
        chain: ChainReader<'_>,
        selection: &LogSelection,
        tables: &BTreeSet<Oid>,
        bound: Vec<BoundTable>,
        reads_rows: bool,
    ) -> Result<FoldedLog, Fault> {
        let newest = self.newest()?;
        let base = &newest.catalog;
        let (upto, until) = match selection.as_of {
            Position::Hlc(at) => (WalPosition(selection.state.end), at.wall),
            other => (end_after(other)?, Timestamp::MAX),
        };
        if upto.0 > selection.state.end {
            let message = "the restore point lies after the segment that was chosen for it";
            return Err(Fault::internal(message));
        }
        let known = self.known_commits();
        let is_needed = |id: &&SegmentId| reads_rows && id.end > known.whole_until().0;
        let segments = selection.segments.iter().filter(is_needed);
        let stored = chain
            .log
            .changes(base.relation_id(Oid(0)), segments.copied().collect());
        let entries = tables.iter().filter_map(|oid| newest.relation(*oid));
        let layouts: Vec<_> = entries
            .map(|entry| Arc::new(entry.layout.clone()))
            .collect();
        let mut stream = ChangeStream::of_segments(stored, base.end..upto, until, layouts);
        stream.bind(bound);
        stream.skip_known(known);
        let versions = LoggedVersions::read(chain.scratch_dirs.take().await?, &mut stream).await?;
        let dated = match stream.time_cut() {
            Some(cut) => find_dated_end(chain.log, base, &selection.segments, cut, until).await?,
            None => None,
        };
        let upto = dated.map_or(upto, |dated| dated.position);
        Ok(FoldedLog {
            changes: versions.fold_until(upto).await?,
            upto,
            unplanned: stream.unplanned().cloned().collect(),
            reached: dated.map(|dated| dated.time),
        })
    }

    /// Moves the state to the moment of a folded log. The log becomes one more layer, which
    /// continues every relation and shares the newest layer's schema.
    pub fn add_log(&mut self, log: FoldedLog, end: SegmentState) -> Result<(), Fault> {
        let newest = self.newest()?;
        let base = &newest.catalog;
        let mut catalog = DatabaseCatalog {
            start: base.end,
            end: log.upto,
            continues: true,
            rows: Vec::new(),
            shared: Vec::new(),
            versions: Vec::new(),
            commit_times: Vec::new(),
            transactions: Vec::new(),
            unplanned: Vec::new(),
            matviews: end.description.schema.matviews.clone(),
            ..base.clone()
        };
        let relations = catalog.relations.iter_mut();
        for entry in relations.filter(|entry| entry.content != Content::Definition) {
            entry.content = Content::Continued;
        }
        let is_counted = !base.plugin().needs_publication() && log.reached.is_none();
        log.changes.record_in(&mut catalog, is_counted);
        // The catalog still names the objects of the newest layer, so it keeps that layer's index.
        let layer = LayerCatalog::new(newest.layer, catalog);
        self.add_changes(layer, log.changes, LogEnd::Segment(Box::new(end)));
        Ok(())
    }

    /// Moves to the end of a layer that is being written, whose changed rows are in `scratch`.
    pub async fn add_draft(
        &mut self,
        mut catalog: DatabaseCatalog,
        rows: NetChanges,
        scratch: &ScratchDir,
    ) -> Result<(), Fault> {
        let commits = Commits::before(catalog.end);
        let indexing = scratch.blocking(|scratch| {
            Ok(LoggedChanges {
                ranges: rows.relations()?,
                rows,
                tallies: BTreeMap::new(),
                other_tallies: BTreeMap::new(),
                commits,
                _scratch: scratch,
            })
        });
        let changes = indexing.await?;
        changes.record_in(&mut catalog, false);
        let layer = LayerCatalog::new(self.newest()?.layer, catalog);
        self.add_changes(layer, changes, LogEnd::Layer);
        Ok(())
    }

    /// Like [`Self::add_draft`], but readers also check the draft's own balance of rows.
    pub async fn add_counted_draft(
        &mut self,
        catalog: &DatabaseCatalog,
        rows: NetChanges,
        scratch: &ScratchDir,
    ) -> Result<(), Fault> {
        self.add_draft(catalog.clone(), rows, scratch).await?;
        if let Some(draft) = self.layers.last_mut() {
            for (entry, counted) in draft.catalog.relations.iter_mut().zip(&catalog.relations) {
                entry.net_rows = counted.net_rows;
            }
        }
        Ok(())
    }

    pub(crate) fn add_changes(&mut self, layer: LayerCatalog, changes: LoggedChanges, end: LogEnd) {
        self.upto = Some(layer.catalog.end);
        self.layers.push(layer);
        self.log = Some(Arc::new(LoggedState { changes, end }));
    }
}

/// A position in the log, and the time that it has reached.
#[derive(Clone, Copy)]
struct DatedEnd {
    position: WalPosition,
    time: Timestamp,
}

/// Returns the end before the replicated commits that may be later than `time`, if there are any.
async fn find_dated_end(
    log: &dyn LogReader,
    base: &DatabaseCatalog,
    segments: &[SegmentId],
    cut: &TimeCut,
    time: Timestamp,
) -> Result<Option<DatedEnd>, Fault> {
    if time == Timestamp::MAX {
        return Ok(None);
    }
    let Some(undated) = cut.undated() else {
        return Ok(None);
    };
    // If the follower had caught up when it wrote a segment, the segment's time bounds all commits
    // in the segment, including replicated commits.
    let mut end = *undated.start();
    let earlier = segments.iter().rev().filter(|id| id.until <= time);
    for id in earlier.take_while(|id| id.end > undated.start().0) {
        let state = SegmentState::read(log, base.relation_id(Oid(0)), *id).await?;
        if !state.details.is_behind {
            end = WalPosition(id.end);
            break;
        }
    }
    if end > *undated.end() {
        return Ok(None);
    }
    let before = segments.iter().filter(|id| id.end <= end.0);
    Ok(Some(DatedEnd {
        position: end,
        time: before
            .map(|id| id.until)
            .fold(cut.latest().max(base.ended_at), Ord::max),
    }))
}

/// Every version of the rows that a stream changes. A later one may lack an unchanged TOAST value.
pub(crate) struct LoggedVersions {
    versions: Fold,
    tallies: BTreeMap<Oid, RowTally>,
    other_tallies: BTreeMap<String, RowTally>,
    commits: Commits,
    scratch: ScratchDir,
}

impl LoggedVersions {
    pub(crate) async fn read(
        scratch: ScratchDir,
        stream: &mut ChangeStream<'_>,
    ) -> Result<Self, Fault> {
        let env = scratch.env();
        let own = scratch.clone();
        let directory = env.blocking(move || own.part("log")).await?;
        let disk = Arc::clone(&env.disk);
        let fold = Fold::new(KeepVersions::All, disk, &directory, SORT_MEMORY);
        let versions = fold.take(env, stream).await?;
        Ok(Self {
            versions,
            tallies: stream.tallies().clone(),
            other_tallies: stream.unplanned_tallies(),
            commits: stream.commits().unwrap_or_default(),
            scratch,
        })
    }

    /// Computes the state after the changes that committed before `upto`.
    pub(crate) async fn fold_until(self, upto: WalPosition) -> Result<LoggedChanges, Fault> {
        let Self {
            versions,
            tallies,
            other_tallies,
            mut commits,
            scratch,
        } = self;
        commits.end = commits.end.min(upto);
        let env = scratch.env().clone();
        let computing = move || {
            let history = versions.finish_history()?;
            let rows = history.as_of(upto, &scratch.part("state")?, SORT_MEMORY)?;
            Ok(LoggedChanges {
                ranges: rows.relations()?,
                tallies,
                other_tallies,
                commits,
                rows,
                _scratch: scratch,
            })
        };
        env.blocking(computing).await
    }
}

/// The final versions of the changed rows. Dropping it removes its files.
#[derive(Debug)]
pub struct LoggedChanges {
    rows: NetChanges,
    ranges: BTreeMap<Oid, RelationRange>,
    /// The tally of each relation over the whole stream.
    tallies: BTreeMap<Oid, RowTally>,
    /// The same for the relations that were not asked for, by their names.
    other_tallies: BTreeMap<String, RowTally>,
    /// The commits of the state that these changes lead to.
    pub(crate) commits: Commits,
    /// Declared last, so that the directory is dropped after its files.
    _scratch: ScratchDir,
}

impl LoggedChanges {
    fn range_of(&self, relation: Oid) -> RelationRange {
        self.ranges.get(&relation).copied().unwrap_or_default()
    }

    /// Returns what the changes add up to for any table, even one whose rows were not asked for.
    pub fn find_tally(&self, table: &Layout) -> RowTally {
        let own = self.tallies.get(&table.oid);
        let tally = own.or_else(|| self.other_tallies.get(&table.display_name()));
        tally.copied().unwrap_or_default()
    }

    /// Returns the relations that had other columns or another key in a part of the log.
    pub fn reshaped(&self) -> impl Iterator<Item = Oid> {
        self.rows.reshaped().keys().copied()
    }

    /// Returns the first commit with a change of one of those relations that does not fit.
    pub(crate) fn find_first_reshaped(&self) -> Option<WalPosition> {
        let positions = self.rows.reshaped().values();
        positions.map(|position| position.commit).min()
    }

    /// Records these changes in the catalog of their layer. `is_counted` says whether the layer needs a
    /// balance of rows, and has all changes of the stream.
    pub fn record_in(&self, catalog: &mut DatabaseCatalog, is_counted: bool) {
        let truncated = self.rows.truncated();
        catalog.history = true;
        catalog.truncations = truncated
            .iter()
            .map(|(oid, last)| (*oid, last.position))
            .collect();
        let relations = catalog.relations.iter_mut();
        for entry in relations.filter(|entry| entry.content.continues()) {
            let range = self.range_of(entry.layout.oid);
            entry.truncated = truncated.get(&entry.layout.oid).map(|last| last.position);
            entry.rows = None;
            entry.sum = None;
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
