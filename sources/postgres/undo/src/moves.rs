//! Finds the rows that got another key or partition.
//!
//! An undo knows a row by its key, so such a row counts as a removed and an added one. Undoing only one
//! of them would lose or double it. The keys that moves connect are therefore a *group*, which is
//! undone as a whole or not at all.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::lines::{ChangeSink, CommitTest, LineRequest, Reshaped};
use holdfast_postgres_history::transaction_test::TransactionTest;
use holdfast_postgres_log::changes::{ChangePosition, Event, Transaction};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_types::changes::{ChangeFilter, ChangeScope};
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The number of keys that are told apart. Beyond it, all rows of the tables with moves are one group.
const MAX_KEYS: usize = 1_000_000;

/// The transactions of an undo.
#[derive(Debug, Clone, Default)]
pub(crate) struct Commits {
    pub(crate) range: Range<WalPosition>,
    /// `None` for all in the range.
    only: Option<Arc<BTreeSet<u64>>>,
}

impl Commits {
    pub(crate) fn of(commits: Arc<BTreeSet<u64>>) -> Self {
        let ends = commits.first().zip(commits.last());
        Self {
            range: ends
                .map(|(first, last)| WalPosition(*first)..WalPosition(last + 1))
                .unwrap_or_default(),
            only: Some(commits),
        }
    }

    pub(crate) fn all_in(range: Range<WalPosition>) -> Self {
        Self { range, only: None }
    }

    pub(crate) async fn of_period(
        history: &JoinedHistory<'_>,
        since: Timestamp,
        until: Timestamp,
    ) -> Result<Self, Fault> {
        let filter = ChangeFilter::of(ChangeScope {
            database: None,
            tables: Vec::new(),
            since,
            until,
        });
        let mut range: Option<Range<WalPosition>> = None;
        let test = TransactionTest::new(history, &filter)?;
        test.pass_all(history, &mut |transaction| {
            if let Some(commit) = transaction.commit.map(WalPosition) {
                let known = range.take().unwrap_or(commit..commit);
                range = Some(known.start.min(commit)..known.end.max(commit.plus(1)));
            }
        })
        .await?;
        Ok(Self::all_in(range.unwrap_or_default()))
    }

    pub(crate) fn has(&self, commit: WalPosition) -> bool {
        self.range.contains(&commit)
            && self
                .only
                .as_ref()
                .is_none_or(|only| only.contains(&commit.0))
    }
}

/// A key of a table.
pub(crate) type TableKey = (Oid, Key);

/// What makes rows leave their keys.
pub(crate) enum Leaving {
    Move { from: TableKey, to: TableKey },
    Deletion(TableKey),
    Truncation(Oid),
}

/// Takes each [`Leaving`] with its commit, off the event loop.
pub(crate) trait LeavingSink: Send + 'static {
    fn take(&mut self, leaving: Leaving, commit: WalPosition) -> Result<(), Fault>;
}

struct LeavingFinder<S> {
    /// The top parent of each partition.
    roots: BTreeMap<Oid, Oid>,
    last_deletion: Option<(ChangePosition, TableKey)>,
    sink: S,
}

/// Passes on how some transactions make rows leave their keys, in some tables and in their siblings.
pub(crate) async fn read_leavings<S: LeavingSink>(
    history: &JoinedHistory<'_>,
    tables: &BTreeSet<Oid>,
    range: &Range<WalPosition>,
    is_wanted: CommitTest<'_>,
    mut sink: S,
) -> Result<S, Fault> {
    if tables.is_empty() {
        return Ok(sink);
    }
    for own in history.list_windows(range) {
        let catalog = own.history.catalog(own.window.place);
        let parents: BTreeMap<_, _> = catalog.partitions.iter().copied().collect();
        let find_root = |table: Oid| {
            let path = std::iter::successors(Some(table), |child| parents.get(child).copied());
            path.take(parents.len() + 1).last().unwrap_or(table)
        };
        let roots: BTreeSet<_> = tables.iter().copied().map(find_root).collect();
        let layouts = own.history.list_window_layouts(own.window).into_iter();
        let layouts =
            layouts.filter(|layout| layout.is_tracked() && roots.contains(&find_root(layout.oid)));
        let request = LineRequest {
            layouts: layouts.map(Arc::new).collect(),
            bound: Vec::new(),
            commits: own.commits,
            is_wanted,
            reshaped: Reshaped::Key,
        };
        let finder = LeavingFinder {
            roots: parents
                .keys()
                .map(|partition| (*partition, find_root(*partition)))
                .collect(),
            last_deletion: None,
            sink,
        };
        sink = own
            .history
            .read_lines(own.window, &request, finder)
            .await?
            .sink;
    }
    Ok(sink)
}

