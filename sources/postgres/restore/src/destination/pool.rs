//! Spreads a list of work items over several concurrent sessions.

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use holdfast_postgres_server::session::is_out_of_connections;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

/// The items of one session: a first one of its own, then those that no other session has taken.
pub(crate) struct SessionItems<T> {
    first: Arc<Mutex<Option<T>>>,
    shared: Arc<Mutex<VecDeque<T>>>,
}

impl<T> Iterator for SessionItems<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let first = self.first.lock().take();
        first.or_else(|| self.shared.lock().pop_front())
    }
}

/// Runs up to `sessions` calls of `run_session` concurrently, which take the items in order. Each
/// call gets at least one item, so no session is opened in vain. A call that finds no free connection
/// before its first item leaves that item to the others. Any other failure drops the other calls.
pub(crate) fn run_on_sessions<'a, T: Send + 'a, F>(
    sessions: usize,
    items: impl IntoIterator<Item = T>,
    run_session: impl Fn(SessionItems<T>) -> F,
) -> BoxFuture<'a, Result<(), Fault>>
where
    F: Future<Output = Result<(), Fault>> + Send + 'a,
{
    let mut items: VecDeque<T> = items.into_iter().collect();
    let firsts: Vec<T> = items.drain(..sessions.max(1).min(items.len())).collect();
    let shared = Arc::new(Mutex::new(items));
    let mut calls = Vec::new();
    for first in firsts {
        let own = SessionItems {
            first: Arc::new(Mutex::new(Some(first))),
            shared: Arc::clone(&shared),
        };
        let call = run_session(SessionItems {
            first: Arc::clone(&own.first),
            shared: Arc::clone(&shared),
        });
        calls.push(call.map(move |outcome| own.hand_over(outcome)).boxed());
    }
    // It runs only if items are handed over after all other calls have ended.
    let last_call = run_session(SessionItems {
        first: Arc::default(),
        shared: Arc::clone(&shared),
    })
    .boxed();
    let running = async move {
        try_join_all(calls).await?;
        let has_items = !shared.lock().is_empty();
        if has_items {
            last_call.await?;
        }
        Ok(())
    };
    running.boxed()
}

impl<T> SessionItems<T> {
    /// Leaves the first item to other sessions, if this one has got no connection.
    fn hand_over(&self, outcome: Result<(), Fault>) -> Result<(), Fault> {
        let first = self.first.lock().take();
        match (outcome, first) {
            (Err(fault), Some(first)) if is_out_of_connections(&fault) => {
                self.shared.lock().push_front(first);
                Ok(())
            }
            (outcome, _) => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The items that each session got. Sessions yield after every item.
    async fn distribute(sessions: usize, count: u32) -> Vec<Vec<u32>> {
        let all = &Mutex::new(Vec::new());
        let run_session = |items: SessionItems<u32>| async move {
            let mut own = Vec::new();
            for item in items {
                own.push(item);
                tokio::task::yield_now().await;
            }
            all.lock().push(own);
            Ok(())
        };
        let outcome = run_on_sessions(sessions, 0..count, run_session).await;
        assert_eq!(outcome, Ok(()));
        let mut all = all.lock().clone();
        all.sort();
        all
    }

    #[tokio::test]
    async fn every_item_is_taken_once_and_no_session_is_idle() {
        assert_eq!(distribute(2, 5).await, [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(distribute(8, 2).await, [[0], [1]]);
        assert_eq!(distribute(0, 2).await, [[0, 1]]);
        assert_eq!(distribute(8, 0).await.len(), 0);
    }

    #[tokio::test]
    async fn a_failure_does_not_wait_for_the_other_sessions() {
        let fault = &Fault::unavailable("the session was lost");
        let run_session = |mut items: SessionItems<u32>| async move {
            match items.next() {
                Some(0) => std::future::pending().await,
                _ => Err(fault.clone()),
            }
        };
        let outcome = run_on_sessions(2, 0..2, run_session).await;
        assert_eq!(outcome.as_ref(), Err(fault));
    }
}
