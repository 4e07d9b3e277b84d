//! Keeps the loops of many databases from occupying the worker's only thread.
//!
//! When a follower of a hundred databases starts, some loop is always ready to run. The runtime then looks at its
//! timers and sockets so rarely that a slow worker misses its heartbeats, loses the task, and starts all over.

use holdfast_env::Clock;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::ready;
use std::time::Duration;
use tokio::time::Sleep;

/// How long the loops may compute before the rest of the worker gets its turn.
const SLICE: Duration = Duration::from_millis(50);
/// Only a timer proves that the runtime has had its turn. Any other wake-up would end a `yield_now`.
const PAUSE: Duration = Duration::from_millis(1);

/// The computing time that some futures share.
#[derive(Debug, Default)]
pub(super) struct TimeSlices(Mutex<CurrentSlice>);

#[derive(Debug, Default)]
struct CurrentSlice {
    number: u64,
    used: Duration,
}

impl TimeSlices {
    /// Runs a future, which pauses whenever the current slice is used up.
    pub(super) fn run<F: Future>(
        &self,
        clock: &dyn Clock,
        future: F,
    ) -> impl Future<Output = F::Output> {
        let mut future = Box::pin(future);
        let mut pause: Option<(u64, Pin<Box<Sleep>>)> = None;
        poll_fn(move |context| {
            loop {
                if let Some((slice, timer)) = &mut pause {
                    ready!(timer.as_mut().poll(context));
                    self.end_slice(*slice);
                    pause = None;
                }
                let Some(slice) = self.find_used_up_slice() else {
                    break;
                };
                pause = Some((slice, Box::pin(tokio::time::sleep(PAUSE))));
            }
            let began = clock.monotonic();
            let poll = future.as_mut().poll(context);
            self.0.lock().used += clock.monotonic().saturating_sub(began);
            poll
        })
    }

    fn find_used_up_slice(&self) -> Option<u64> {
        let current = self.0.lock();
        (current.used >= SLICE).then_some(current.number)
    }

    /// Starts the next slice, unless another future has done so after the same pause.
    fn end_slice(&self, number: u64) {
        let mut current = self.0.lock();
        if current.number == number {
            *current = CurrentSlice {
                number: number + 1,
                used: Duration::ZERO,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test]
    async fn another_task_runs_between_futures_that_are_always_ready() {
        let has_run = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_run);
        tokio::spawn(async move { flag.store(true, Ordering::Relaxed) });
        let clock = holdfast_env::Env::system().clock;
        let compute = async || {
            let began = clock.monotonic();
            while clock.monotonic() < began + SLICE {}
            has_run.load(Ordering::Relaxed)
        };

        let slices = TimeSlices::default();
        let saw_the_task =
            join_all([compute(), compute()].map(|future| slices.run(clock.as_ref(), future))).await;
        assert_eq!(saw_the_task, [false, true]);
    }
}
