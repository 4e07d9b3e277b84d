//! Supervision that survives a panic.
//!
//! `actix::Supervisor` polls the actor inside its own task, so a panic kills the supervisor too.
//! Here the supervisor is a separate task that sees the actor's mailbox close and builds a new
//! actor from a factory. Volatile state is lost, which is safe because all important state is in
//! the ledger or the collection.

use actix::dev::ToEnvelope;
use actix::{Actor, Addr, Context, Handler, Message};
use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The wait before an actor is restarted.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    /// The wait after the first stop. It doubles with every further one.
    pub first: Duration,
    /// The maximum wait.
    pub most: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(50),
            most: Duration::from_secs(5),
        }
    }
}

/// How often a supervisor checks whether its actor is alive.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

/// An actor that is restarted whenever it stops. Clones share the actor and its bounded mailbox,
/// and may move to other threads. The actor stays on the thread where it was started.
pub struct Supervised<A: Actor>(Arc<RwLock<Addr<A>>>);

impl<A: Actor> Clone for Supervised<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: Actor> fmt::Debug for Supervised<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervised")
            .field("alive", &connected(&self.0))
            .finish()
    }
}

/// A message was not accepted, because the mailbox is full or the actor is restarting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the actor is not accepting messages")]
pub struct Busy;

impl<A: Actor<Context = Context<A>>> Supervised<A> {
    /// Sends a message without waiting for it to be handled.
    ///
    /// # Errors
    /// [`Busy`], and the message is dropped. The mailbox bound is enforced.
    pub fn try_send<M>(&self, message: M) -> Result<(), Busy>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
        A::Context: ToEnvelope<A, M>,
    {
        self.0.read().try_send(message).map_err(|_| Busy)
    }

    /// Sends a message and waits for the response.
    ///
    /// # Errors
    /// [`Busy`] if the actor stopped before it responded.
    #[cfg(test)]
    async fn send<M>(&self, message: M) -> Result<M::Result, Busy>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
        A::Context: ToEnvelope<A, M>,
    {
        let request = self.0.read().send(message);
        request.await.map_err(|_| Busy)
    }
}

fn connected<A: Actor>(slot: &RwLock<Addr<A>>) -> bool {
    slot.read().connected()
}

/// Starts an actor from a factory, and restarts it whenever it stops or panics. Restarts end when
/// the returned value and all its clones are dropped, or when `over` is cancelled. `name` is for
/// the log. As with any actix actor, call this inside a tokio `LocalSet`.
pub fn supervise<A, F>(
    name: &'static str,
    backoff: Backoff,
    over: CancellationToken,
    mut factory: F,
) -> Supervised<A>
where
    A: Actor<Context = Context<A>>,
    F: FnMut() -> A + 'static,
{
    let supervised = Supervised(Arc::new(RwLock::new(factory().start())));
    let weak = Arc::downgrade(&supervised.0);
    tokio::task::spawn_local(async move {
        let mut wait = backoff.first;
        let mut calm = Duration::ZERO;
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let Some(slot) = weak.upgrade() else { return };
            if over.is_cancelled() {
                return;
            }
            if connected(&slot) {
                calm += WATCH_INTERVAL;
                if calm > backoff.most {
                    wait = backoff.first;
                }
                continue;
            }
            drop(slot);
            tracing::error!(
                actor = name,
                wait_ms = wait.as_millis(),
                "actor stopped, starting it again"
            );
            if over
                .run_until_cancelled(tokio::time::sleep(wait))
                .await
                .is_none()
            {
                return;
            }
            wait = (wait * 2).min(backoff.most);
            calm = Duration::ZERO;
            let Some(slot) = weak.upgrade() else { return };
            let fresh = factory().start();
            *slot.write() = fresh;
        }
    });
    supervised
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fragile;
    impl Actor for Fragile {
        type Context = Context<Self>;
    }

    #[derive(Message)]
    #[rtype(result = "u32")]
    struct Ask {
        panic: bool,
    }
    impl Handler<Ask> for Fragile {
        type Result = u32;
        fn handle(&mut self, message: Ask, _: &mut Self::Context) -> u32 {
            assert!(!message.panic, "as the test wishes");
            42
        }
    }

    #[test]
    fn an_actor_that_panics_is_started_again() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let actor = supervise(
                "fragile",
                Backoff::default(),
                CancellationToken::new(),
                || Fragile,
            );
            assert_eq!(actor.send(Ask { panic: false }).await, Ok(42));
            assert_eq!(actor.send(Ask { panic: true }).await, Err(Busy));
            let mut answer = Err(Busy);
            for _ in 0..40 {
                tokio::time::sleep(Duration::from_millis(50)).await;
                answer = actor.send(Ask { panic: false }).await;
                if answer.is_ok() {
                    break;
                }
            }
            assert_eq!(answer, Ok(42));
        });
    }
}
