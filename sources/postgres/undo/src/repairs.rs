//! Finds the rows that were repaired, for example by an earlier undo, and that later got the wrong values
//! again.
//!
//! Such a live row looks as if nobody had written it since the accident. Only the log shows that its values
//! are new, and that a second undo must treat it as a conflict.
//!
//! The same reading finds the values that the application has written, which may be [old values](super::old_values).

use holdfast_postgres_log::changes::{ChangePosition, Event, RowChange};
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_postgres::types::Type;
use twox_hash::XxHash3_64;

use super::cells::{Cell, decode_cells, encode_cells, list_cells};
use super::moves::Commits;
use super::row_course::{LaterValues, RowCourse, Writer};
use crate::row_marks::RowMarks;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::lines::{ChangeSink, LineRequest, Reshaped};

/// The number of keys that are remembered. Beyond it, the later versions of all rows are sorted.
const MAX_KEYS: usize = 1_000_000;

/// What has become of the rows that the undone transactions wrote. Dropping this removes its files.
pub(crate) struct Repairs {
    /// The [`LaterValues`] of each key.
    keys: ChangedKeys,
    _scratch: ScratchDir,
}

/// Sorts the versions of the rows that the undone transactions have written.
struct VersionSink {
    commits: Commits,
    layouts: BTreeMap<Oid, Arc<Layout>>,
    /// The hashes of the keys that the undone transactions have written. `None` stands for all keys, if there
    /// are too many or the table was truncated.
    written: Option<BTreeSet<u64>>,
    application: ApplicationCommits,
    /// The last truncation of each table.
    truncated: BTreeMap<Oid, ChangePosition>,
    /// Each row has a [`Cell`] for each value that the log shows.
    fold: Fold,
}

/// Finds the later commits that have written both rows of the undone transactions and other rows. No undo of those
/// transactions does that.
#[derive(Default)]
struct ApplicationCommits {
    commits: BTreeSet<WalPosition>,
    /// The last commit that wrote a row of the undone transactions, and the last that wrote another row.
    last_undone_row: Option<WalPosition>,
    last_other_row: Option<WalPosition>,
}

impl ApplicationCommits {
    fn add_write(&mut self, commit: WalPosition, is_undone_row: bool) {
        if is_undone_row {
            self.last_undone_row = Some(commit);
        } else {
            self.last_other_row = Some(commit);
        }
        if self.last_undone_row == self.last_other_row && self.commits.len() < MAX_KEYS {
            self.commits.insert(commit);
        }
    }
}

impl Writer {
    fn of(commit: WalPosition, undone: &Commits, application: &ApplicationCommits) -> Self {
        if undone.has(commit) {
            Self::Undone
        } else if application.commits.contains(&commit) {
            Self::Application
        } else {
            Self::Unknown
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
                let is_undone_row = written.contains(&hash);
                self.application
                    .add_write(change.position.commit, is_undone_row);
                is_undone_row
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
    ) -> Result<Self, Fault> {
        let scratch = history.last().chain.scratch_dirs.take().await?;
        let mut sink = VersionSink {
            commits: commits.clone(),
            layouts: BTreeMap::new(),
            written: Some(BTreeSet::new()),
            application: ApplicationCommits::default(),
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
            let request = LineRequest {
                layouts: sink.layouts.values().cloned().collect(),
                bound: Vec::new(),
                commits: own.commits,
                is_wanted: &|_| true,
                reshaped: Reshaped::NamedColumns,
            };
            sink = own.history.read_lines(own.window, &request, sink).await?;
        }
        scratch
            .blocking(move |scratch| Self::sum_up(sink, scratch))
            .await
    }

    /// Follows each row through its sorted versions. Blocking.
    fn sum_up(sink: VersionSink, scratch: ScratchDir) -> Result<Self, Fault> {
        let mut found = new_fold(&scratch, KeepVersions::Last, "repairs")?;
        let history = sink.fold.finish_history()?;
        let find_writer = |commit| Writer::of(commit, &sink.commits, &sink.application);
        let mut versions = history.versions();
        let mut next = versions.next_entry()?;
        while let Some(version) = next.as_ref().map(|entry| entry.version.clone()) {
            let is_of_row = |entry: &mut FoldEntry| {
                entry.version.relation == version.relation && entry.version.key == version.key
            };
            let mut course = RowCourse::default();
            let mut truncated = sink.truncated.get(&version.relation).copied();
            let truncate = |course: &mut RowCourse, at: ChangePosition| {
                course.add(None::<std::iter::Empty<Cell>>, find_writer(at.commit));
            };
            while let Some(entry) = next.take_if(is_of_row) {
                if let Some(at) = truncated.take_if(|position| *position < entry.version.position) {
                    truncate(&mut course, at);
                }
                let cells = match &entry.op {
                    Op::Put { row, .. } => Some(decode_cells(row)),
                    Op::Delete => None,
                };
                course.add(cells, find_writer(entry.version.position.commit));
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
            _scratch: scratch,
        })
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
        // An undo merges the keys of a `jsonb`, so a new value of that type says nothing about its writer.
        let is_merged = |attnum: i16| {
            let mut merged = columns
                .iter()
                .filter(|column| column.type_oid.0 == Type::JSONB.oid());
            merged.any(|column| column.attnum == attnum)
        };
        values.mark(&list_cells(columns, before).collect(), is_merged, marks);
        Ok(())
    }
}
