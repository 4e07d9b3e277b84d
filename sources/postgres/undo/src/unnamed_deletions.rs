//! Finds the rows that some transactions have deleted from a table without a key.
//!
//! The log has the new rows of such a table, but a deletion does not say which row it removes. The whole
//! states around the transactions show that: a row was removed if the earlier state or the log has it, and
//! the later state does not. If other transactions have deleted rows too, the rows of a cascade are
//! recognised by their [parents](super::deleted_parents).
//!
//! The number of removed rows must match the number of logged changes, or the table is refused. The same
//! numbers show how many rows come back although other transactions had removed them.

use holdfast_postgres_history::availability::Availability::{self, Available, Unavailable};
use holdfast_postgres_history::lines::{ChangeSink, LineRequest, Reshaped};
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::states::{WholeState, WholeTable};
use holdfast_postgres_history::trails::{KeyedRow, RowStep};
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::course::TableCourse;
use holdfast_postgres_log::carry::{AddedValue, RowCarrier};
use holdfast_postgres_log::changes::{ALWAYS, BoundTable, ChangePosition, Event, NeededValues};
use holdfast_postgres_log::fold::{Fold, FoldEntry, History, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset::content_key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Handling, Layout, Oid};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::new_fold;
use holdfast_postgres_state::table_rows::{FilledSink, RowSink, read_all};
use holdfast_types::Fault;
use holdfast_types::changes::TransactionSummary;
use std::sync::Arc;

use super::comparison::Obstacle;
use super::deleted_parents::DeletedParents;
use super::live_tables::LiveTable;
use super::moves::Commits;

const UNEXPLAINED: &str = "it has no key, and the log does not explain its rows of that time";

/// Where a version of a row comes from. The order is that of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowSource {
    EarlierState,
    Line(ChangePosition),
    LaterState,
}

impl RowSource {
    /// Returns the position by which a fold sorts the version. `number` keeps the equal rows of a state apart.
    fn encode(self, number: u64) -> ChangePosition {
        let commit = match self {
            Self::EarlierState => ALWAYS.start,
            Self::Line(position) => return position,
            Self::LaterState => ALWAYS.end,
        };
        ChangePosition {
            commit,
            ordinal: number,
        }
    }

    fn decode(position: ChangePosition) -> Self {
        if position.commit == ALWAYS.start {
            Self::EarlierState
        } else if position.commit == ALWAYS.end {
            Self::LaterState
        } else {
            Self::Line(position)
        }
    }
}

/// The rows of a table between two whole states, sorted by what identifies them.
pub(crate) struct SortedRows {
    /// The table's layout. If rows were updated, a unique index serves as its key where one exists.
    pub(crate) layout: Layout,
    versions: History,
    lines: UnnamedLines,
    commits: Commits,
    _scratch: ScratchDir,
}

/// The deletions and updates, which do not name the row that they remove.
#[derive(Debug, Default)]
struct UnnamedLines {
    /// Those of the undone transactions, in order.
    own: Vec<ChangePosition>,
    others: u64,
    has_updates: bool,
    truncation: Option<Truncation>,
}

/// A truncation by one of the undone transactions.
#[derive(Debug, Clone, Copy)]
struct Truncation {
    position: ChangePosition,
    /// The number of the others' lines before it.
    others: u64,
}

/// Which of the removed rows count as removed by the undone transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnRemovals {
    /// If set, only the rows whose parents the undone transactions deleted count. Otherwise, every removed
    /// row that existed at their time counts.
    pub(crate) is_by_parents: bool,
    /// The number of these rows that others have removed. Nothing tells which they are.
    pub(crate) surplus: u64,
}

/// A row that went between two positions.
struct Removal<'a> {
    row: &'a Tuple,
    /// The last line of the undone transactions that may have removed it.
    own_line: Option<ChangePosition>,
    /// The number of equal rows that are left after it.
    copies: u64,
}

/// What the versions of one row add up to.
enum RowEvent<'a> {
    /// An insertion, or an update that has kept the key.
    Step(RowStep),
    Removal(Removal<'a>),
}

/// Sorts rows and lines.
struct RowSorter {
    fold: Fold,
    key: Vec<usize>,
    values: SameValues,
    commits: Commits,
    lines: UnnamedLines,
    last_unnamed: Option<ChangePosition>,
    /// Whether another transaction has truncated the table.
    is_truncated: bool,
    /// The state whose rows are being added, and what gives them the columns of the lines.
    state: Option<(RowSource, RowCarrier)>,
    count: u64,
}

