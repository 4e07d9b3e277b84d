//! The defaults and estimates of a protection that depend on the size of its databases.

use holdfast_types::{ByteCount, TestSample, TimeEstimate};

use super::{Protection, Review};

const MIB: u64 = 1 << 20;
const HOUR_SECONDS: u64 = 3600;

/// A full of less than this ends in minutes, and gets no rate limit.
const MIN_LIMITED_BYTES: u64 = 100 << 30;

/// The lowest default rate, in MiB a second. It is half of what a basic cloud disk gives.
const MIN_RATE_MIB: u64 = 64;

/// The default rate lets a full end within this time, so daily fulls still fit once the size has tripled.
const FULL_SECONDS: u64 = 8 * HOUR_SECONDS;

impl Review {
    /// Returns the size of all covered tables on the servers' disks.
    #[must_use]
    pub fn size(&self) -> ByteCount {
        ByteCount(self.databases.iter().map(|database| database.bytes).sum())
    }

    pub(super) fn count_tables(&self) -> u64 {
        self.databases.iter().map(|database| database.tables).sum()
    }

    /// Returns the default rate limit, in bytes a second.
    #[must_use]
    pub fn choose_rate(&self) -> Option<u64> {
        let size = self.size().0;
        if size < MIN_LIMITED_BYTES {
            return None;
        }
        Some(size.div_ceil(FULL_SECONDS * MIB).max(MIN_RATE_MIB) * MIB)
    }

    /// Estimates the time of a full. A rate of 0 is no limit.
    #[must_use]
    pub fn estimate_full(&self, bytes_per_second: u64) -> TimeEstimate {
        TimeEstimate::of_full(self.size(), self.count_tables(), bytes_per_second)
    }

    /// Says how long a restore of everything will take.
    #[must_use]
    pub fn describe_restore(&self) -> String {
        let time = TimeEstimate::of_restore(self.size(), self.count_tables());
        format!("{time}, estimated for a server with two free cores")
    }
}

impl Protection {
    /// Says how long a full will take. A rate of 0 is no limit.
    #[must_use]
    pub fn describe_full(&self, review: &Review, bytes_per_second: u64) -> String {
        let time = review.estimate_full(bytes_per_second);
        let mut text = format!("{time}, estimated for {}", review.size());
        let interval_days = if self.recovery_point.is_some() { 7 } else { 1 };
        if time.max_seconds > interval_days * 24 * HOUR_SECONDS {
            text += "; it may still run when the next full is due";
        }
        text
    }

    /// Says what a restore test costs, unless it runs on another source.
    pub(super) fn describe_test_cost(&self, size: ByteCount) -> Option<String> {
        self.restore_test.as_ref()?;
        let place = match self.restore_test_into {
            None => "the worker's disk, and never takes more than half of the free space",
            Some(_) if self.tests_itself() => "the server's disk",
            Some(_) => return None,
        };
        let limit = self.choose_sample().map(|sample| sample.fit_limit(size));
        let (loaded, contents) = match limit {
            Some(limit) if limit < size => (limit, format!("a rotating sample of up to {limit}")),
            Some(limit) if self.restore_test_limit_mib != Some(0) => (
                size,
                format!("all rows, or a rotating sample once they exceed {limit}"),
            ),
            _ => (size, "all rows, whatever their size".to_owned()),
        };
        let disk = ByteCount(loaded.0.saturating_mul(TestSample::DISK_FACTOR));
        Some(format!(
            "a restore test loads {contents}; with indexes and WAL, it needs about {disk} of {place}"
        ))
    }

    pub(super) fn choose_sample(&self) -> Option<TestSample> {
        let limit_mib = self.restore_test_limit_mib;
        match self.restore_test_into {
            None => Some(TestSample::for_private_server(limit_mib, 0)),
            Some(_) => TestSample::choose(limit_mib, self.tests_itself(), 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::check::DatabaseSize;

    fn review_of(gib: u64) -> Review {
        let database = DatabaseSize {
            database: "shop".to_owned(),
            tables: 10,
            bytes: gib << 30,
        };
        Review {
            databases: vec![database],
            ..Review::default()
        }
    }

    #[test]
    fn only_a_large_database_gets_a_rate_limit() {
        for (gib, rate_mib) in [
            (0, None),
            (99, None),
            (100, Some(64)),
            (2048, Some(73)),
            (10_240, Some(365)),
        ] {
            assert_eq!(
                review_of(gib).choose_rate().map(|rate| rate / MIB),
                rate_mib,
                "{gib}"
            );
        }
    }

    #[test]
    fn a_full_that_outlasts_its_interval_is_named() {
        for (is_followed, rate_mib, is_late) in [
            (true, 10, false),
            (true, 2, true),
            (false, 10, true),
            (false, 0, false),
        ] {
            let protection = Protection {
                recovery_point: is_followed.then(|| "10s".to_owned()),
                ..Protection::of("shop")
            };
            let text = protection.describe_full(&review_of(2048), rate_mib * MIB);
            assert_eq!(text.contains("next full"), is_late, "{text}");
        }
    }

    #[test]
    fn the_plan_says_what_a_restore_test_loads() {
        for (limit_mib, size_mib, expected) in [
            (None, 10, "sample once they exceed 4"),
            (None, 2 << 20, "sample of up to 4"),
            (Some(7), 10, "sample of up to 7"),
            (Some(0), 2 << 20, "whatever their size"),
        ] {
            let protection = Protection {
                restore_test_limit_mib: limit_mib,
                ..Protection::of("shop")
            };
            let text = protection.describe_test_cost(ByteCount(size_mib * MIB));
            let text = text.expect("a cost");
            assert!(text.contains(expected), "{text}");
        }
    }
}
