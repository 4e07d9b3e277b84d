//! The state that all parts of a coordinator share.

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context};
use holdfast_collection::{StoreProvider, unless_stalled};
use holdfast_env::Env;
use holdfast_keys::KeyService;
use holdfast_types::{Fault, Opaque, Party, SourceName, Timestamp};
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use crate::access::state::Access;
use crate::config::CoordinatorConfig;
use crate::job_ids::JobIds;
use crate::lag_history::LagHistory;
use crate::leader_term::{CurrentTerm, LeaderTerm};
use crate::peer_states::Peers;
use crate::replica::Replica;

/// The number of heartbeats per lease duration. A worker may lose all but one of them.
const HEARTBEATS_PER_LEASE: u32 = 4;
/// The minimum interval between heartbeats.
const SHORTEST_HEARTBEAT: Duration = Duration::from_millis(50);
/// The maximum interval between heartbeats. It takes one interval to learn whether a process is
/// alive, and a connecting worker may have to wait for that.
const LONGEST_HEARTBEAT: Duration = Duration::from_secs(2);

/// The timeout for collection work that makes one call per object of a layer. Each call has its own
/// deadline. This one only stops an ever slower store from blocking an effect for ever.
pub(crate) const MANY_CALLS_TIMEOUT: Duration = Duration::from_secs(3600);

/// The node's configuration, its environment, and its replica of the ledger.
pub(crate) struct Core {
    pub(crate) config: CoordinatorConfig,
    pub(crate) env: Env,
    pub(crate) replica: Replica,
    pub(crate) stores: Arc<dyn StoreProvider>,
    pub(crate) keys: KeyService,
    pub(crate) ids: JobIds,
    pub(crate) lags: LagHistory,
    pub(crate) current_term: CurrentTerm,
    pub(crate) peers: Opaque<Peers>,
    pub(crate) access: Opaque<Access>,
    /// Cancelled when the node shuts down.
    pub(crate) closing: CancellationToken,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("node", &self.config.raft.node)
            .finish_non_exhaustive()
    }
}

impl Core {
    /// Returns how long a lease lasts without an acknowledged heartbeat.
    pub(crate) fn lease_ttl(&self) -> Duration {
        self.replica
            .read(|ledger| ledger.settings().lease_ttl())
            .into()
    }

    /// Returns the interval at which workers send heartbeats.
    pub(crate) fn heartbeat(&self) -> Duration {
        (self.lease_ttl() / HEARTBEATS_PER_LEASE).clamp(SHORTEST_HEARTBEAT, LONGEST_HEARTBEAT)
    }

    /// Returns the time after a worker's last message beyond which none of its writes can still
    /// arrive anywhere. A worker that gets no responses stops itself sooner.
    pub(crate) fn fence(&self) -> Duration {
        self.lease_ttl() + self.config.lease_margin
    }

    /// Returns the time by which a source's backups are dated and expire. A clock that is far ahead
    /// of the source's own would put backups into the future, and remove them too early.
    pub(crate) fn now_for(&self, source: &SourceName) -> Timestamp {
        let wall = self.env.clock.now();
        let Some(leader) = self.current_term.handle() else {
            return wall;
        };
        let clocks = &leader.term.server_clocks;
        clocks.limit_time(source, wall, self.env.clock.monotonic())
    }

    /// Runs a call to a collection within its deadline. `what` names the call in the error.
    pub(crate) async fn bounded<T>(
        &self,
        what: impl fmt::Display,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        bounded_by(self.config.io_timeout, what, call).await
    }

    /// Like [`Self::bounded`], for the write of a manifest. Its deadline holds even while bytes move,
    /// because a sweep relies on it.
    pub(crate) async fn bounded_strictly<T>(
        &self,
        what: impl fmt::Display,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let limit = self.config.io_timeout;
        let outcome = tokio::time::timeout(limit, call).await;
        outcome.unwrap_or_else(|_| Err(explain_silence(limit, what)))
    }
}

/// Runs a call to a collection within `limit`, which starts again whenever bytes move.
pub(crate) async fn bounded_by<T>(
    limit: Duration,
    what: impl fmt::Display,
    call: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let outcome = unless_stalled(limit, call).await;
    outcome.unwrap_or_else(|_| Err(explain_silence(limit, what)))
}

fn explain_silence(limit: Duration, what: impl fmt::Display) -> Fault {
    Fault::unavailable(format!(
        "{what}: the store did not answer within {} s",
        limit.as_secs_f64()
    ))
    .hint("check that the store can be reached from the coordinators")
    .blame(Party::Store(0))
}

/// Stops an actor when its leader term ends. Call it in `started`, so that a later restart also
/// finds the term over.
pub(crate) fn stop_when_over<A: Actor<Context = Context<A>>>(
    term: &Arc<LeaderTerm>,
    context: &mut Context<A>,
) {
    let over = term.over.clone();
    let wait = actix::fut::wrap_future::<_, A>(async move { over.cancelled().await })
        .map(|(), _, context: &mut Context<A>| context.stop());
    context.spawn(wait);
}
