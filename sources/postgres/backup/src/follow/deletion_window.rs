//! Sums the deletions of one table over minutes, because applications delete in batches.
//!
//! The *fall* is how far the table's number of rows is below its highest one in the window. Insertions
//! make up for earlier deletions, so a queue has only a small fall, or one that it has had before.

use holdfast_types::{Millis, Timestamp};
use std::collections::VecDeque;

/// The time over which deletions are summed.
const WINDOW: Millis = Millis(10 * 60_000);

/// The window moves in steps of this length.
const STEP: Millis = Millis(60_000);

/// How long a fall must last if the window has inserted those rows too.
const REFILL_WAIT: Millis = Millis(30_000);

/// A fall is routine if the window has deleted this many times as much.
const RECENT_TURNOVERS: u64 = 3;

/// It also is if the server has earlier deleted this many times as many rows as the table had.
const TOTAL_TURNOVERS: u64 = 10;

/// The changes of consecutive transactions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RowFlow {
    /// A time that precedes the first of them.
    pub(super) since: Timestamp,
    pub(super) inserted: u64,
    pub(super) deleted: u64,
}

impl RowFlow {
    pub(super) fn count_lost(self) -> u64 {
        self.deleted.saturating_sub(self.inserted)
    }

    fn append(self, later: Self) -> Self {
        Self {
            since: self.since,
            inserted: self.inserted + later.inserted,
            deleted: self.deleted + later.deleted,
        }
    }

    /// Extends a fall by later changes, whose own fall is `later_fall`.
    fn extend_fall(self, later: Self, later_fall: Self) -> Self {
        let longer = self.append(later);
        if longer.count_lost() > later_fall.count_lost() {
            longer
        } else {
            later_fall
        }
    }
}

/// What the server's statistics say about a table. They lag by about a second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TableStatistics {
    /// The planner's estimate of its rows, or `live` if that is higher.
    pub(super) estimate: u64,
    pub(super) live: u64,
    /// The rows that were ever deleted.
    pub(super) deleted: u64,
}

/// The changes of one step of the window.
#[derive(Debug)]
struct WindowStep {
    start: Timestamp,
    all: RowFlow,
    fall: RowFlow,
}

/// The recent changes of one table.
#[derive(Debug, Default)]
pub(super) struct DeletionWindow {
    steps: VecDeque<WindowStep>,
    /// The rows of the fall that are routine, or that an alert has blamed on a single transaction.
    explained: u64,
    /// When the fall was first found to be too large.
    exceeded_at: Option<Timestamp>,
    /// The lost rows at the time of the alert, until the burst has ended.
    reported: Option<u64>,
}

impl DeletionWindow {
    /// Adds a transaction. No rule forbids a fall of up to `harmless` rows.
    pub(super) fn add(&mut self, time: Timestamp, flow: RowFlow, harmless: u64) {
        if let Some(step) = self.steps.back_mut()
            && time.since(step.start) < STEP
        {
            step.all = step.all.append(flow);
            step.fall = step.fall.extend_fall(flow, flow);
            return;
        }
        // A round of a follower that is behind covers more than the window, and must still judge this fall.
        if !self.needs_judgement(harmless) {
            self.advance(time, harmless);
        }
        self.steps.push_back(WindowStep {
            start: time,
            all: flow,
            fall: flow,
        });
    }

