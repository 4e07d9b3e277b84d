//! A coordinator's state about callers, apart from the ledger.

use holdfast_env::LogLimit;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

use super::pending_entries::Pending;
use super::shares::HostShares;
use super::throttle::Throttle;

/// Logins that may wait for the leader, a password hash or their turn at once.
const MAX_SLOW_LOGINS: usize = 256;

/// The maximum number of such logins from one address.
const MAX_SLOW_LOGINS_OF_HOST: usize = 64;

/// Passwords that are hashed at once.
const MAX_HASHES: usize = 2;

/// A coordinator's state about callers, apart from the ledger. Every part has a bounded size.
#[derive(Debug)]
pub(crate) struct Access {
    pub(super) slow_logins: Semaphore,
    pub(super) slow_logins_of_hosts: HostShares,
    pub(super) hashes: Arc<Semaphore>,
    pub(super) throttle: Mutex<Throttle>,
    pub(super) pending: Mutex<Pending>,
    /// Held while pending entries are on their way into the ledger.
    pub(super) flushing: tokio::sync::Mutex<()>,
    pub(super) refusals: LogLimit,
}

impl Access {
    pub(crate) fn new() -> Self {
        Self {
            slow_logins: Semaphore::new(MAX_SLOW_LOGINS),
            slow_logins_of_hosts: HostShares::new(MAX_SLOW_LOGINS_OF_HOST),
            hashes: Arc::new(Semaphore::new(MAX_HASHES)),
            throttle: Mutex::default(),
            pending: Mutex::default(),
            flushing: tokio::sync::Mutex::default(),
            refusals: LogLimit::default(),
        }
    }
}
