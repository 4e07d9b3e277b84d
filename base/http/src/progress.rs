//! Time limits that count only the time in which no transfer moves.
//!
//! A transfer reports to every limit around it in its task. So the limit of a request, and that of
//! the job's step which makes the request, both start again when bytes move.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The rate in bytes per second that is assumed for bytes whose progress cannot be seen.
pub const SLOWEST_RATE: u64 = 16 << 10;

tokio::task_local! {
    static CURRENT: TransferProgress;
}

/// The error of work in which nothing has moved for its whole limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall;

/// The handle through which a transfer reports that it moves. It also works in another task.
#[derive(Debug, Clone, Default)]
pub struct TransferProgress {
    /// The watchers of the enclosing work, each with the last reported silence.
    watchers: Vec<Arc<watch::Sender<Duration>>>,
}

impl TransferProgress {
    /// Returns the handle for the work that is being polled.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Reports that bytes have moved.
    pub(crate) fn report_move(&self) {
        self.expect_silence(Duration::ZERO);
    }

    /// Reports that the transfer goes on, and may show no progress for this long.
    pub fn expect_silence(&self, silence: Duration) {
        for watcher in &self.watchers {
            watcher.send_replace(silence);
        }
    }

    /// Returns `work`, and a receiver of the silence that its transfers expect after each move.
    pub fn watch<F: Future>(
        work: F,
    ) -> (impl Future<Output = F::Output>, watch::Receiver<Duration>) {
        let (sender, receiver) = watch::channel(Duration::ZERO);
        let mut progress = Self::current();
        progress.watchers.push(Arc::new(sender));
        (CURRENT.scope(progress, work), receiver)
    }
}

/// Runs `work` until it ends, or until none of its transfers has moved for `limit`.
///
/// # Errors
/// The limit has passed.
pub fn unless_stalled<F: Future>(
    limit: Duration,
    work: F,
) -> impl Future<Output = Result<F::Output, Stall>> {
    // The box keeps nested limits from multiplying the size of their callers' futures.
    let work = Box::pin(work);
    async move {
        let (work, mut moves) = TransferProgress::watch(work);
        let mut work = pin!(work);
        loop {
            let silence = *moves.borrow_and_update();
            tokio::select! {
                biased;
                outcome = &mut work => return Ok(outcome),
                Ok(()) = moves.changed() => {}
                () = tokio::time::sleep(limit.saturating_add(silence)) => return Err(Stall),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn a_transfer_that_moves_outlasts_every_limit_around_it() {
        let transfer = async {
            for _ in 0..100 {
                sleep(LIMIT / 2).await;
                TransferProgress::current().report_move();
            }
        };
        let step = unless_stalled(LIMIT * 2, unless_stalled(LIMIT, transfer));
        assert_eq!(step.await, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_is_given_up_after_the_silence_that_it_expects() {
        let transfer = |takes: Duration| async move {
            TransferProgress::current().expect_silence(LIMIT * 2);
            sleep(takes).await;
        };
        assert_eq!(unless_stalled(LIMIT, transfer(LIMIT * 2)).await, Ok(()));
        assert_eq!(unless_stalled(LIMIT, transfer(LIMIT * 4)).await, Err(Stall));
    }
}
