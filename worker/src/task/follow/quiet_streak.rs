//! Decides when a database's segments may replace each other, and share an object with the segments
//! of other databases.
//!
//! A segment is a database's *own* if no later segment replaces it. The database's hold advances only with its own
//! segments, so even a quiet database needs some while other databases write.

use holdfast_source::LogRound;
use holdfast_types::{FollowCadence, Timestamp};
use std::time::Duration;

/// The number of unchanged segments that stay after a change. Some gaps last for that many.
const KEPT_SEGMENTS: u32 = 3;

/// A quiet database advances its hold after other databases have written this many bytes of log. A
/// follower that connects for each round makes the member decode those bytes each time.
const MAX_HELD_BYTES: u64 = 4 << 20;
const MAX_HELD_BYTES_IF_COSTLY: u64 = 256 << 10;

/// The segments of a database since it last changed.
#[derive(Debug, Default)]
pub(super) struct QuietStreak {
    /// The time of the first segment.
    since: Option<Timestamp>,
    /// The number of the database's own segments in the streak.
    count: u32,
    /// Whether one of the database's own segments has a point from within the streak. Readers use
    /// that point instead of the replaced points.
    has_point: bool,
    /// The end and the time of the last segment.
    end: u64,
    until: Timestamp,
}

impl QuietStreak {
    /// Records a segment of the database's own, with the time of its point.
    pub(super) fn add_own(&mut self, round: &LogRound, point: Option<Timestamp>) {
        let since = *self.since.get_or_insert(round.until);
        self.count = self.count.saturating_add(1);
        self.has_point = point >= Some(since);
        self.end = round.end;
        self.until = round.until;
    }

    /// Returns whether an unchanged round needs no segment of the database's own.
    pub(super) fn may_share(
        &self,
        round: &LogRound,
        has_new_point: bool,
        cadence: FollowCadence,
    ) -> bool {
        let held = round.end.saturating_sub(self.end);
        // After a long time without a segment of the database's own, any held log is a reason to advance the hold.
        // An idle server adds no log, so its databases go on sharing.
        let limit =
            if Duration::from(round.until.since(self.until)) >= cadence.between_own_segments() {
                0
            } else if round.is_costly {
                MAX_HELD_BYTES_IF_COSTLY
            } else {
                MAX_HELD_BYTES
            };
        self.count >= KEPT_SEGMENTS && (self.has_point || !has_new_point) && held <= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Millis;

    fn round(end: u64, second: u64) -> LogRound {
        LogRound {
            end,
            until: Timestamp::from_millis(second * 1000),
            ..LogRound::default()
        }
    }

    #[test]
    fn a_database_shares_once_it_has_a_point_and_until_its_hold_must_move() {
        let cadence = FollowCadence::of(Millis(10_000));
        let mut streak = QuietStreak::default();
        for second in [5, 10, 15] {
            assert!(!streak.may_share(&round(0, second), false, cadence));
            streak.add_own(&round(0, second), Some(round(0, 4).until));
        }
        assert!(streak.may_share(&round(0, 20), false, cadence));
        assert!(!streak.may_share(&round(0, 20), true, cadence));
        streak.add_own(&round(0, 20), Some(round(0, 19).until));
        let may_share = |end, second| streak.may_share(&round(end, second), true, cadence);
        assert!(may_share(0, 9000) && may_share(MAX_HELD_BYTES, 79));
        assert!(!may_share(1, 80) && !may_share(MAX_HELD_BYTES + 1, 25));
    }
}
