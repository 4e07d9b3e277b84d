//! Checks that may outlast the call that waits for them.
//!
//! The work goes on for as long as the leader keeps asking for it. Its result stays a little longer,
//! because a request that needs several results asks for all of them again.

use bytes::Bytes;
use holdfast_types::{Digest, ErrorCode, Fault};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// How long one order waits for the result.
const WAIT: Duration = Duration::from_secs(15);

/// How long a check is kept while nobody asks for it.
const PATIENCE: Duration = Duration::from_secs(75);

/// The number of checks that run at once.
const MAX_RUNNING: usize = 16;

/// The bytes of results beyond which they are forgotten early.
const MAX_KEPT_BYTES: usize = 32 << 20;

type Outcome = Result<Bytes, Fault>;

#[derive(Debug, Clone)]
struct LongCheck {
    outcome: watch::Receiver<Option<Outcome>>,
    asked: Arc<Notify>,
}

impl LongCheck {
    /// Returns the size of the check's result, or `None` while the check runs.
    fn bytes(&self) -> Option<usize> {
        let outcome = self.outcome.borrow();
        Some(outcome.as_ref()?.as_ref().map_or(0, Bytes::len))
    }
}

/// The checks by their ids. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct LongChecks(Arc<Mutex<BTreeMap<Digest, LongCheck>>>);

impl LongChecks {
    /// Starts a check unless it is known, and waits a while. Returns `None` if it is still running.
    pub(crate) async fn ask(
        &self,
        id: Digest,
        stop: CancellationToken,
        work: impl Future<Output = Outcome> + 'static,
    ) -> Result<Option<Bytes>, Fault> {
        let LongCheck { mut outcome, asked } = self.find_or_start(id, stop, work)?;
        asked.notify_one();
        let waited = tokio::time::timeout(WAIT, outcome.wait_for(Option::is_some)).await;
        match waited {
            Ok(Ok(outcome)) => outcome.clone().transpose(),
            Ok(Err(_)) => Err(Fault::unavailable("the worker has stopped")),
            Err(_) => Ok(None),
        }
    }

    fn find_or_start(
        &self,
        id: Digest,
        stop: CancellationToken,
        work: impl Future<Output = Outcome> + 'static,
    ) -> Result<LongCheck, Fault> {
        let mut checks = self.0.lock();
        // A check has ended if it was forgotten, or has panicked.
        checks.retain(|_, check| check.outcome.has_changed().is_ok());
        if let Some(known) = checks.get(&id) {
            return Ok(known.clone());
        }
        if checks.values().filter_map(LongCheck::bytes).sum::<usize>() > MAX_KEPT_BYTES {
            checks.retain(|_, check| check.bytes().is_none());
        }
        if checks
            .values()
            .filter(|check| check.bytes().is_none())
            .count()
            >= MAX_RUNNING
        {
            let message = format!("this worker is already answering {MAX_RUNNING} long questions");
            return Err(
                Fault::new(ErrorCode::ResourceExhausted, message).hint("try again in a moment")
            );
        }
        let (sender, outcome) = watch::channel(None);
        let check = LongCheck {
            outcome,
            asked: Arc::default(),
        };
        let asked = Arc::clone(&check.asked);
        tokio::task::spawn_local(async move {
            let working = async {
                sender.send_replace(Some(work.await));
                sender.closed().await;
            };
            let waiting = async {
                while tokio::time::timeout(PATIENCE, asked.notified())
                    .await
                    .is_ok()
                {}
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = working => {}
                () = waiting => {
                    let fault = Fault::unavailable("nobody waited for the answer");
                    sender.send_replace(Some(Err(fault)));
                }
            }
        });
        checks.insert(id, check.clone());
        Ok(check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::rc::Rc;

    #[tokio::test(start_paused = true)]
    async fn work_goes_on_while_somebody_asks_and_ends_when_nobody_does() {
        let checks = LongChecks::default();
        let started = Rc::new(Cell::new(0));
        let ask = || {
            let started = Rc::clone(&started);
            checks.ask(Digest::default(), CancellationToken::new(), async move {
                started.set(started.get() + 1);
                tokio::time::sleep(PATIENCE * 2).await;
                Ok(Bytes::from("done"))
            })
        };
        let asking = async {
            while ask().await == Ok(None) {}
            assert_eq!((ask().await, started.get()), (Ok(Some("done".into())), 1));
            tokio::time::sleep(PATIENCE * 2).await;
            assert_eq!((ask().await, started.get()), (Ok(None), 2));
            tokio::time::sleep(PATIENCE * 4).await;
            assert_eq!((ask().await, started.get()), (Ok(None), 3));
        };
        tokio::task::LocalSet::new().run_until(asking).await;
    }
}
