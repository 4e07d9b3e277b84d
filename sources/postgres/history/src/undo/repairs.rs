//! Finds the rows that were repaired, for example by an earlier undo, and that later got the wrong values
//! again.
//!
//! Such a live row looks as if nobody had written it since the accident. Only the log shows that its values
//! are new, and that a second undo must treat it as a conflict.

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
use twox_hash::XxHash3_64;

use super::cells::{Cell, decode_cells, encode_cells, list_cells};
use super::moves::Commits;
use crate::chains::JoinedHistory;
use crate::difference::{ColumnSet, OtherChange, RowMarks};
use crate::lines::{ChangeSink, LineRequest, Reshaped};

/// The number of keys that are remembered. Beyond it, the later versions of all rows are sorted.
const MAX_KEYS: usize = 1_000_000;

/// The number of a column's later values that are remembered. A repair is expected among the first writes
/// after the accident.
const MAX_VALUES: usize = 16;

/// Stands for a row that is missing again. No column has its number.
const GONE: Cell = (0, 0);

/// For each row that is again as the undone transactions left it, the other values that it had in between.
/// Dropping this removes its files.
pub(super) struct Repairs {
    /// The values of each key, as [`Cell`]s.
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
    /// The last truncation of each table.
    truncated: BTreeMap<Oid, ChangePosition>,
    /// Each row has a [`Cell`] for each value that the log shows.
    fold: Fold,
}

impl VersionSink {
    fn put(&mut self, change: &RowChange, key: &Key, row: Option<&Tuple>) -> Result<(), Fault> {
        if let Some(written) = &mut self.written {
            let hash = XxHash3_64::oneshot(key.bytes());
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

/// What has become of one row since the undone transactions.
#[derive(Default)]
struct RowCourse {
    /// The values that the undone transactions left, or `None` if they left no row.
    left: Option<BTreeMap<i16, u64>>,
    now: Option<BTreeMap<i16, u64>>,
    /// The other values that each column has had since.
    between: BTreeMap<i16, BTreeSet<u64>>,
}

impl RowCourse {
    /// Adds a version, or a deletion.
    fn add(&mut self, cells: Option<impl Iterator<Item = Cell>>, is_undone: bool) {
        match cells {
            Some(cells) => self.now.get_or_insert_default().extend(cells),
            None => self.now = None,
        }
        if is_undone {
            self.left.clone_from(&self.now);
            self.between.clear();
            return;
        }
        for (attnum, hash) in self.now.iter().flatten() {
            if self
                .left
                .as_ref()
                .is_none_or(|left| left.get(attnum) != Some(hash))
            {
                let values = self.between.entry(*attnum).or_default();
                if values.len() < MAX_VALUES {
                    values.insert(*hash);
                }
            }
        }
    }

    /// Lists the values in between, of the columns that are again as they were left.
    fn list_between(&self) -> Vec<Cell> {
        let is_back = |attnum: &i16| match (&self.left, &self.now) {
            (Some(left), Some(now)) => left.get(attnum) == now.get(attnum),
            (None, None) => true,
            _ => false,
        };
        let mut cells = Vec::new();
        for (attnum, values) in self.between.iter().filter(|(attnum, _)| is_back(attnum)) {
            cells.extend(values.iter().map(|hash| (*attnum, *hash)));
        }
        if self.now.is_none() && !cells.is_empty() {
            cells.push(GONE);
        }
        cells
    }
}

impl Repairs {
    /// Reads all transactions from the first of `commits` on.
    pub(super) async fn find(
        history: &JoinedHistory<'_>,
        tables: &BTreeSet<Oid>,
        commits: &Commits,
    ) -> Result<Self, Fault> {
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
        let mut versions = history.versions();
        let mut next = versions.next_entry()?;
        while let Some(version) = next.as_ref().map(|entry| entry.version.clone()) {
            let is_of_row = |entry: &mut FoldEntry| {
                entry.version.relation == version.relation && entry.version.key == version.key
            };
            let mut course = RowCourse::default();
            let mut truncated = sink.truncated.get(&version.relation).copied();
            let truncate = |course: &mut RowCourse, at: ChangePosition| {
                course.add(None::<std::iter::Empty<Cell>>, sink.commits.has(at.commit));
            };
            while let Some(entry) = next.take_if(is_of_row) {
                if let Some(at) = truncated.take_if(|position| *position < entry.version.position) {
                    truncate(&mut course, at);
                }
                let cells = match &entry.op {
                    Op::Put { row, .. } => Some(decode_cells(row)),
                    Op::Delete => None,
                };
                course.add(cells, sink.commits.has(entry.version.position.commit));
                next = versions.next_entry()?;
            }
            if let Some(at) = truncated {
                truncate(&mut course, at);
            }
            let cells = course.list_between();
            if !cells.is_empty() {
                let op = encode_cells(cells)?;
                found.put(FoldEntry { version, op })?;
            }
        }
        Ok(Self {
            keys: found.finish()?.touched()?,
            _scratch: scratch,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Marks a row if it has had its values from `before` again since the accident. Blocking.
    pub(super) fn mark(
        &self,
        (table, key): (Oid, &Key),
        columns: &[Column],
        before: &Tuple,
        marks: &mut RowMarks,
    ) -> Result<(), Fault> {
        let Some(Op::Put { row, .. }) = self.keys.find(table, key)? else {
            return Ok(());
        };
        let between: BTreeSet<_> = decode_cells(&row).collect();
        let mut cells = list_cells(columns, before);
        if !between.contains(&GONE) {
            let repaired = cells.filter(|cell| between.contains(cell));
            marks.repaired = ColumnSet::of(repaired.map(|(attnum, _)| attnum));
        } else if marks.other_change == OtherChange::None
            && cells.all(|cell| between.contains(&cell))
        {
            marks.other_change = OtherChange::DeletedSince;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_as_it_was_left_has_values_in_between() {
        // Each word is a version, with a letter for each column, and `-` is no row. The first is undone.
        let cases = [
            ("aa ab ac", ""),
            ("aa aa", ""),
            ("aa ba ab", "1b"),
            ("aa bb aa ac", "1b"),
            ("aa ba aa ca", ""),
            ("aa ba -", ""),
            ("- ab", ""),
            ("- ab -", "1a 2b gone"),
        ];
        for (versions, between) in cases {
            let mut course = RowCourse::default();
            for (place, word) in versions.split(' ').enumerate() {
                let cells = (1..).zip(word.bytes().map(u64::from));
                course.add((word != "-").then_some(cells), place == 0);
            }
            let show = |cell: Cell| match cell {
                GONE => "gone".to_owned(),
                (attnum, value) => format!("{attnum}{}", char::from(value.to_le_bytes()[0])),
            };
            let shown: Vec<_> = course.list_between().into_iter().map(show).collect();
            assert_eq!(shown.join(" "), between, "{versions}");
        }
    }
}
