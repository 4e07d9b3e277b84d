//! The figures of a source over time, from the cluster's daily figures and from its jobs.
//!
//! Both are in the ledger, so no store is read.

use holdfast_client::{Health, v1};
use holdfast_types::{Fault, JobKind, JobState, Millis, Timestamp};

use super::storage::{CollectedLogs, StoredSize};
use crate::chart::Period;
use crate::context::Context;

const DAY: Millis = Millis(24 * 3600 * 1000);
/// A source with at most this many daily figures is drawn from its jobs, which are finer.
const YOUNG_DAYS: usize = 5;
/// The bars of such a source, and the shortest period that they cover together.
const YOUNG_BARS: u64 = 30;
const LEAST_PERIOD: Millis = Millis(10_000);

/// The kinds of runs that a history shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunKind {
    Full,
    Incremental,
    RestoreTest,
}

/// A backup or a restore test that has succeeded or failed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub(crate) kind: RunKind,
    pub(crate) started: Timestamp,
    pub(crate) finished: Timestamp,
    pub(crate) has_failed: bool,
    /// The bytes that it has added to the source's backups.
    bytes: u64,
}

impl Run {
    /// Returns `None` for another job, or one of another source.
    fn of(job: &v1::Job, source: &str, schedules: &[v1::Schedule]) -> Option<Self> {
        let is_tested = |schedule: &v1::Schedule| {
            schedule.id == job.restore_test_of && schedule.source == source
        };
        let kind = match job.kind()? {
            JobKind::Restore if schedules.iter().any(is_tested) => RunKind::RestoreTest,
            JobKind::Backup if job.source != source => return None,
            JobKind::Backup if job.path.starts_with("incrementals/") => RunKind::Incremental,
            JobKind::Backup => RunKind::Full,
            _ => return None,
        };
        let has_failed = match job.state()? {
            JobState::Succeeded => false,
            JobState::Failed | JobState::RevertFailed => true,
            _ => return None,
        };
        let finished = job.finished.parse().ok()?;
        let adds_bytes = !has_failed && kind != RunKind::RestoreTest;
        Some(Self {
            kind,
            started: job.started.parse().unwrap_or(finished),
            finished,
            has_failed,
            bytes: if adds_bytes { job.bytes_written } else { 0 },
        })
    }
}

/// The figures of one bar.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Interval {
    pub(crate) period: Period,
    /// At its end.
    pub(crate) stored: StoredSize,
    /// The milliseconds of the longest run that succeeded, by [`RunKind`]. 0: there was none.
    longest: [u64; 3],
}

impl Interval {
    /// Returns the milliseconds of the longest run that succeeded, or 0.
    pub(crate) fn longest(&self, kind: RunKind) -> u64 {
        self.longest[kind as usize]
    }

    pub(crate) fn includes(&self, run: &Run) -> bool {
        self.period.from < run.finished && run.finished <= self.period.to
    }
}

/// The past of a source that has a backup.
pub(crate) struct SourcePast {
    /// The time that all its charts cover.
    pub(crate) period: Period,
    /// Oldest first.
    pub(crate) intervals: Vec<Interval>,
    /// Whether each interval is a day in UTC.
    pub(crate) is_daily: bool,
    /// The runs that the cluster remembers, oldest first.
    pub(crate) runs: Vec<Run>,
    /// Oldest first.
    pub(crate) days: Vec<v1::TrendDay>,
    pub(crate) minutes: Vec<v1::LagMinute>,
    pub(crate) stored: StoredSize,
    pub(crate) logs: CollectedLogs,
}

/// Returns the period of a day's figures.
pub(crate) fn period_of(day: &v1::TrendDay) -> Period {
    let from: Timestamp = day.day.parse().unwrap_or_default();
    let to = from.plus(DAY);
    Period { from, to }
}

impl SourcePast {
    /// Reads a source's daily figures. `jobs` are all that the cluster remembers. Returns `None`
    /// before the first backup.
    pub(crate) async fn load(
        cx: &Context,
        health: &Health,
        source: &v1::Source,
        jobs: &[v1::Job],
    ) -> Result<Option<Self>, Fault> {
        let request = v1::ListTrendsRequest {
            source: source.name.clone(),
        };
        let v1::ListTrendsResponse { days, minutes } = cx.api.list_trends(request).await?;
        let past = Self::new(source, &health.schedules, jobs, days, cx.now);
        Ok(past.map(|past| Self { minutes, ..past }))
    }

