//! Supervised loops: periodic work that needs no mailbox.

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, WrapFuture};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use holdfast_node::{Backoff, Supervised, supervise};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// A loop that runs until its leader term ends. After a panic it is started again, for as long as
/// this value lives.
pub(crate) struct TermLoop {
    _actor: Supervised<LoopActor>,
}

impl TermLoop {
    /// Starts the future that `run` returns. `name` identifies it in the log.
    pub(crate) fn start<F: Future<Output = ()> + 'static>(
        name: &'static str,
        core: &Arc<Core>,
        term: &Arc<LeaderTerm>,
        run: impl Fn(Arc<Core>, Arc<LeaderTerm>) -> F + 'static,
    ) -> Self {
        let core = Arc::clone(core);
        let term = Arc::clone(term);
        let over = term.over.clone();
        let work = move || run(Arc::clone(&core), Arc::clone(&term));
        Self {
            _actor: supervise_loop(name, over, work),
        }
    }
}

/// Runs the future that `run` returns until `over` is cancelled, and again after a panic.
pub(crate) fn supervise_loop<F: Future<Output = ()> + 'static>(
    name: &'static str,
    over: CancellationToken,
    run: impl Fn() -> F + 'static,
) -> Supervised<LoopActor> {
    supervise(name, Backoff::default(), over.clone(), move || {
        let over = over.clone();
        let work = run().boxed_local();
        let until_over = async move {
            tokio::select! {
                biased;
                () = over.cancelled() => {}
                () = work => {}
            }
        };
        LoopActor(Some(until_over.boxed_local()))
    })
}

/// Runs one future, and stops when it ends.
pub(crate) struct LoopActor(Option<LocalBoxFuture<'static, ()>>);

impl Actor for LoopActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        if let Some(work) = self.0.take() {
            let work = work.into_actor(self);
            context.spawn(work.map(|(), _, context: &mut Context<Self>| context.stop()));
        }
    }
}
