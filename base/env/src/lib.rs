//! The single interface to the outside: clock, randomness, network, disk and compute, real or
//! simulated.
//!
//! Coordinators, workers and sources reach the outside only through the [`Env`] passed to their
//! constructors. The simulator passes a different one, and nothing else changes. `tokio::time` may
//! be used for waiting (the simulator drives it), but never for state.

#![warn(missing_debug_implementations)]

mod address_policy;
mod clock;
mod compute;
mod disk;
mod entropy;
mod lease_scope;
mod log_limit;
mod net;
mod path_policy;
mod peer;
mod real;
#[cfg(feature = "redb")]
mod redb_backend;
mod text_file;

pub use address_policy::{AddressPolicy, AddressRange};
pub use clock::Clock;
pub use compute::Compute;
pub use disk::{BlockFile, Disk};
pub use entropy::Entropy;
pub use lease_scope::LeaseScope;
pub use log_limit::LogLimit;
pub use net::{Connection, Listener, Net, Socket};
pub use path_policy::{PathPolicy, PathUse};
pub use peer::{Identity, PeerIdentity, is_loopback, is_loopback_host};
pub use real::{SystemClock, SystemCompute, SystemDisk, SystemEntropy, SystemNet, read_at_most};
#[cfg(feature = "redb")]
pub use redb_backend::RedbFile;
pub use text_file::{decode_shared_text, decode_text, with_line_feeds, without_mark};

use std::sync::Arc;

/// The environment of one process.
#[derive(Debug, Clone)]
pub struct Env {
    /// The wall and monotonic clocks.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// The process's local files, such as the Raft log and member stores. Not used for collections.
    pub disk: Arc<dyn Disk>,
    /// The executor for blocking and CPU-heavy work.
    pub compute: Arc<dyn Compute>,
    /// The addresses that the endpoints in requests may lead to.
    pub addresses: AddressPolicy,
    /// The local paths that requests may name.
    pub paths: PathPolicy,
}

impl Env {
    /// Returns the real environment. Call it inside a tokio runtime, whose blocking threads will
    /// run the blocking work.
    #[must_use]
    pub fn system() -> Self {
        Self {
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy),
            net: Arc::new(SystemNet),
            disk: Arc::new(SystemDisk),
            compute: Arc::new(SystemCompute),
            addresses: AddressPolicy::default(),
            paths: PathPolicy::default(),
        }
    }

    /// Runs blocking or CPU-heavy work off the event loop (inline in the simulator), and returns
    /// its result.
    ///
    /// Cancel-safe: dropping the future discards the result, but the work runs to completion.
    ///
    /// # Panics
    /// Propagates a panic in `work`.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.compute.run(Box::new(move || {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
            // The send fails only if the caller was cancelled and no longer needs the result.
            let _ = sender.send(result);
        }));
        match receiver.await {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => std::panic::resume_unwind(panic),
            Err(_) => panic!("the runtime shut down while work was in flight"),
        }
    }
}