    /// Moves the window's end. A burst ends when its rows are back, or have left the window.
    pub(super) fn advance(&mut self, now: Timestamp, harmless: u64) {
        // A step may lie in the future after the server's clock was set back.
        self.steps
            .retain(|step| now.since(step.start) < WINDOW && step.start.since(now) < WINDOW);
        let lost = self.find_fall().count_lost();
        self.explained = self.explained.min(lost);
        if lost <= harmless {
            self.exceeded_at = None;
        }
        if lost <= harmless / 2 {
            self.reported = None;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(super) fn find_fall(&self) -> RowFlow {
        let extend = |fall: RowFlow, step: &WindowStep| fall.extend_fall(step.all, step.fall);
        self.steps.iter().fold(RowFlow::default(), extend)
    }

    fn sum_all(&self) -> RowFlow {
        let flows = self.steps.iter().map(|step| step.all);
        flows.fold(RowFlow::default(), RowFlow::append)
    }

    pub(super) fn needs_judgement(&self, harmless: u64) -> bool {
        self.reported.is_none() && self.find_fall().count_lost() > harmless
    }

    /// Whether a transaction that deletes some rows is only a part of a burst that has had its alert.
    pub(super) fn has_reported(&self, rows: u64) -> bool {
        self.reported.is_some_and(|reported| rows <= reported)
    }

    /// Whether a transaction has deleted no more rows than a queue has just got.
    pub(super) fn is_queue_batch(&self, rows: u64, statistics: TableStatistics) -> bool {
        rows <= self.sum_all().inserted && self.is_routine(statistics)
    }

    fn is_routine(&self, statistics: TableStatistics) -> bool {
        let fall = self.find_fall();
        let lost = fall.count_lost();
        let earlier = statistics.deleted.saturating_sub(fall.deleted);
        self.sum_all().deleted / RECENT_TURNOVERS >= lost
            || earlier / TOTAL_TURNOVERS >= statistics.live + lost
    }

    /// Leaves the rows of a transaction that has its own alert out of the fall. The next such
    /// transaction counts, so that large batches do not raise an alert each.
    pub(super) fn explain(&mut self, rows: u64) {
        if self.explained == 0 {
            self.explained = rows;
        }
    }

    /// Returns the fall, once for each burst, if it is larger than `allowed`.
    pub(super) fn judge(
        &mut self,
        allowed: u64,
        statistics: TableStatistics,
        now: Timestamp,
    ) -> Option<RowFlow> {
        let fall = self.find_fall();
        let allowed = allowed.saturating_add(self.explained);
        let is_routine = self.is_routine(statistics);
        if is_routine {
            // It stays routine when the earlier turnovers leave the window.
            self.explained = fall.count_lost();
        }
        if is_routine || fall.count_lost() <= allowed {
            self.exceeded_at = None;
            return None;
        }
        let exceeded_at = *self.exceeded_at.get_or_insert(now);
        let has_lost_older_rows = self.sum_all().count_lost() > allowed;
        if !has_lost_older_rows && now.since(exceeded_at) < REFILL_WAIT {
            return None;
        }
        self.reported = Some(fall.count_lost());
        Some(fall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 1000;

    /// Runs one transaction and one round in each second. A negative number deletes rows. Returns the
    /// second of each alert, with the second in which its burst began.
    fn list_alerts(script: &[&[i64]], statistics: TableStatistics) -> Vec<(u64, u64)> {
        let mut window = DeletionWindow::default();
        let mut alerts = Vec::new();
        for (second, rows) in (0..).zip(script.concat()) {
            let now = Timestamp::from_millis(second * 1000);
            let flow = RowFlow {
                since: now,
                inserted: rows.max(0).unsigned_abs(),
                deleted: rows.min(0).unsigned_abs(),
            };
            window.add(now, flow, LIMIT);
            if window.needs_judgement(LIMIT)
                && let Some(fall) = window.judge(LIMIT, statistics, now)
            {
                alerts.push((second, fall.since.as_millis() / 1000));
            }
            window.advance(now, LIMIT);
            assert!(window.steps.len() <= 11);
        }
        alerts
    }

    #[test]
    fn each_burst_has_one_alert() {
        let script: [&[i64]; 4] = [&[0; 58], &[-300; 50], &[0; 700], &[-300; 50]];
        let alerts = list_alerts(&script, TableStatistics::default());
        assert_eq!(alerts, [(61, 58), (811, 808)]);
    }

    #[test]
    fn slow_deletions_leave_the_window() {
        assert_eq!(list_alerts(&[&[-1; 3000]], TableStatistics::default()), []);
    }

    #[test]
    fn rows_that_were_just_inserted_count_once_they_stay_away() {
        let script: [&[i64]; 3] = [&[20_000], &[-300; 10], &[0; 40]];
        assert_eq!(list_alerts(&script, TableStatistics::default()), [(34, 1)]);
    }

    #[test]
    fn a_queue_has_no_alert() {
        let small = [300, -300].repeat(1000);
        assert_eq!(list_alerts(&[&small], TableStatistics::default()), []);
        let large = [3000, -900, -900, -900, -300, 0, 0].repeat(300);
        let script: [&[i64]; 2] = [&large, &[0; 700]];
        assert_eq!(list_alerts(&script, TableStatistics::default()), []);
    }

    #[test]
    fn the_cleanup_of_a_table_that_is_replaced_all_the_time_has_no_alert() {
        let sessions = TableStatistics {
            estimate: 50_000,
            live: 50_000,
            deleted: 2_000_000,
        };
        assert_eq!(list_alerts(&[&[-300; 50]], sessions), []);
    }
}
