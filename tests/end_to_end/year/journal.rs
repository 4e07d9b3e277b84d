//! Everything that the judge has observed. All times count from the start of the journal.

use holdfast_test_application::OrderLog;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::event::Party;

/// The application's database.
pub(super) const SHOP: &str = "shop";

/// An acknowledged commit, which added the row `id`.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub(super) database: String,
    pub(super) id: i64,
    pub(super) time: Duration,
}

/// A problem that `holdfast health` lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HealthProblem {
    pub(super) id: String,
    pub(super) text: String,
    pub(super) remedy: String,
}

/// One run of `holdfast health` against one coordinator.
#[derive(Debug, Clone)]
pub(super) struct HealthResult {
    pub(super) node: u8,
    pub(super) time: Range<Duration>,
    /// Whether the exit code or the JSON says that all is well.
    pub(super) is_green: bool,
    pub(super) problems: Vec<HealthProblem>,
}

/// A moment at which the cluster had a leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderSample {
    pub(super) time: Duration,
    /// When this leader term was first observed.
    pub(super) since: Duration,
}

/// One restore of `latest`.
#[derive(Debug, Clone)]
pub(super) struct RestoreResult {
    pub(super) started: Duration,
    /// The commits from before its start that it lacks, the oldest first.
    pub(super) missing: Vec<Commit>,
    /// Whether it has a commit that a failover discarded, and also one from after that failover.
    pub(super) mixes_histories: bool,
}

/// A notification, as the webhook received it.
#[derive(Debug, Clone)]
pub(super) struct Alert {
    pub(super) id: String,
    pub(super) event: String,
    pub(super) summary: String,
    /// Ends at [`Duration::MAX`] while the alert is open.
    pub(super) time: Range<Duration>,
}

impl Alert {
    pub(super) fn is_open(&self) -> bool {
        self.time.end == Duration::MAX
    }

    /// Returns whether this is the alert for a missed recovery point. A new database has no log yet, and its own alert.
    pub(super) fn is_about_lag(&self) -> bool {
        self.event == "log_lag" || self.summary.starts_with("the new database")
    }
}

/// The time from the beginning of a fault until protection had returned.
#[derive(Debug, Clone)]
pub(super) struct FaultPeriod {
    pub(super) party: Party,
    pub(super) time: Range<Duration>,
}

/// How long protection took to return, counted from the end of the last cause.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecoveryTimes {
    /// Until a restore began that had a commit from after that end.
    pub(super) restorable: Duration,
    /// Until every coordinator had been green too, and no alert was open.
    pub(super) green: Duration,
}

/// The result of one episode.
#[derive(Debug, Clone)]
pub(super) struct Recovery {
    pub(super) episode: String,
    pub(super) outcome: Result<RecoveryTimes, String>,
}

/// The observations, each list in the order of time.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) answers: Vec<HealthResult>,
    pub(super) leaders: Vec<LeaderSample>,
    pub(super) restores: Vec<RestoreResult>,
    pub(super) alerts: Vec<Alert>,
    pub(super) faults: Vec<FaultPeriod>,
    pub(super) recoveries: Vec<Recovery>,
    /// When the store lost a segment.
    pub(super) losses: Vec<Duration>,
    /// The commits in other databases than the application's.
    pub(super) other_commits: Vec<Commit>,
    /// The orders that a failover has discarded. No restore owes them.
    pub(super) discarded: BTreeSet<i64>,
    /// Whether the test waits for the next restore.
    pub(super) is_awaiting_restore: bool,
}

impl Records {
    pub(super) fn is_discarded(&self, commit: &Commit) -> bool {
        commit.database == SHOP && self.discarded.contains(&commit.id)
    }

    /// Returns the commits that a restore lacks although they still exist, the oldest first.
    pub(super) fn list_owed<'a>(
        &'a self,
        restore: &'a RestoreResult,
    ) -> impl Iterator<Item = &'a Commit> {
        let missing = restore.missing.iter();
        missing.filter(|commit| !self.is_discarded(commit))
    }
}

/// The records and their clock, which the test and the judge's threads share.
#[derive(Debug)]
pub(super) struct Journal {
    start: Instant,
    orders: OrderLog,
    records: Mutex<Records>,
}

impl Journal {
    pub(super) fn start(orders: OrderLog) -> Self {
        Self {
            start: Instant::now(),
            orders,
            records: Mutex::default(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    pub(super) fn print(&self, text: &str) {
        println!("{:>6}  {text}", format_time(self.now()));
    }

    /// Returns every acknowledged commit, the oldest first.
    pub(super) fn list_commits(&self) -> Vec<Commit> {
        let mut commits = self.lock().other_commits.clone();
        for order in self.orders.list() {
            commits.push(Commit {
                database: SHOP.to_owned(),
                id: order.id,
                time: order.acknowledged.saturating_duration_since(self.start),
            });
        }
        commits.sort_by_key(|commit| commit.time);
        commits
    }
}

/// Formats a time as minutes and seconds.
pub(super) fn format_time(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
