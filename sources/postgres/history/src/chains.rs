//! Joins the histories of one database in consecutive chains.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::course::have_same_key;
use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Timestamp};
use std::ops::Range;

use crate::walk::{HistoryPart, Visitor};
use crate::windows::{DatabaseHistory, HistoryWindow};

/// The history of a database in one or more chains, oldest first. If two chains have the same commit, the
/// commit is read from the older chain.
#[derive(Clone)]
pub struct JoinedHistory<'a> {
    histories: Vec<&'a DatabaseHistory<'a>>,
}

/// A window, and the range of its commits that no older chain has.
pub struct OwnWindow<'a> {
    pub history: &'a DatabaseHistory<'a>,
    pub window: &'a HistoryWindow,
    pub commits: Range<WalPosition>,
}

impl DatabaseHistory<'_> {
    /// Returns the position after the last commit that this chain has kept.
    fn kept_end(&self) -> WalPosition {
        self.windows
            .last()
            .map_or(self.newest().end, |window| window.commits.end)
    }

    /// Returns the time until which this chain has kept the changes.
    pub fn kept_until(&self) -> Timestamp {
        self.windows
            .last()
            .map_or(self.newest().ended_at, |window| window.until)
    }
}

impl<'a> JoinedHistory<'a> {
    pub fn of(only: &'a DatabaseHistory<'a>) -> Self {
        Self {
            histories: vec![only],
        }
    }

    /// Joins the histories of the database `chosen` in all `chains`. A chain that adds no later changes is
    /// left out, such as a plain full backup beside a followed chain.
    pub fn join(chosen: &'a DatabaseHistory<'a>, chains: &'a [Vec<DatabaseHistory<'a>>]) -> Self {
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
    pub fn starting_at(mut self, time: Timestamp) -> Self {
        let has_time = |history: &&DatabaseHistory<'_>| {
            history
                .windows
                .iter()
                .any(|window| window.since <= time && time <= window.until)
        };
        let first = self.histories.iter().rposition(has_time);
        self.histories.drain(..first.unwrap_or(0));
        self
    }

    pub fn histories(&self) -> &[&'a DatabaseHistory<'a>] {
        &self.histories
    }

    pub fn first(&self) -> &'a DatabaseHistory<'a> {
        self.histories[0]
    }

    pub fn last(&self) -> &'a DatabaseHistory<'a> {
        self.histories[self.histories.len() - 1]
    }

    /// Returns the oldest chain that has the changes until a time, or else the last.
    pub fn reaching(&self, time: Timestamp) -> &'a DatabaseHistory<'a> {
        let found = self
            .histories
            .iter()
            .find(|history| time <= history.kept_until());
        found.copied().unwrap_or_else(|| self.last())
    }

    /// Returns the time from which on changes were kept.
    pub fn kept_since(&self) -> Timestamp {
        let mut windows = self.histories.iter().flat_map(|history| &history.windows);
        let first = windows.find(|window| window.since < window.until);
        first.map_or(self.first().catalog(0).ended_at, |window| window.since)
    }

    /// Lists the chains, each with the position at which the commits of the older chains end.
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
    pub fn list_windows(&self, commits: &Range<WalPosition>) -> Vec<OwnWindow<'a>> {
        let mut found = Vec::new();
        for (history, first) in self.list_starts() {
            for window in &history.windows {
                let start = window.commits.start.max(first).max(commits.start);
                let end = window.commits.end.min(commits.end);
                if start < end {
                    found.push(OwnWindow {
                        history,
                        window,
                        commits: start..end,
                    });
                }
            }
        }
        found
    }

    /// Whether a table is known to have lost the key of `layout` in some commits, if only for a while. The log then
    /// does not show which rows got another key.
    pub fn has_key_change(&self, layout: &Layout, commits: &Range<WalPosition>) -> bool {
        self.list_windows(commits).iter().any(|own| {
            let stored = own.history.layers[own.window.place].relation(layout.oid);
            let stored = stored.filter(|_| commits.start < own.window.commits.start);
            let courses = own.window.courses.as_ref();
            stored.is_some_and(|entry| !have_same_key(layout, &entry.layout))
                || courses.is_some_and(|all| all.may_change_key(layout, &own.commits))
        })
    }

    /// Lists each layer that a window follows.
    pub fn list_catalogs(&self) -> impl Iterator<Item = &'a DatabaseCatalog> {
        self.histories.iter().flat_map(|history| {
            history
                .windows
                .iter()
                .map(|window| history.catalog(window.place))
        })
    }

    /// See [`DatabaseHistory::list_layouts`].
    pub fn list_layouts(&self) -> impl Iterator<Item = &'a Layout> {
        self.histories
            .iter()
            .flat_map(|history| history.list_layouts())
    }

    /// See [`DatabaseHistory::walk`]. A summary may repeat transactions of the chain before.
    pub async fn walk(&self, visitor: &mut dyn Visitor) -> Result<Vec<String>, Fault> {
        let mut notes = Vec::new();
        let starts: Vec<_> = self.list_starts().collect();
        for (history, start) in starts.into_iter().rev() {
            notes.extend(history.walk(&mut OwnCommits { start, visitor }).await?);
        }
        Ok(notes)
    }

    /// Describes the parts of a period whose changes were not kept.
    pub fn describe_holes(&self, since: Timestamp, until: Timestamp) -> Vec<String> {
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

/// A visitor that skips the transactions before `start`, because an older chain has them.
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
