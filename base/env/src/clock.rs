//! Time.

use holdfast_types::Timestamp;
use std::fmt::Debug;
use std::time::Duration;

/// A wall clock and a monotonic clock. Never compare the readings of one with those of the other.
pub trait Clock: Debug + Send + Sync {
    /// Returns the wall time, for display and for hybrid logical clocks. It may jump in either
    /// direction.
    fn now(&self) -> Timestamp;

    /// Returns the time since a fixed instant in this process. It never decreases, so leases and
    /// timeouts use it.
    fn monotonic(&self) -> Duration;
}
