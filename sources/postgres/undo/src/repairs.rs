//! Finds the rows that were repaired, for example by an earlier undo, and that later got the wrong values
//! again.
//!
//! Such a live row looks as if nobody had written it since the accident. Only the log shows that its values
//! are new, and that a second undo must treat it as a conflict.
//!
//! The same reading finds the values that the application has written, which may be [old values](super::old_values).

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::lines::{ChangeSink, LineRequest, Reshaped};
use holdfast_postgres_log::changes::{ChangePosition, Event, RowChange, Transaction};
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use twox_hash::XxHash3_64;

use super::earlier_undos::EarlierUndos;
use super::moves::Commits;
use crate::planner::cells::{Cell, decode_cells, encode_cells, list_cells};
use crate::planner::row_course::{LaterValues, RowCourse, Writer};
use crate::planner::row_marks::RowMarks;

/// The number of keys that are remembered. Beyond it, the later versions of all rows are sorted.
const MAX_KEYS: usize = 1_000_000;

/// What has become of the rows that the undone transactions wrote. Dropping this removes its files.
pub(crate) struct Repairs {
    /// The [`LaterValues`] of each key.
    keys: ChangedKeys,
    /// The tables in which an earlier undo has written such a row.
    with_undo: BTreeSet<Oid>,
    /// Whether an undo was recorded since the accident that the log does not show, perhaps not yet.
    pub(crate) lacks_undo: bool,
    _scratch: ScratchDir,
}

/// Sorts the versions of the rows that the undone transactions have written.
struct VersionSink {
    commits: Commits,
    layouts: BTreeMap<Oid, Arc<Layout>>,
    /// The hashes of the keys that the undone transactions have written. `None` stands for all keys, if there
    /// are too many or the table was truncated.
    written: Option<BTreeSet<u64>>,
    /// The last truncation of each table.
    truncated: BTreeMap<Oid, ChangePosition>,
    /// Each row has a [`Cell`] for each value that the log shows.
    fold: Fold,
}

/// What the log shows of the recorded undos.
#[derive(Default)]
struct LoggedUndos {
    /// The number of the first undone transaction.
    first_chosen: Option<u32>,
    /// By the undos' numbers.
    commits: BTreeMap<u32, WalPosition>,
}

/// Knows who has made each commit.
struct Writers {
    chosen: Commits,
    undos: BTreeSet<WalPosition>,
    /// The commits that only layers have. A layer does not keep the numbers of transactions beside their rows.
    unnumbered: Vec<Range<WalPosition>>,
}

impl Writers {
    fn find(&self, commit: WalPosition) -> Writer {
        if self.chosen.has(commit) {
            Writer::Chosen
        } else if self.undos.contains(&commit) {
            Writer::Undo
        } else if self.unnumbered.iter().any(|range| range.contains(&commit)) {
            Writer::Unknown
        } else {
            Writer::Application
        }
    }
}

impl VersionSink {
    fn put(&mut self, change: &RowChange, key: &Key, row: Option<&Tuple>) -> Result<(), Fault> {
        if let Some(written) = &mut self.written {
            let hash = XxHash3_64::oneshot_with_seed(change.relation.0.into(), key.bytes());
            let is_needed = if self.commits.has(change.position.commit) {
                // If the first change of a key is a deletion, it need not be stored, because a `RowCourse`
                // starts without a row.
                let is_first_change = written.insert(hash);
                !is_first_change || row.is_some()
            } else {
                written.contains(&hash)
            };
            if written.len() > MAX_KEYS {
                self.written = None;
            }
            if !is_needed {
                return Ok(());
            }
        }
        let op = match row.zip(self.layouts.get(&change.relation)) {
            Some((row, layout)) => encode_cells(list_cells(&layout.columns, row))?,
            None => Op::Delete,
        };
        let version = Version {
            relation: change.relation,
            key: key.clone(),
            position: change.position,
        };
        self.fold.put(FoldEntry { version, op })
    }
}

impl ChangeSink for VersionSink {
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        let change = match event {
            Event::Row(change) => change,
            Event::Truncate(truncation) => {
                let commit = truncation.position.commit;
                if self.commits.has(commit) {
                    self.written = None;
                }
                let tables = truncation.relations.into_iter();
                self.truncated
                    .extend(tables.map(|table| (table, truncation.position)));
                return Ok(());
            }
            _ => return Ok(()),
        };
        if let Some(old) = change.old_key.as_ref().filter(|old| **old != change.key) {
            self.put(&change, old, None)?;
        }
        self.put(&change, &change.key, change.new.as_ref())
    }
}

