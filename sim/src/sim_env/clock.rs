//! A host's clocks: simulated time, and a wall clock that the driver can skew.

use holdfast_env::Clock;
use holdfast_types::Timestamp;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::libc_override;
use crate::trace;

/// The skew of a host's wall clock. Clones share it, and it survives the host's crashes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Skew(Arc<AtomicI64>);

impl Skew {
    /// Sets the wall clock ahead by this many microseconds, or behind if negative.
    pub(crate) fn set_micros(&self, micros: i64) {
        self.0.store(micros, Ordering::Relaxed);
    }
}

/// The clocks of one incarnation of a host.
#[derive(Debug)]
pub(crate) struct SimClock {
    skew: Skew,
    started: Duration,
}

impl SimClock {
    /// Creates clocks whose monotonic reading starts at zero.
    pub(crate) fn new(skew: Skew) -> Self {
        Self {
            skew,
            started: trace::now(),
        }
    }
}

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        let micros =
            u64::try_from(libc_override::wall(trace::now()).as_micros()).unwrap_or(u64::MAX);
        Timestamp::from_micros(micros.saturating_add_signed(self.skew.0.load(Ordering::Relaxed)))
    }

    fn monotonic(&self) -> Duration {
        trace::now().saturating_sub(self.started)
    }
}
