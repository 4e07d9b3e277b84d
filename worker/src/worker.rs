//! The public interface of a worker.

use holdfast_collection::StoreProvider;
use holdfast_env::Env;
use holdfast_node::{Backoff, Supervised, supervise};
use holdfast_source::SourceFactory;
use holdfast_types::{Fault, Incarnation};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;

use crate::agent::{Agent, Gate, LongChecks, RunningExports};
use crate::config::WorkerConfig;
use crate::core::{BegunLeases, Core, Lifecycle};
use crate::spool::Spool;
use crate::stats::{Stats, WorkerStats};
use crate::task::LayerCache;

/// Starts workers.
#[derive(Debug)]
pub struct Worker;

impl Worker {
    /// Starts a worker on the current `LocalSet`, which belongs to the actix system in production
    /// and to the host in the simulator. The worker finds the leader by itself, and runs until it
    /// is shut down or dismissed, or the handle is dropped.
    ///
    /// # Errors
    /// `InvalidArgument` if the configuration is invalid.
    pub fn start(
        config: WorkerConfig,
        env: Env,
        sources: Arc<dyn SourceFactory>,
        stores: Arc<dyn StoreProvider>,
    ) -> Result<WorkerHandle, Fault> {
        config.check()?;
        let confine_paths = Arc::new(AtomicBool::new(false));
        let reported = Arc::clone(&confine_paths);
        env.paths
            .confine_while(move || reported.load(Ordering::SeqCst));
        let core = Arc::new(Core {
            confine_paths,
            incarnation: Incarnation(env.entropy.next_u64()),
            gate: Gate::new(Arc::clone(&env.clock)),
            slots: Arc::new(Semaphore::new(config.slots as usize)),
            stats: Stats::default(),
            layers: LayerCache::default(),
            long_checks: LongChecks::default(),
            point_requests: Default::default(),
            exports: RunningExports::default(),
            spool: Spool::new(
                Arc::clone(&env.disk),
                config.scratch_dir.clone(),
                config.spool_bytes,
            ),
            begun: BegunLeases::default(),
            lifecycle: Lifecycle::new(),
            config,
            env,
            sources,
            stores,
        });
        let for_agent = Arc::clone(&core);
        let over = core.lifecycle.over.clone();
        let agent = supervise("agent", Backoff::default(), over, move || {
            Agent::new(Arc::clone(&for_agent))
        });
        Ok(WorkerHandle { core, agent })
    }
}

/// A running worker. Dropping it ends the worker immediately, as a crash would.
pub struct WorkerHandle {
    core: Arc<Core>,
    /// Keeps the agent alive.
    agent: Supervised<Agent>,
}

impl fmt::Debug for WorkerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerHandle")
            .field("worker", &self.core.config.id)
            .field("agent", &self.agent)
            .finish_non_exhaustive()
    }
}

impl WorkerHandle {
    /// Stops all tasks, releases their leases and sends Goodbye. Returns when that is done, or
    /// after about 15 s. May be called repeatedly.
    pub async fn shutdown(&self) {
        self.core.lifecycle.leaving.cancel();
        // The outcome does not matter here.
        let _ = self.ended().await;
    }

    /// Waits until the worker has ended. Returns `Ok` after a shutdown, and otherwise the reason,
    /// which the process should report before it exits. May be called repeatedly.
    ///
    /// # Errors
    /// The leader's reason for dismissing this worker, such as a duplicate id or another cluster.
    pub async fn ended(&self) -> Result<(), Fault> {
        let mut ended = self.core.lifecycle.ended.subscribe();
        let outcome = match ended.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone(),
            Err(_) => None,
        };
        // The sender lives in `core`, which this handle holds, so it cannot be gone.
        outcome.unwrap_or_else(|| Err(Fault::internal("the worker stopped unexpectedly")))
    }

    /// Returns the worker's counters since its start.
    #[must_use]
    pub fn stats(&self) -> WorkerStats {
        self.core.stats.snapshot()
    }
}

impl Drop for WorkerHandle {
    fn drop(&mut self) {
        self.core.lifecycle.over.cancel();
        self.core.gate.set(None);
    }
}