impl Repairs {
    /// Reads all transactions from the first of `commits` on.
    pub(crate) async fn find(
        history: &JoinedHistory<'_>,
        tables: &BTreeSet<Oid>,
        commits: &Commits,
        undos: &EarlierUndos,
    ) -> Result<Self, Fault> {
        let logged = Mutex::new(LoggedUndos::default());
        let notice_undo = |transaction: &Transaction| {
            let mut logged = logged.lock();
            if commits.has(transaction.commit) && transaction.xid != 0 {
                logged.first_chosen.get_or_insert(transaction.xid);
            }
            if undos.has(transaction.xid) {
                logged.commits.insert(transaction.xid, transaction.commit);
            }
            true
        };
        let mut unnumbered = Vec::new();
        let scratch = history.last().chain.scratch_dirs.take().await?;
        let mut sink = VersionSink {
            commits: commits.clone(),
            layouts: BTreeMap::new(),
            written: Some(BTreeSet::new()),
            truncated: BTreeMap::new(),
            fold: scratch
                .blocking(|scratch| new_fold(&scratch, KeepVersions::All, "versions"))
                .await?,
        };
        for own in history.list_windows(&(commits.range.start..WalPosition(u64::MAX))) {
            let layouts = own.history.list_window_layouts(own.window).into_iter();
            let layouts =
                layouts.filter(|layout| layout.is_tracked() && tables.contains(&layout.oid));
            sink.layouts = layouts
                .map(|layout| (layout.oid, Arc::new(layout)))
                .collect();
            if sink.layouts.is_empty() {
                continue;
            }
            if own.window.segments.is_none() {
                unnumbered.push(own.commits.clone());
            }
            let request = LineRequest {
                layouts: sink.layouts.values().cloned().collect(),
                bound: Vec::new(),
                commits: own.commits,
                is_wanted: &notice_undo,
                reshaped: Reshaped::NamedColumns,
            };
            sink = own.history.read_lines(own.window, &request, sink).await?;
        }
        let logged = logged.into_inner();
        let lacks_undo = logged.first_chosen.is_some_and(|xid| {
            undos
                .list_after(xid)
                .any(|undo| !logged.commits.contains_key(&undo))
        });
        let writers = Writers {
            chosen: commits.clone(),
            undos: logged.commits.into_values().collect(),
            unnumbered,
        };
        let summing = scratch.blocking(move |scratch| Self::sum_up(sink, &writers, scratch));
        Ok(Self {
            lacks_undo,
            ..summing.await?
        })
    }

    /// Follows each row through its sorted versions. Blocking.
    fn sum_up(sink: VersionSink, writers: &Writers, scratch: ScratchDir) -> Result<Self, Fault> {
        let mut found = new_fold(&scratch, KeepVersions::Last, "repairs")?;
        let history = sink.fold.finish_history()?;
        let mut with_undo = BTreeSet::new();
        let mut versions = history.versions();
        let mut next = versions.next_entry()?;
        while let Some(version) = next.as_ref().map(|entry| entry.version.clone()) {
            let is_of_row = |entry: &mut FoldEntry| {
                entry.version.relation == version.relation && entry.version.key == version.key
            };
            let mut course = RowCourse::default();
            let mut truncated = sink.truncated.get(&version.relation).copied();
            let truncate = |course: &mut RowCourse, at: ChangePosition| {
                course.add(None::<std::iter::Empty<Cell>>, writers.find(at.commit));
            };
            while let Some(entry) = next.take_if(is_of_row) {
                if let Some(at) = truncated.take_if(|position| *position < entry.version.position) {
                    truncate(&mut course, at);
                }
                let cells = match &entry.op {
                    Op::Put { row, .. } => Some(decode_cells(row)),
                    Op::Delete => None,
                };
                let writer = writers.find(entry.version.position.commit);
                if writer == Writer::Undo {
                    with_undo.insert(version.relation);
                }
                course.add(cells, writer);
                next = versions.next_entry()?;
            }
            if let Some(at) = truncated {
                truncate(&mut course, at);
            }
            let values = course.sum_up();
            if values != LaterValues::default() {
                let op = encode_cells(values.encode())?;
                found.put(FoldEntry { version, op })?;
            }
        }
        Ok(Self {
            keys: found.finish()?.touched()?,
            with_undo,
            lacks_undo: false,
            _scratch: scratch,
        })
    }

    pub(crate) fn has_undo(&self, table: Oid) -> bool {
        self.with_undo.contains(&table)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Marks a row if it has had its values from `before` again since the accident. Blocking.
    pub(crate) fn mark(
        &self,
        (table, key): (Oid, &Key),
        columns: &[Column],
        before: &Tuple,
        marks: &mut RowMarks,
    ) -> Result<(), Fault> {
        let Some(Op::Put { row, .. }) = self.keys.find(table, key)? else {
            return Ok(());
        };
        let values = LaterValues::decode(decode_cells(&row));
        values.mark(&list_cells(columns, before).collect(), marks);
        Ok(())
    }
}