impl RowSorter {
    /// Adds a version of a row. An `origin` marks the version as the result of an update.
    fn put(&mut self, row: &Tuple, source: RowSource, is_update: bool) -> Result<(), Fault> {
        self.count += 1;
        let row = self.values.make_canonical(row)?;
        let key = match self.key.as_slice() {
            [] => content_key(row.bytes())?,
            key => Key::of(&row, key)?,
        };
        let origin = is_update.then(|| key.clone());
        let version = Version {
            relation: Oid(0),
            key,
            position: source.encode(self.count),
        };
        let op = Op::Put { row, origin };
        self.fold.put(FoldEntry { version, op })
    }
}

impl ChangeSink for RowSorter {
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        match event {
            Event::Reshaped { position, .. } => {
                self.last_unnamed = Some(position);
                if self.commits.has(position.commit) {
                    self.lines.own.push(position);
                } else {
                    self.lines.others += 1;
                }
            }
            Event::Row(change) => {
                let is_update = self.last_unnamed == Some(change.position);
                self.lines.has_updates |= is_update;
                if let Some(row) = &change.new {
                    self.put(row, RowSource::Line(change.position), is_update)?;
                }
            }
            Event::Truncate(line) if self.commits.has(line.position.commit) => {
                self.lines.own.push(line.position);
                self.lines.truncation = Some(Truncation {
                    position: line.position,
                    others: self.lines.others,
                });
            }
            Event::Truncate(_) => self.is_truncated = true,
            Event::Begin(_) | Event::Commit(_) => {}
        }
        Ok(())
    }
}

impl RowSink for RowSorter {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        let Some((source, carrier)) = &self.state else {
            return Ok(());
        };
        let row = carrier.carry_row(&row)?;
        self.put(&row, *source, false)
    }
}

/// A table in the whole states around some transactions.
pub(crate) struct KeylessTable<'a> {
    pub(crate) history: &'a DatabaseHistory<'a>,
    before: WholeState,
    after: WholeTable,
    commits: Commits,
}

impl<'a> KeylessTable<'a> {
    /// `ends` are the first and the last of the transactions that changed the table.
    pub(crate) async fn find(
        history: &'a DatabaseHistory<'a>,
        table: Oid,
        [first, last]: &[TransactionSummary; 2],
        commits: &Commits,
    ) -> Result<Self, Obstacle> {
        let [before, _] = history.find_whole_states(&|own| own.has(first)).await?;
        let [_, after] = history.find_whole_states(&|own| own.has(last)).await?;
        let (before, after) = before.zip(after).ok_or(Obstacle::NoPoint)?;
        let after = history.find_in_state(&after, table).await?;
        let after = after.filter(|own| own.entry.layout.is_multiset());
        Ok(Self {
            history,
            before,
            after: after.ok_or_else(|| UNEXPLAINED.to_owned())?,
            commits: commits.clone(),
        })
    }

    /// Reads the lines and the rows of both states.
    pub(crate) async fn sort_rows(&self, live: &LiveTable) -> Result<SortedRows, Obstacle> {
        let history = self.history;
        let mut layout = self.after.entry.layout.clone();
        let mut scratch = history.chain.scratch_dirs.take().await?;
        let mut sorter = self.read_lines(&scratch, Vec::new()).await?;
        // Only a key connects an update with the row that it replaces.
        if sorter.lines.has_updates
            && let Some(key) = find_unique_key(&layout, live)
        {
            scratch = history.chain.scratch_dirs.take().await?;
            sorter = self.read_lines(&scratch, key.clone()).await?;
            layout.handling = Handling::Keyed;
            layout.key = key;
        }
        if sorter.is_truncated {
            return Err(UNEXPLAINED.to_owned().into());
        }
        let added = self.list_added_values();
        let before = history.find_in_state(&self.before, layout.oid).await?;
        let states = [
            (RowSource::EarlierState, before.as_ref()),
            (RowSource::LaterState, Some(&self.after)),
        ];
        for (source, whole) in states {
            let Some(whole) = whole else { continue };
            let table = history.open_whole(whole).await?.require()?;
            let carrier = RowCarrier::new(&table.layout, &layout, &added);
            sorter.state = Some((source, carrier));
            sorter = match read_all(history.chain, &table, sorter).await? {
                FilledSink::Exact(sorter) => sorter,
                FilledSink::Inexact(mismatch) => return Err(mismatch.message.into()),
            };
        }
        let commits = self.commits.clone();
        let finishing = scratch.blocking(move |scratch| {
            Ok(SortedRows {
                layout,
                versions: sorter.fold.finish_history()?,
                lines: sorter.lines,
                commits,
                _scratch: scratch,
            })
        });
        Ok(finishing.await?)
    }

