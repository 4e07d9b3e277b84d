//! Spreads a list of work items over several concurrent sessions.

use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, TryFutureExt};
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::sync::Arc;
use std::vec::IntoIter;

/// The items of one session: a first one of its own, then those that no other session has taken.
pub(crate) struct SessionItems<T> {
    first: Option<T>,
    shared: Arc<Mutex<IntoIter<T>>>,
}

impl<T> Iterator for SessionItems<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.first.take().or_else(|| {
            let mut shared = self.shared.lock();
            shared.next()
        })
    }
}

/// Runs up to `sessions` calls of `run_session` concurrently, which take the items in order. Each
/// call gets at least one item, so no session is opened in vain. The first failure drops the other
/// calls.
pub(crate) fn run_on_sessions<'a, T, F>(
    sessions: usize,
    items: impl IntoIterator<Item = T>,
    run_session: impl Fn(SessionItems<T>) -> F,
) -> BoxFuture<'a, Result<(), Fault>>
where
    F: Future<Output = Result<(), Fault>> + Send + 'a,
{
    let items: Vec<_> = items.into_iter().collect();
    let mut items = items.into_iter();
    let firsts: Vec<T> = items.by_ref().take(sessions.max(1)).collect();
    let shared = Arc::new(Mutex::new(items));
    let calls = firsts.into_iter().map(|first| {
        run_session(SessionItems {
            first: Some(first),
            shared: Arc::clone(&shared),
        })
    });
    try_join_all(calls).map_ok(drop).boxed()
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
