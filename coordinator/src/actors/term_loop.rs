//! Supervised loops: the leader's periodic work that needs no mailbox.

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, WrapFuture};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use holdfast_node::{Backoff, Supervised, supervise};
use std::sync::Arc;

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
        let factory = move || {
            let over = term.over.clone();
            let work = run(Arc::clone(&core), Arc::clone(&term)).boxed_local();
            let until_over = async move {
                tokio::select! {
                    biased;
                    () = over.cancelled() => {}
                    () = work => {}
                }
            };
            LoopActor(Some(until_over.boxed_local()))
        };
        Self {
            _actor: supervise(name, Backoff::default(), over, factory),
        }
    }
}

/// Runs one future, and stops when it ends.
struct LoopActor(Option<LocalBoxFuture<'static, ()>>);

impl Actor for LoopActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        if let Some(work) = self.0.take() {
            let work = work.into_actor(self);
            context.spawn(work.map(|(), _, context: &mut Context<Self>| context.stop()));
        }
    }
}