    fn list_added_values(&self) -> Vec<AddedValue> {
        let table = self.after.entry.layout.oid;
        let windows = self.history.windows.iter();
        let windows = windows.filter(|window| self.before.place <= window.place);
        windows
            .filter_map(|window| self.history.follow_layer(window, table, ALWAYS.end))
            .flat_map(|own| own.base.added)
            .collect()
    }

    async fn read_lines(
        &self,
        scratch: &ScratchDir,
        key: Vec<usize>,
    ) -> Result<RowSorter, Obstacle> {
        let history = self.history;
        let layout = &self.after.entry.layout;
        let after = &self.after.state;
        let creating = scratch.blocking(|own| new_fold(&own, KeepVersions::All, "rows"));
        let mut sorter = RowSorter {
            fold: creating.await?,
            key,
            values: SameValues::of(&layout.columns, history.newest()),
            commits: self.commits.clone(),
            lines: UnnamedLines::default(),
            last_unnamed: None,
            is_truncated: false,
            state: None,
            count: 0,
        };
        for window in &history.windows {
            let commits = window.commits.start..window.commits.end.min(after.end);
            if window.place < self.before.place || commits.is_empty() {
                continue;
            }
            if window.segments.is_none() {
                return Err(UNEXPLAINED.to_owned().into());
            }
            let course = history.follow_layer(window, layout.oid, ALWAYS.end);
            let course = course.map_or_else(|| TableCourse::of(layout), |own| own.course);
            let request = LineRequest {
                layouts: Vec::new(),
                bound: vec![BoundTable {
                    layout: Arc::new(layout.clone()),
                    binding: Arc::new(course.binding()),
                    needs: NeededValues::OfLayout,
                }],
                commits,
                is_wanted: &|own| {
                    !self.before.has_commit(own.commit, Some(own.xid))
                        && after.has_commit(own.commit, Some(own.xid))
                },
                reshaped: Reshaped::Nothing,
            };
            sorter = history.read_lines(window, &request, sorter).await?;
        }
        Ok(sorter)
    }
}

/// Returns the columns of a unique index in which no value can be null.
fn find_unique_key(layout: &Layout, live: &LiveTable) -> Option<Vec<usize>> {
    let find_place = |attnum: i16| {
        let (place, column) = layout.column(attnum)?;
        (column.not_null && live.is_original).then_some(place)
    };
    let indexes = live.indexes.iter();
    indexes
        .filter(|index| index.identifies_rows() && !index.is_deferrable)
        .find_map(|index| {
            index
                .parts
                .iter()
                .map(|part| find_place(part.attnum))
                .collect()
        })
}

/// What all rows add up to.
#[derive(Debug, Default)]
struct RemovalCounts {
    /// The updates that have kept their keys: those of the undone transactions, and all.
    own_updates: u64,
    updates: u64,
    /// Those of others that precede a truncation.
    truncated_updates: u64,
    removals: u64,
    /// The removals that the undone transactions may have made, and those of them whose parents they deleted.
    possible: u64,
    of_parents: u64,
}

/// Decides which removed rows count for the undone transactions. Returns `None` if the numbers of rows and lines
/// contradict each other.
fn attribute_removals(lines: &UnnamedLines, counts: &RemovalCounts) -> Option<OwnRemovals> {
    if let Some(truncation) = lines.truncation {
        if lines.own.last() != Some(&truncation.position) {
            return None;
        }
        // Each row that others removed before the truncation looks as if the truncation had removed it.
        return Some(OwnRemovals {
            is_by_parents: false,
            surplus: truncation.others.checked_sub(counts.truncated_updates)?,
        });
    }
    let own_lines = lines.own.len() as u64;
    if counts.removals + counts.updates != own_lines + lines.others {
        return None;
    }
    let own_removals = own_lines - counts.own_updates;
    let is_by_parents = own_removals < counts.possible && own_removals <= counts.of_parents;
    let candidates = if is_by_parents {
        counts.of_parents
    } else {
        counts.possible
    };
    Some(OwnRemovals {
        is_by_parents,
        surplus: candidates.checked_sub(own_removals)?,
    })
}

