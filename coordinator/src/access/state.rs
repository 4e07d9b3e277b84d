//! A coordinator's state about callers, apart from the ledger.

use holdfast_env::LogLimit;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::Semaphore;

use super::anonymous_clients::AnonymousClients;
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
    /// Whether the control port can be reached from other machines.
    pub(super) beyond_loopback: bool,
    /// Authentication was required before the restart, and the ledger may not show that yet.
    pub(super) required_before: AtomicBool,
    pub(super) slow_logins: Semaphore,
    pub(super) slow_logins_of_hosts: HostShares,
    pub(super) hashes: Arc<Semaphore>,
    pub(super) throttle: Mutex<Throttle>,
    pub(super) pending: Mutex<Pending>,
    /// Held while pending entries are on their way into the ledger.
    pub(super) flushing: tokio::sync::Mutex<()>,
    pub(super) anonymous: Mutex<AnonymousClients>,
    pub(super) refusals: LogLimit,
}

impl Access {
    pub(crate) fn new(address: &str, required_before: bool) -> Self {
        Self {
            beyond_loopback: !holdfast_env::is_loopback(address),
            required_before: AtomicBool::new(required_before),
            slow_logins: Semaphore::new(MAX_SLOW_LOGINS),
            slow_logins_of_hosts: HostShares::new(MAX_SLOW_LOGINS_OF_HOST),
            hashes: Arc::new(Semaphore::new(MAX_HASHES)),
            throttle: Mutex::default(),
            pending: Mutex::default(),
            flushing: tokio::sync::Mutex::default(),
            anonymous: Mutex::default(),
            refusals: LogLimit::default(),
        }
    }
}
