//! The limits of the control service.

use std::time::Duration;

/// The limits on requests to the control service.
#[derive(Debug, Clone, Copy)]
pub struct ControlLimits {
    /// The maximum number of unary requests in flight.
    pub requests: usize,
    /// The maximum number of watch streams. Each is cheap, but every applied entry wakes them all.
    pub watches: usize,
    /// The deadline for a request that only reads or writes the ledger.
    pub short: Duration,
    /// The deadline for a request that reads a collection or changes the membership.
    pub long: Duration,
}

impl Default for ControlLimits {
    fn default() -> Self {
        Self {
            requests: 256,
            watches: 256,
            short: Duration::from_secs(10),
            long: Duration::from_secs(60),
        }
    }
}
