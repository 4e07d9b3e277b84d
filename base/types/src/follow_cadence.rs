//! How often a follower does what. The plan of `protect` derives its bill from the same numbers.

use std::time::Duration;

use crate::units::Millis;

/// A longer recovery point is treated like this one. An incremental waits for the follower while it
/// holds its snapshot, and the member expects a reply now and then.
const LONGEST_PERIOD: Millis = Millis(60_000);

/// From this period on, half of it is enough to read and store a segment.
const AMPLE_PERIOD: Duration = Duration::from_secs(10);

/// The longest time for which nobody looks for the log of a database that has not changed.
const LONGEST_UNCHECKED: Duration = Duration::from_secs(90);

/// The intervals that keep a recovery point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowCadence {
    period: Duration,
}

impl FollowCadence {
    /// The time that a pack of segments covers.
    pub const PACK_SPAN: Duration = Duration::from_secs(150);

    /// How long a member must write nothing to count as idle, and a database to share its objects.
    pub const IDLE_AFTER: Duration = Duration::from_secs(60);

    /// How often a follower lists the chain's layers and requests without a reason.
    pub const LISTING_INTERVAL: Duration = Duration::from_secs(900);

    /// The most [checks of the chain](Self::between_checks) that one mark of a follower lasts for.
    pub const CHECKS_PER_MARK: u32 = 10;

    /// Returns the cadence of a recovery point.
    #[must_use]
    pub fn of(recovery_point: Millis) -> Self {
        Self {
            period: recovery_point.clamp(Millis(1), LONGEST_PERIOD).into(),
        }
    }

    /// Returns the recovery point, or a minute if that is less.
    #[must_use]
    pub fn period(self) -> Duration {
        self.period
    }

    /// Returns the interval of complete points, and of the segments of a quiet database.
    #[must_use]
    pub fn between_points(self) -> Duration {
        self.period / 2
    }

    /// Returns the interval of the segments of a database that changes.
    #[must_use]
    pub fn between_rounds(self) -> Duration {
        self.period / if self.period >= AMPLE_PERIOD { 2 } else { 4 }
    }

    /// Returns the interval of the rounds while the member is idle. They have nothing to read.
    #[must_use]
    pub fn between_idle_rounds(self) -> Duration {
        if self.period >= AMPLE_PERIOD {
            self.period * 4 / 5
        } else {
            self.between_points()
        }
    }

    /// Returns how often a quiet database stores a segment of its own while others write. Its hold moves
    /// only with those.
    #[must_use]
    pub fn between_own_segments(self) -> Duration {
        self.period * 6
    }

    /// Returns the interval of the looks for a request for a complete point.
    #[must_use]
    pub fn between_requests(self) -> Duration {
        self.between_points().min(Duration::from_secs(5))
    }

    /// Returns the interval of the checks that the chain still exists.
    #[must_use]
    pub fn between_checks(self) -> Duration {
        (self.period * 3).max(Duration::from_secs(5))
    }

    /// Returns the interval of the checks that the store still has the log since the newest layer.
    #[must_use]
    pub fn between_log_checks(self) -> Duration {
        self.between_checks().min(LONGEST_PERIOD.into())
    }

    /// Returns in which of those checks a database takes part that has not changed: in every first, second or third.
    #[must_use]
    pub fn log_checks_per_quiet_check(self) -> u32 {
        let between = self.between_log_checks();
        (2..=3)
            .rfind(|checks| between * *checks <= LONGEST_UNCHECKED)
            .unwrap_or(1)
    }

    /// Returns how long a round waits for its point, and a pack of quiet segments for the other
    /// databases.
    #[must_use]
    pub fn grace(self) -> Duration {
        self.period / 10
    }
}
