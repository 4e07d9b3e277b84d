//! Sizes the parts of a span so that each holds its snapshot for only a few seconds, whatever slows it:
//! a limit on the rate, a link or a disk.

use holdfast_postgres_log::pages::PART_BYTES;
use std::time::Duration;

use crate::Limits;

/// The time that a part should take.
pub(crate) const PART_TIME: Duration = Duration::from_secs(4);

/// Each part costs a transaction, an object and a checkpoint.
const MIN_PART_BYTES: u64 = 1 << 20;

/// The size of the next part, in bytes of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PartSize(u64);

impl PartSize {
    /// Expects all streams to share the rate.
    pub(super) fn first(limits: &Limits) -> Self {
        let rate = limits.bytes_per_second.unwrap_or(u64::MAX);
        let own_rate = rate / limits.streams.max(1) as u64;
        Self::within_bounds(own_rate.saturating_mul(PART_TIME.as_secs()))
    }

    /// Returns the size after a part that `took` this long. It shrinks at once, and at most doubles.
    pub(super) fn adapt(self, took: Duration) -> Self {
        let share = PART_TIME.div_duration_f64(took).min(2.0);
        Self::within_bounds((self.0 as f64 * share) as u64)
    }

    fn within_bounds(bytes: u64) -> Self {
        Self(bytes.clamp(MIN_PART_BYTES, PART_BYTES))
    }

    /// `page_weight` is the size of a page with its share of the TOAST data.
    pub(super) fn count_pages(self, page_weight: u64) -> u32 {
        let pages = self.0 / page_weight.max(1);
        u32::try_from(pages).unwrap_or(u32::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_takes_a_few_seconds_at_any_speed() {
        let limited = Limits {
            bytes_per_second: Some(16 << 20),
            ..Limits::default()
        };
        assert_eq!(PartSize::first(&limited), PartSize(8 << 20));
        assert_eq!(PartSize::first(&Limits::default()), PartSize(PART_BYTES));
        for (seconds, mebibytes) in [(0, 16), (4, 8), (16, 2), (3600, 1)] {
            let adapted = PartSize(8 << 20).adapt(Duration::from_secs(seconds));
            assert_eq!(adapted, PartSize(mebibytes << 20), "{seconds} s");
        }
    }
}
