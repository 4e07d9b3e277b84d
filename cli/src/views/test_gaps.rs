//! Finds the weeks without a passed restore test. A week begins on Monday, in UTC.

use holdfast_types::{Millis, Timestamp};
use std::collections::BTreeSet;
use std::ops::Range;

const DAY: u64 = 24 * 3_600_000;
const WEEK: u64 = 7 * DAY;
/// The first day of 1970 was a Thursday.
const SINCE_MONDAY: u64 = 3 * DAY;

/// The period of a report.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReportPeriod {
    pub(crate) since: Option<Timestamp>,
    /// The first instant after the period.
    pub(crate) until: Option<Timestamp>,
    pub(crate) now: Timestamp,
}

/// Consecutive weeks, by their numbers since 1970.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Weeks(Range<u64>);

impl Weeks {
    pub(super) fn count(&self) -> u64 {
        self.0.end - self.0.start
    }

    pub(super) fn first_day(&self) -> String {
        start_of(self.0.start).format("%Y-%m-%d")
    }

    pub(super) fn last_day(&self) -> String {
        start_of(self.0.end).minus(Millis(DAY)).format("%Y-%m-%d")
    }
}

impl ReportPeriod {
    pub(super) fn contains(self, time: Timestamp) -> bool {
        self.since.is_none_or(|since| since <= time) && self.until.is_none_or(|until| time < until)
    }

    /// Returns the time of all weeks that the period touches. A test just outside the period may
    /// have passed in one of them.
    pub(crate) fn extend_to_weeks(self) -> Range<Timestamp> {
        let last = week_of(self.until.unwrap_or(self.now).minus(Millis(1)));
        start_of(week_of(self.since.unwrap_or_default()))..start_of(last + 1)
    }

    /// Returns the ended weeks of the period in which no test has passed. A period without a start
    /// begins with the first test.
    pub(super) fn find_gaps(
        self,
        first_test: Option<Timestamp>,
        passes: &[Timestamp],
    ) -> Vec<Weeks> {
        let Some(start) = self.since.or(first_test) else {
            return Vec::new();
        };
        let end = week_of(self.extend_to_weeks().end).min(week_of(self.now));
        let passed: BTreeSet<u64> = passes.iter().copied().map(week_of).collect();
        let mut gaps: Vec<Weeks> = Vec::new();
        for week in (week_of(start)..end).filter(|week| !passed.contains(week)) {
            match gaps.last_mut() {
                Some(Weeks(last)) if last.end == week => last.end += 1,
                _ => gaps.push(Weeks(week..week + 1)),
            }
        }
        gaps
    }
}

fn week_of(time: Timestamp) -> u64 {
    (time.as_millis() + SINCE_MONDAY) / WEEK
}

fn start_of(week: u64) -> Timestamp {
    Timestamp::from_millis((week * WEEK).saturating_sub(SINCE_MONDAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_an_ended_week_without_a_pass() {
        let noon = |day: &str| {
            format!("2026-{day}T12:00:00Z")
                .parse::<Timestamp>()
                .expect("a time")
        };
        // Two Sundays and a Monday.
        let passes = ["01-04", "01-11", "02-02"].map(noon);
        let cases = [
            (None, None, "01-12 02-01 3, 02-09 02-15 1"),
            (Some("01-14"), Some("01-20"), "01-12 01-25 2"),
            (Some("01-01"), Some("01-06"), ""),
            (Some("02-17"), None, ""),
        ];
        for (since, until, expected) in cases {
            let period = ReportPeriod {
                since: since.map(noon),
                until: until.map(noon),
                now: noon("02-18"),
            };
            let gaps = period.find_gaps(Some(noon("01-04")), &passes);
            let describe =
                |gap: &Weeks| format!("{} {} {}", gap.first_day(), gap.last_day(), gap.count());
            let gaps: Vec<String> = gaps.iter().map(describe).collect();
            assert_eq!(gaps.join(", ").replace("2026-", ""), expected);
        }
    }
}