impl SortedRows {
    /// Decides which rows the undone transactions have removed. Blocking.
    pub(crate) fn find_own_removals(
        &self,
        parents: &DeletedParents,
    ) -> Result<Availability<OwnRemovals>, Fault> {
        let truncation = self.lines.truncation;
        let mut counts = RemovalCounts::default();
        let is_explained = self.walk(&mut |_, event| {
            match event {
                RowEvent::Step(step) if step.old.is_some() => {
                    counts.updates += 1;
                    if self.commits.has(step.position.commit) {
                        counts.own_updates += 1;
                    } else if truncation.is_some_and(|line| step.position < line.position) {
                        counts.truncated_updates += 1;
                    }
                }
                RowEvent::Step(_) => {}
                RowEvent::Removal(removal) => {
                    let is_possible = removal.own_line.is_some();
                    counts.removals += 1;
                    counts.possible += u64::from(is_possible);
                    counts.of_parents += u64::from(is_possible && parents.have_child(removal.row));
                }
            }
            Ok(())
        })?;
        Ok(match attribute_removals(&self.lines, &counts) {
            Some(own) if is_explained => Available(own),
            _ => Unavailable(UNEXPLAINED.to_owned()),
        })
    }

    /// Passes on the changes of the undone transactions, those of one row in their order. Blocking.
    pub(crate) fn pass_steps(
        &self,
        own: OwnRemovals,
        parents: &DeletedParents,
        take: &mut dyn FnMut(RowStep) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.walk(&mut |key, event| match event {
            RowEvent::Step(step) if self.commits.has(step.position.commit) => take(step),
            RowEvent::Removal(Removal {
                row,
                own_line: Some(position),
                copies,
            }) if !own.is_by_parents || parents.have_child(row) => take(RowStep {
                position,
                old: Some(make_keyed(key, row)),
                new: None,
                is_truncation: self
                    .lines
                    .truncation
                    .is_some_and(|line| line.position == position),
                copies,
            }),
            RowEvent::Step(_) | RowEvent::Removal(_) => Ok(()),
        })?;
        Ok(())
    }

