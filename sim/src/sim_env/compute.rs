//! Blocking work. It runs immediately, in submission order and in zero simulated time, unless the
//! driver has slowed the host.

use holdfast_env::Compute;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The latency of a host's disk. Clones share it, and it survives the host's crashes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lag(Arc<AtomicU64>);

impl Lag {
    /// Sets the delay before every disk operation.
    pub(crate) fn set(&self, lag: Duration) {
        let millis = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
        self.0.store(millis, Ordering::Relaxed);
    }

    fn millis(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Runs work inline, or after a delay on a slow host.
#[derive(Debug)]
pub(crate) struct SimCompute {
    lag: Lag,
}

impl SimCompute {
    /// Creates an executor that follows the current value of `lag`.
    pub(crate) fn new(lag: Lag) -> Self {
        Self { lag }
    }
}

impl Compute for SimCompute {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        // Work that is submitted while a crashed host is dropped has no runtime, and no disk
        // either.
        match (self.lag.millis(), tokio::runtime::Handle::try_current()) {
            (0, _) | (_, Err(_)) => work(),
            (lag, Ok(runtime)) => drop(runtime.spawn(async move {
                tokio::time::sleep(Duration::from_millis(lag)).await;
                work();
            })),
        }
    }
}
