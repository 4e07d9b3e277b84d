//! Finds the place of a time among a server's commits.
//!
//! A transaction that was replicated from elsewhere has no local time in the change log: it carries
//! its origin's, which says nothing about when this server applied it. Only the local commits
//! around it bound its time.

use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::Timestamp;
use std::ops::RangeInclusive;

/// Takes commits in their order, until the first one after a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeCut {
    until: Timestamp,
    /// The latest time of the commits so far.
    latest: Timestamp,
    /// The replicated commits since the last local one.
    undated: Option<RangeInclusive<WalPosition>>,
}

impl TimeCut {
    /// Starts before the first commit.
    #[must_use]
    pub fn new(until: Timestamp) -> Self {
        Self {
            until,
            latest: Timestamp::default(),
            undated: None,
        }
    }

    /// Takes the next commit. Returns `false` instead if the commit is certainly later than `until`.
    /// `time` is `None` for a replicated commit.
    pub fn take(&mut self, commit: WalPosition, time: Option<Timestamp>) -> bool {
        match time {
            Some(time) if time > self.until => return false,
            Some(time) => {
                self.latest = self.latest.max(time);
                self.undated = None;
            }
            // This replicated commit follows a local commit at exactly `until`, so it is later than `until`.
            None if self.latest == self.until => return false,
            None => {
                let first = self
                    .undated
                    .as_ref()
                    .map_or(commit, |undated| *undated.start());
                self.undated = Some(first..=commit);
            }
        }
        true
    }

    /// Returns the latest time of the commits that were taken.
    #[must_use]
    pub fn latest(&self) -> Timestamp {
        self.latest
    }

    /// Returns the last commits that were taken, if they may be later than the time.
    #[must_use]
    pub fn undated(&self) -> Option<RangeInclusive<WalPosition>> {
        self.undated.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of commits taken, and the first and last one that are in doubt.
    fn cut(times: &[Option<u64>], until: u64) -> (usize, Option<(u64, u64)>) {
        let mut cut = TimeCut::new(Timestamp::from_micros(until));
        let commits = (0..).zip(times);
        let taken = commits
            .take_while(|(at, time)| cut.take(WalPosition(*at), time.map(Timestamp::from_micros)));
        (
            taken.count(),
            cut.undated()
                .map(|undated| (undated.start().0, undated.end().0)),
        )
    }

    #[test]
    fn replicated_commits_are_in_doubt_only_between_the_local_ones_around_them() {
        let times = [Some(10), None, None, Some(20), Some(30), None];
        assert_eq!(cut(&times, 9), (0, None));
        assert_eq!(cut(&times, 10), (1, None));
        assert_eq!(cut(&times, 15), (3, Some((1, 2))));
        assert_eq!(cut(&times, 20), (4, None));
        assert_eq!(cut(&times, 30), (5, None));
        assert_eq!(cut(&times, 31), (6, Some((5, 5))));
    }
}
