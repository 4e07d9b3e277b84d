//! Who a caller is, what it may do, and the record of what it did.
//!
//! [`login`] turns a proof into a [`Session`]. [`Guard`] is the `ControlApi` of one session. It
//! has a [`rule::Rule`] for every call (see [`calls`]), and checks it against the ledger each time.
//! While an admitted call runs, [`call`] lets its commands and its questions to the leader name
//! the caller.

mod answers;
pub(crate) mod audit;
pub(crate) mod call;
mod calls;
mod guard;
pub(crate) mod login;
pub(crate) mod manage;
mod prefix;
mod refused_paths;
mod request_rules;
mod rights;
mod rule;
mod shares;
pub(crate) mod status;
pub(crate) mod switch;
mod throttle;

use holdfast_env::LogLimit;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::Semaphore;

pub use audit::AuditSink;
pub(crate) use guard::Guard;
pub(crate) use rights::Session;
pub(crate) use shares::HostShares;

use crate::core::Core;

/// Logins that may wait for the leader, a password hash or their turn at once.
const MAX_SLOW_LOGINS: usize = 256;
/// The part of them that one address may have.
const MAX_SLOW_LOGINS_OF_HOST: usize = 64;
/// Passwords that are hashed at once.
const MAX_HASHES: usize = 2;

/// What one coordinator keeps about callers besides the ledger. All of it is bounded.
#[derive(Debug)]
pub(crate) struct Access {
    /// Whether the control port can be reached from other machines.
    beyond_loopback: bool,
    /// Authentication was required before the restart, and the ledger may not show that yet.
    required_before: AtomicBool,
    slow_logins: Semaphore,
    slow_logins_of_hosts: HostShares,
    hashes: Arc<Semaphore>,
    throttle: Mutex<throttle::Throttle>,
    pending: Mutex<audit::Pending>,
    /// Held while pending entries are on their way into the ledger.
    flushing: tokio::sync::Mutex<()>,
    anonymous: Mutex<status::AnonymousClients>,
    refusals: LogLimit,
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

/// Ties local paths to the switch, and starts the tasks that run until the coordinator closes.
pub(crate) fn start(core: &Arc<Core>) {
    let weak = Arc::downgrade(core);
    let is_required = move || {
        weak.upgrade()
            .is_some_and(|core| core.requires_authentication())
    };
    core.env.paths.confine_while(is_required);
    let closing = || core.closing.clone();
    tokio::spawn(closing().run_until_cancelled_owned(switch::follow(Arc::clone(core))));
    tokio::spawn(closing().run_until_cancelled_owned(audit::keep_flushing(Arc::clone(core))));
    tokio::spawn(closing().run_until_cancelled_owned(audit::feed_sink(Arc::clone(core))));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