    /// Passes on what happened to each row. Returns whether the later state has only rows that the earlier
    /// one and the lines explain.
    fn walk(&self, take: EventSink<'_>) -> Result<bool, Fault> {
        let mut entries = self.versions.versions();
        let mut next = entries.next_entry()?;
        while let Some(key) = next.as_ref().map(|entry| entry.version.key.clone()) {
            let mut versions = Vec::new();
            while let Some(entry) = next.take_if(|entry| entry.version.key == key) {
                if let Op::Put { row, origin } = entry.op {
                    versions.push(RowVersion {
                        source: RowSource::decode(entry.version.position),
                        row,
                        is_update: origin.is_some(),
                    });
                }
                next = entries.next_entry()?;
            }
            let count = versions.partition_point(|own| own.source < RowSource::LaterState);
            let (versions, last) = versions.split_at(count);
            let is_explained = if self.layout.is_tracked() {
                self.walk_key(&key, versions, last, take)?
            } else {
                self.walk_copies(&key, versions, last.len(), take)?
            };
            if !is_explained {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the last line of the undone transactions after one version, and not after another.
    fn find_own_line(&self, after: RowSource, until: RowSource) -> Option<ChangePosition> {
        let own = &self.lines.own;
        let earlier = &own[..own.partition_point(|line| RowSource::Line(*line) <= until)];
        let last = earlier.last().copied();
        last.filter(|line| after < RowSource::Line(*line))
    }

    /// Follows the rows with one key. `last` has the one of the later state.
    fn walk_key(
        &self,
        key: &Key,
        versions: &[RowVersion],
        last: &[RowVersion],
        take: EventSink<'_>,
    ) -> Result<bool, Fault> {
        let mut present: Option<&RowVersion> = None;
        for version in versions {
            let mut old = present;
            present = Some(version);
            let RowSource::Line(position) = version.source else {
                if old.is_some() {
                    return Ok(false);
                }
                continue;
            };
            if !version.is_update
                && let Some(removed) = old
            {
                old = None;
                let removal = Removal {
                    row: &removed.row,
                    own_line: self.find_own_line(removed.source, version.source),
                    copies: 0,
                };
                take(key, RowEvent::Removal(removal))?;
            }
            let step = RowStep {
                position,
                old: old.map(|old| make_keyed(key, &old.row)),
                new: Some(make_keyed(key, &version.row)),
                is_truncation: false,
                copies: 1,
            };
            take(key, RowEvent::Step(step))?;
        }
        match (present, last) {
            (Some(present), [last]) => Ok(present.row == last.row),
            (Some(removed), []) => {
                let removal = Removal {
                    row: &removed.row,
                    own_line: self.find_own_line(removed.source, RowSource::LaterState),
                    copies: 0,
                };
                take(key, RowEvent::Removal(removal)).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Follows equal rows, of which the later state has `left`. The oldest count as removed.
    fn walk_copies(
        &self,
        key: &Key,
        versions: &[RowVersion],
        left: usize,
        take: EventSink<'_>,
    ) -> Result<bool, Fault> {
        let Some(removed) = versions.len().checked_sub(left) else {
            return Ok(false);
        };
        let end = RowSource::LaterState;
        let count_until = |line| versions.partition_point(|own| own.source < RowSource::Line(line));
        let mut own_removals = Vec::new();
        for (number, version) in versions[..removed].iter().enumerate() {
            // Assume that the row was removed before the next equal row was inserted, if the log allows that.
            let mut later = versions[number + 1..].iter().map(|own| own.source);
            let next = later.find(|source| *source != RowSource::EarlierState);
            let own_line = next.and_then(|next| self.find_own_line(version.source, next));
            let own_line = own_line.or_else(|| self.find_own_line(version.source, end));
            own_removals.push(own_line);
        }
        let mut removals = versions.iter().zip(own_removals).enumerate().peekable();
        let mut pass_removals = |before: RowSource, take: EventSink<'_>| {
            while let Some((number, (version, own_line))) = removals
                .next_if(|(_, (_, line))| line.is_none_or(|line| RowSource::Line(line) <= before))
            {
                let present = own_line.map_or(versions.len(), count_until);
                let removal = Removal {
                    row: &version.row,
                    own_line,
                    copies: present.saturating_sub(number + 1) as u64,
                };
                take(key, RowEvent::Removal(removal))?;
            }
            Ok::<_, Fault>(removed - removals.len())
        };
        for (number, version) in versions.iter().enumerate() {
            let RowSource::Line(position) = version.source else {
                continue;
            };
            let gone = pass_removals(version.source, take)?.min(number);
            let step = RowStep {
                position,
                old: None,
                new: Some(make_keyed(key, &version.row)),
                is_truncation: false,
                copies: (number + 1 - gone) as u64,
            };
            take(key, RowEvent::Step(step))?;
        }
        pass_removals(end, take)?;
        Ok(true)
    }
}

type EventSink<'a> = &'a mut dyn FnMut(&Key, RowEvent<'_>) -> Result<(), Fault>;

/// A row of a state, or of a line.
struct RowVersion {
    source: RowSource,
    row: Tuple,
    is_update: bool,
}

fn make_keyed(key: &Key, row: &Tuple) -> KeyedRow {
    KeyedRow {
        key: key.clone(),
        row: row.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_server::layout::WalPosition;

    /// The undone transactions have two lines, and other transactions have three.
    fn list_lines() -> UnnamedLines {
        UnnamedLines {
            own: [1, 2]
                .map(WalPosition)
                .map(ChangePosition::start_of)
                .to_vec(),
            others: 3,
            ..UnnamedLines::default()
        }
    }

    #[test]
    fn parents_narrow_the_removed_rows_only_if_they_explain_every_line() {
        let all = |surplus| {
            Some(OwnRemovals {
                is_by_parents: false,
                surplus,
            })
        };
        let children = |surplus| {
            Some(OwnRemovals {
                is_by_parents: true,
                surplus,
            })
        };
        for (removals, possible, of_parents, expected) in [
            (5, 2, 2, all(0)),
            (5, 5, 1, all(3)),
            (5, 5, 2, children(0)),
            (5, 5, 3, children(1)),
            (5, 1, 0, None),
            (4, 2, 2, None),
        ] {
            let counts = RemovalCounts {
                removals,
                possible,
                of_parents,
                ..RemovalCounts::default()
            };
            assert_eq!(
                attribute_removals(&list_lines(), &counts),
                expected,
                "{counts:?}"
            );
        }
    }

    #[test]
    fn a_truncation_must_be_the_last_undone_line() {
        let counts = RemovalCounts {
            truncated_updates: 1,
            ..RemovalCounts::default()
        };
        for (place, surplus) in [(0, None), (1, Some(2))] {
            let mut lines = list_lines();
            lines.truncation = Some(Truncation {
                position: lines.own[place],
                others: 3,
            });
            assert_eq!(
                attribute_removals(&lines, &counts).map(|removals| removals.surplus),
                surplus
            );
        }
    }
}
