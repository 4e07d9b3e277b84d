//! The actor that performs one kind of effect. It runs each pending effect until it succeeds, with
//! bounded concurrency and a growing backoff after failures. Failures are shown with their job.

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use futures::future::LocalBoxFuture;
use holdfast_node::{Backoff, Supervised, supervise};
use holdfast_types::{Fault, JobId};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::effect_queue::{BackoffRange, EffectQueue};
use crate::leader_term::LeaderTerm;

/// How often effects in backoff are checked.
const TICK: Duration = Duration::from_millis(50);

/// Why an attempt at an effect did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EffectError {
    /// The effect cannot run yet, but nothing is wrong. The effect is retried silently.
    Later,
    /// The attempt failed, but a retry may succeed.
    Retry(Fault),
}

impl From<Fault> for EffectError {
    fn from(fault: Fault) -> Self {
        Self::Retry(fault)
    }
}

/// Performs one kind of effect.
pub(crate) trait EffectHandler: 'static {
    /// Identifies one effect.
    type Key: Ord + Clone + Debug + Send + 'static;

    /// Describes the effect for display with the job, for example "writing the manifest".
    fn describe(key: &Self::Key) -> &'static str;

    /// Returns the job that the effect belongs to, if any.
    fn job(key: &Self::Key) -> Option<JobId>;

    /// The maximum number of effects that run at once.
    const AT_ONCE: usize;

    /// Whether to log the first failure and the recovery. A job that waits for an effect has its
    /// own log lines for that.
    const IS_LOGGED: bool = false;

    /// Performs the effect and records it in the ledger. Idempotent. A permanent error fails the
    /// job and counts as success here, because the effect is no longer pending.
    fn perform(&self, key: Self::Key) -> LocalBoxFuture<'static, Result<(), EffectError>>;
}

/// A handle to an effect runner. It receives the full set of pending effects whenever that changes.
pub(crate) struct EffectRunner<P: EffectHandler>(Supervised<RunnerActor<P>>);

impl<P: EffectHandler> EffectRunner<P> {
    /// Starts a runner for a leader term.
    pub(crate) fn start(
        name: &'static str,
        core: Arc<Core>,
        term: Arc<LeaderTerm>,
        performer: P,
    ) -> Self {
        let performer = Arc::new(performer);
        let backoffs = BackoffRange {
            first: core.config.effect_backoff_first,
            most: core.config.effect_backoff_most,
        };
        let over = term.over.clone();
        Self(supervise(name, Backoff::default(), over, move || {
            RunnerActor {
                core: Arc::clone(&core),
                term: Arc::clone(&term),
                performer: Arc::clone(&performer),
                queue: EffectQueue::new(backoffs, P::AT_ONCE),
            }
        }))
    }

    /// Replaces the set of pending effects. Returns whether the runner accepted it. If not, the
    /// caller must retry.
    pub(crate) fn set_pending(&self, pending: BTreeSet<P::Key>) -> bool {
        self.0.try_send(SetPending(pending)).is_ok()
    }
}

/// The message that replaces a runner's pending effects.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct SetPending<K>(BTreeSet<K>);

/// Runs the pending effects of one kind until they succeed.
pub(crate) struct RunnerActor<P: EffectHandler> {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
    performer: Arc<P>,
    queue: EffectQueue<P::Key>,
}

impl<P: EffectHandler> Actor for RunnerActor<P> {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        crate::core::stop_when_over(&self.term, context);
        context.run_interval(TICK, Self::start_due);
    }
}

impl<P: EffectHandler> Handler<SetPending<P::Key>> for RunnerActor<P> {
    type Result = ();

    fn handle(&mut self, message: SetPending<P::Key>, context: &mut Context<Self>) {
        for key in self.queue.set_pending(message.0) {
            if let Some(job) = P::job(&key) {
                self.term.notes.note_recovery(job, P::describe(&key));
            }
        }
        self.start_due(context);
    }
}

impl<P: EffectHandler> RunnerActor<P> {
    fn start_due(&mut self, context: &mut Context<Self>) {
        for key in self.queue.take_due(self.core.env.clock.monotonic()) {
            let work = self.performer.perform(key.clone());
            let work =
                work.into_actor(self)
                    .map(move |result, actor, context: &mut Context<Self>| {
                        actor.ended(&key, result);
                        actor.start_due(context);
                    });
            context.spawn(work);
        }
    }

    fn ended(&mut self, key: &P::Key, result: Result<(), EffectError>) {
        let what = P::describe(key);
        match result {
            Ok(()) => {
                let failures = self.queue.succeeded(key);
                if P::IS_LOGGED && failures > 0 {
                    tracing::info!(
                        failures,
                        effect = what,
                        ?key,
                        "effect succeeded after retries"
                    );
                }
                if let Some(job) = P::job(key) {
                    self.term.notes.note_recovery(job, what);
                }
            }
            Err(EffectError::Later) => {
                self.queue.postponed(key, self.core.env.clock.monotonic());
            }
            Err(EffectError::Retry(fault)) => {
                let failures = self.queue.failed(key, self.core.env.clock.monotonic());
                // Warn only about the first failure until the effect recovers, because an outage
                // may last a day.
                if P::IS_LOGGED && failures == 1 {
                    tracing::warn!(%fault, effect = what, ?key, "effect failed, trying again")
                } else {
                    tracing::debug!(%fault, failures, effect = what, ?key, "effect failed, trying again");
                }
                // A job that was paused or cancelled in the meantime is no longer waiting.
                if let Some(job) = P::job(key)
                    && self.queue.is_pending(key)
                {
                    let now = self.core.env.clock.now();
                    self.term.notes.record_error(job, what, now, fault);
                }
            }
        }
    }
}
