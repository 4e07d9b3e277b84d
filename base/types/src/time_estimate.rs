//! Estimates how long a full backup and a restore of PostgreSQL take.
//!
//! The rates are the best and the worst of `docs/reference/BENCHMARKS.md`, on two cores.

use std::fmt;

use crate::units::ByteCount;

/// The speed of a kind of job.
struct JobSpeed {
    /// For wide rows, and for narrow ones with several indexes.
    seconds_per_gib: [u64; 2],
    millis_per_table: u64,
}

const FULL: JobSpeed = JobSpeed {
    seconds_per_gib: [5, 27],
    millis_per_table: 1,
};

const RESTORE: JobSpeed = JobSpeed {
    seconds_per_gib: [12, 60],
    millis_per_table: 6,
};

/// The range of time that a job is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimeEstimate {
    /// The time at the best rate.
    pub min_seconds: u64,
    /// The time at the worst rate.
    pub max_seconds: u64,
}

impl TimeEstimate {
    /// Estimates a full backup by one worker. A rate of 0 is no limit.
    #[must_use]
    pub fn of_full(size: ByteCount, tables: u64, bytes_per_second: u64) -> Self {
        let unlimited = Self::at_speed(&FULL, size, tables);
        let limited = size.0.checked_div(bytes_per_second).unwrap_or(0);
        Self {
            min_seconds: unlimited.min_seconds.max(limited),
            max_seconds: unlimited.max_seconds.max(limited),
        }
    }

    /// Estimates a restore, with its indexes.
    #[must_use]
    pub fn of_restore(size: ByteCount, tables: u64) -> Self {
        Self::at_speed(&RESTORE, size, tables)
    }

    fn at_speed(speed: &JobSpeed, size: ByteCount, tables: u64) -> Self {
        let overhead = tables * speed.millis_per_table / 1000 + 1;
        let [min_seconds, max_seconds] = speed
            .seconds_per_gib
            .map(|rate| (size.0 >> 20) * rate / 1024 + overhead);
        Self {
            min_seconds,
            max_seconds,
        }
    }
}

impl fmt::Display for TimeEstimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, name) = match self.min_seconds {
            ..120 => (1, "seconds"),
            120..7200 => (60, "minutes"),
            _ => (3600, "hours"),
        };
        write!(
            f,
            "{} to {} {name}",
            self.min_seconds / unit,
            self.max_seconds / unit + 1
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_fits_the_time() {
        for (gib, tables, text) in [
            (1, 4, "13 to 62 seconds"),
            (0, 50_000, "5 to 6 minutes"),
            (1024, 4, "3 to 18 hours"),
        ] {
            assert_eq!(
                TimeEstimate::of_restore(ByteCount(gib << 30), tables).to_string(),
                text
            );
        }
    }

    #[test]
    fn a_rate_limit_only_lengthens_a_full() {
        for (rate_mib, text) in [
            (0, "2 to 16 hours"),
            (1000, "2 to 16 hours"),
            (100, "5 to 16 hours"),
            (10, "58 to 59 hours"),
        ] {
            assert_eq!(
                TimeEstimate::of_full(ByteCount(2 << 40), 4, rate_mib << 20).to_string(),
                text
            );
        }
    }
}
