//! Joins the histories of one database in consecutive chains.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Timestamp};
use std::ops::Range;

use crate::walk::{HistoryPart, Visitor};
use crate::windows::{DatabaseHistory, HistoryWindow};

/// A database in one or more chains, oldest first. A commit that two of them have counts for the older.
#[derive(Clone)]
pub(crate) struct JoinedHistory<'a> {
    histories: Vec<&'a DatabaseHistory<'a>>,
}

/// A window, and those of its commits that count for it.
pub(crate) struct OwnWindow<'a> {
    pub(crate) history: &'a DatabaseHistory<'a>,
    pub(crate) window: &'a HistoryWindow,
    pub(crate) commits: Range<WalPosition>,
}

impl DatabaseHistory<'_> {
    /// Returns the end of the commits that it has.
    fn kept_end(&self) -> WalPosition {
        self.windows
            .last()
            .map_or(self.newest().end, |window| window.commits.end)
    }

    /// Returns the last time whose changes it has.
    pub(crate) fn kept_until(&self) -> Timestamp {
        self.windows
            .last()
            .map_or(self.newest().ended_at, |window| window.until)
    }
}

impl<'a> JoinedHistory<'a> {
    pub(crate) fn of(only: &'a DatabaseHistory<'a>) -> Self {
        Self {
            histories: vec![only],
        }
    }

    /// Joins the database that `chosen` is in the chains that have it. It leaves out a chain that has
    /// nothing new, such as a plain full beside a followed chain.
    pub(crate) fn join(
        chosen: &'a DatabaseHistory<'a>,
        chains: &'a [Vec<DatabaseHistory<'a>>],
    ) -> Self {
        let identify = |history: &DatabaseHistory<'_>| (history.newest().system_id, history.id);
        let all = chains.iter().flatten();
        let mut histories: Vec<_> = all
            .filter(|history| identify(history) == identify(chosen))
            .collect();
        histories.dedup_by(|newer, older| {
            newer.kept_end() <= older.kept_end() && newer.kept_until() <= older.kept_until()
        });
        Self { histories }
    }

    /// Leaves out the chains before the newest one that has the changes at a time.
    pub(crate) fn starting_at(mut self, time: Timestamp) -> Self {
        let has_time = |history: &&DatabaseHistory<'_>| {
            (history.windows.iter()).any(|window| window.since <= time && time <= window.until)
        };
        let first = self.histories.iter().rposition(has_time);
        self.histories.drain(..first.unwrap_or(0));
        self
    }

    pub(crate) fn histories(&self) -> &[&'a DatabaseHistory<'a>] {
        &self.histories
    }

    pub(crate) fn first(&self) -> &'a DatabaseHistory<'a> {
        self.histories[0]
    }

    pub(crate) fn last(&self) -> &'a DatabaseHistory<'a> {
        self.histories[self.histories.len() - 1]
    }

    /// Returns the oldest chain that has the changes until a time, or else the last.
    pub(crate) fn reaching(&self, time: Timestamp) -> &'a DatabaseHistory<'a> {
        let found = self
            .histories
            .iter()
            .find(|history| time <= history.kept_until());
        found.copied().unwrap_or_else(|| self.last())
    }

    /// Lists the chains, each with the first commit that counts for it.
    fn list_starts(&self) -> impl Iterator<Item = (&'a DatabaseHistory<'a>, WalPosition)> {
        self.histories
            .iter()
            .scan(WalPosition::ZERO, |reached, history| {
                let start = *reached;
                *reached = start.max(history.kept_end());
                Some((*history, start))
            })
    }

    /// Lists the windows that have some of `commits`.
    pub(crate) fn list_windows(&self, commits: &Range<WalPosition>) -> Vec<OwnWindow<'a>> {
        let mut found = Vec::new();
        for (history, first) in self.list_starts() {
            for window in &history.windows {
                let start = window.commits.start.max(first).max(commits.start);
                let end = window.commits.end.min(commits.end);
                found.extend((start < end).then_some(OwnWindow {
                    history,
                    window,
                    commits: start..end,
                }));
            }
        }
        found
    }

    /// Lists each layer that a window follows.
    pub(crate) fn list_catalogs(&self) -> impl Iterator<Item = &'a DatabaseCatalog> {
        self.histories.iter().flat_map(|history| {
            history
                .windows
                .iter()
                .map(|window| history.catalog(window.place))
        })
    }

    /// See [`DatabaseHistory::list_layouts`].
    pub(crate) fn list_layouts(&self) -> impl Iterator<Item = &'a Layout> {
        self.histories
            .iter()
            .flat_map(|history| history.list_layouts())
    }

    /// See [`DatabaseHistory::walk`]. A summary may repeat transactions of the chain before.
    pub(crate) async fn walk(&self, visitor: &mut dyn Visitor) -> Result<Vec<String>, Fault> {
        let mut notes = Vec::new();
        for (history, start) in self.list_starts().collect::<Vec<_>>().into_iter().rev() {
            notes.extend(history.walk(&mut OwnCommits { start, visitor }).await?);
        }
        Ok(notes)
    }

    /// Describes the parts of a period whose changes were not kept.
    pub(crate) fn describe_holes(&self, since: Timestamp, until: Timestamp) -> Vec<String> {
        let inside = self.histories.iter();
        let mut holes: Vec<_> = inside
            .flat_map(|history| history.describe_holes(since, until))
            .collect();
        for (older, newer) in self.histories.iter().zip(&self.histories[1..]) {
            let full = newer.catalog(0);
            if older.kept_end() < full.end && since < full.ended_at && older.kept_until() < until {
                holes.push(older.describe_hole(older.kept_until(), full.ended_at));
            }
        }
        holes
    }
}

/// Passes on the transactions from a commit on.
struct OwnCommits<'a> {
    start: WalPosition,
    visitor: &'a mut dyn Visitor,
}

impl Visitor for OwnCommits<'_> {
    fn needs(&self, part: &HistoryPart) -> bool {
        self.visitor.needs(part)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        named: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool {
        self.visitor.take_others(others, named, part)
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if transaction
            .commit
            .is_none_or(|commit| self.start.0 <= commit)
        {
            self.visitor.take(transaction);
        }
    }
}
