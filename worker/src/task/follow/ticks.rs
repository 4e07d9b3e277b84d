//! The moments at which the databases of a member act. All databases use the same moments, so that
//! a round follows its point at once, and quiet databases share one pack.

use std::time::Duration;

/// Returns the first multiple of `interval` after `now`.
pub(super) fn next_tick(now: Duration, interval: Duration) -> Duration {
    now + interval - Duration::from_nanos_u128(now.as_nanos() % interval.as_nanos())
}