impl<S: LeavingSink> ChangeSink for LeavingFinder<S> {
    /// The log shows a move to another partition as a deletion and the insertion right after it.
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        let deletion = self.last_deletion.take();
        let change = match event {
            Event::Row(change) => change,
            Event::Truncate(truncation) => {
                for table in truncation.relations {
                    self.sink
                        .take(Leaving::Truncation(table), truncation.position.commit)?;
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        let table = change.relation;
        let position = change.position;
        let root = self.roots.get(&table);
        let is_start = |(at, (from, key)): &(ChangePosition, TableKey)| {
            let is_next = at.commit == position.commit && at.ordinal + 1 == position.ordinal;
            // If all columns of a composite key differ, the two rows count as unrelated.
            let mut parts = key.parts().zip(change.key.parts());
            let is_alike = key.parts().count() == 1 || parts.any(|(old, new)| old == new);
            is_next && is_alike && *from != table && root.is_some() && self.roots.get(from) == root
        };
        let deletion = deletion.filter(is_start);
        let own = (table, change.key);
        let leaving = match (change.new, change.old_key, deletion) {
            (None, ..) => {
                self.last_deletion = Some((position, own.clone()));
                Leaving::Deletion(own)
            }
            (_, Some(old), _) => Leaving::Move {
                from: (table, old),
                to: own,
            },
            (_, None, Some((_, from))) => Leaving::Move { from, to: own },
            (_, None, None) => return Ok(()),
        };
        self.sink.take(leaving, position.commit)
    }
}

/// The groups of the keys that the undone transactions connect.
#[derive(Debug, Default)]
pub(crate) struct RowMoves {
    /// The number of each place that a row has left or taken.
    numbers: BTreeMap<TableKey, usize>,
    /// A union-find forest over those numbers. The root of a tree stands for its group.
    leaders: Vec<usize>,
    tables: BTreeSet<Oid>,
    has_too_many: bool,
}

impl RowMoves {
    pub(crate) async fn find(
        history: &JoinedHistory<'_>,
        tables: &BTreeSet<Oid>,
        commits: &Commits,
    ) -> Result<Self, Fault> {
        let is_own = |transaction: &Transaction| commits.has(transaction.commit);
        let mut moves =
            read_leavings(history, tables, &commits.range, &is_own, Self::default()).await?;
        moves.flatten();
        Ok(moves)
    }

    /// Points every key directly at its leader, as [`Self::find_group`] requires.
    fn flatten(&mut self) {
        for number in 0..self.leaders.len() {
            self.leaders[number] = self.find_leader(number);
        }
    }

    /// Returns the leader of a key's group. A new key forms a group of its own.
    fn add_key(&mut self, key: TableKey) -> usize {
        let unused = self.leaders.len();
        let number = *self.numbers.entry(key).or_insert(unused);
        if number == unused {
            self.leaders.push(number);
        }
        self.find_leader(number)
    }

    fn find_leader(&mut self, mut number: usize) -> usize {
        while self.leaders[number] != number {
            self.leaders[number] = self.leaders[self.leaders[number]];
            number = self.leaders[number];
        }
        number
    }

    pub(crate) fn has_any(&self, table: Oid) -> bool {
        self.tables.contains(&table)
    }

    /// Returns the group of a key, or zero.
    pub(crate) fn find_group(&self, table: Oid, key: &Key) -> u64 {
        if self.has_too_many {
            return u64::from(self.has_any(table));
        }
        let number = self.numbers.get(&(table, key.clone()));
        number.map_or(0, |number| self.leaders[*number] as u64 + 1)
    }
}

impl LeavingSink for RowMoves {
    fn take(&mut self, leaving: Leaving, _: WalPosition) -> Result<(), Fault> {
        let Leaving::Move { from, to } = leaving else {
            return Ok(());
        };
        self.tables.extend([from.0, to.0]);
        self.has_too_many |= self.numbers.len() >= MAX_KEYS;
        if self.has_too_many {
            return Ok(());
        }
        let from = self.add_key(from);
        let to = self.add_key(to);
        self.leaders[to] = from;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_moves_connect_form_one_group() {
        let table = Oid(1);
        let make_key = |id: u8| Key::join(&[Some(&[id])]).expect("a key");
        let mut moves = RowMoves::default();
        for (from, to) in [(1, 2), (3, 4), (5, 6), (2, 3)] {
            let leaving = Leaving::Move {
                from: (table, make_key(from)),
                to: (table, make_key(to)),
            };
            moves.take(leaving, WalPosition::ZERO).expect("a move");
        }
        moves.flatten();
        let groups = [1, 2, 3, 4, 5, 6, 7].map(|id| moves.find_group(table, &make_key(id)));
        assert_eq!(groups, [1, 1, 1, 1, 5, 5, 0]);
    }
}