    fn new(
        source: &v1::Source,
        schedules: &[v1::Schedule],
        jobs: &[v1::Job],
        days: Vec<v1::TrendDay>,
        now: Timestamp,
    ) -> Option<Self> {
        let runs = jobs.iter();
        let mut runs: Vec<_> = runs
            .filter_map(|job| Run::of(job, &source.name, schedules))
            .collect();
        runs.sort_by_key(|run| run.finished);
        let logs = CollectedLogs::of(&source.name, jobs, now);
        let mut history = Self {
            period: Period {
                from: period_of(days.first()?).from,
                to: period_of(days.last()?).to,
            },
            intervals: Vec::new(),
            is_daily: true,
            stored: logs.add_to(source),
            runs,
            days,
            minutes: Vec::new(),
            logs,
        };
        // The jobs explain the size of the past only while no chain has expired.
        let has_expired = jobs.iter().any(|job| {
            let is_own = |collection: &v1::SourceCollection| collection.address == job.collection;
            !job.expired.is_empty() && source.collections.iter().any(is_own)
        });
        let is_young = history.days.len() <= YOUNG_DAYS && !has_expired;
        match history.runs.iter().map(|run| run.started).min() {
            Some(start) if is_young => history.divide_evenly(start, now),
            _ => history.divide_by_day(),
        }
        Some(history)
    }

    fn divide_by_day(&mut self) {
        let intervals = self.days.iter().map(|day| Interval {
            period: period_of(day),
            stored: StoredSize {
                backups: day.stored_bytes,
                log: self.logs.estimate_at(period_of(day).to),
            },
            longest: [day.full_ms, day.incremental_ms, day.restore_test_ms],
        });
        self.intervals = intervals.collect();
    }

    fn divide_evenly(&mut self, start: Timestamp, now: Timestamp) {
        let length = now.since(start).max(LEAST_PERIOD);
        // The first run lies inside the first bar, even if it took no time.
        let step = length.0 / YOUNG_BARS + 1;
        let before = |bars: u64| now.minus(Millis(bars * step));
        let periods = (0..YOUNG_BARS).rev().map(|later| Period {
            from: before(later + 1),
            to: before(later),
        });
        self.intervals = periods.map(|period| self.sum_up_runs(period)).collect();
        self.is_daily = false;
        self.period = Period {
            from: before(YOUNG_BARS),
            to: now,
        };
    }

    fn sum_up_runs(&self, period: Period) -> Interval {
        let later = self.runs.iter().filter(|run| run.finished > period.to);
        let added_later = later.map(|run| run.bytes).sum();
        let mut interval = Interval {
            period,
            stored: StoredSize {
                backups: self.stored.backups.saturating_sub(added_later),
                log: self.logs.estimate_at(period.to),
            },
            longest: [0; 3],
        };
        for run in &self.runs {
            if interval.includes(run) && !run.has_failed {
                let longest = &mut interval.longest[run.kind as usize];
                *longest = run.finished.since(run.started).0.max(1).max(*longest);
            }
        }
        interval
    }

    /// Returns when the last run of a kind succeeded, if the cluster remembers its job.
    pub(crate) fn find_last(&self, kind: RunKind) -> Option<Timestamp> {
        let mut runs = self.runs.iter();
        let last = runs.rfind(|run| run.kind == kind && !run.has_failed);
        last.map(|run| run.finished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 40 * 86_400 + 43_200;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    fn backup(path: &str, finished: u64, bytes_written: u64) -> v1::Job {
        v1::Job {
            kind: JobKind::Backup.to_string(),
            state: JobState::Succeeded.to_string(),
            source: "shop".to_owned(),
            path: path.to_owned(),
            started: at(finished - 1).to_string(),
            finished: at(finished).to_string(),
            bytes_written,
            ..v1::Job::default()
        }
    }

    /// A source that stores 120 bytes at noon of day 40, and has figures since `first_day`.
    fn history(first_day: u64, jobs: &[v1::Job]) -> Option<SourcePast> {
        let source = v1::Source {
            name: "shop".to_owned(),
            stored_bytes: 120,
            ..v1::Source::default()
        };
        let days = (first_day..=40).map(|day| v1::TrendDay {
            day: at(day * 86_400).to_string(),
            stored_bytes: day * 3,
            ..v1::TrendDay::default()
        });
        SourcePast::new(&source, &[], jobs, days.collect(), at(NOON))
    }

    #[test]
    fn a_minute_of_data_fills_the_chart() {
        let jobs = [
            backup("incrementals/a/b", NOON - 20, 20),
            backup("a", NOON - 59, 100),
        ];
        let history = history(40, &jobs).expect("a history");
        assert!(history.period.length() < Millis(61_000));
        let sizes: Vec<_> = history
            .intervals
            .iter()
            .map(|interval| interval.stored.backups)
            .collect();
        assert_eq!(sizes, [[100; 20].as_slice(), &[120; 10]].concat());
        assert_eq!(history.intervals[0].longest(RunKind::Full), 1000);
        assert_eq!(history.intervals[20].longest(RunKind::Incremental), 1000);
        assert_eq!(history.find_last(RunKind::Full), Some(at(NOON - 59)));
    }

    #[test]
    fn a_month_has_a_bar_for_each_day() {
        let history = history(11, &[backup("a", NOON - 59, 100)]).expect("a history");
        assert!(history.is_daily);
        assert_eq!(history.period.length(), Millis(30 * DAY.0));
        assert_eq!(history.intervals.len(), 30);
        assert_eq!(history.intervals[0].stored.backups, 33);
    }

    #[test]
    fn a_source_without_a_backup_has_no_history() {
        assert!(history(41, &[]).is_none());
    }
}
