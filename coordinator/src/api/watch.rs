//! Streams a job's current view and each change, until the job is terminal.
//!
//! The applied index drives the stream, so nothing is polled while nothing happens. A follower
//! relays the leader's stream while it lasts, because it has information that only the leader
//! knows. When that stream breaks, the follower continues from its own state. The stream never goes
//! back to an older view.

use futures::StreamExt;
use holdfast_client::JobStream;
use holdfast_ledger::Ledger;
use holdfast_proto::v1;
use holdfast_types::{Fault, JobId};
use std::time::Duration;
use tokio::sync::watch;
use tonic::Streaming;

use super::Coordinator;
use super::forwarding::ANSWER_TIMEOUT;

/// The minimum interval between views, which limits a watch to ten per second.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// The interval after which an unchanged view is repeated, to show that the stream is alive.
const LONGEST_SILENCE: Duration = Duration::from_secs(2);
/// The pause between two attempts to reach the leader.
const REMOTE_PAUSE: Duration = Duration::from_secs(1);

/// The state of a stream that follows one job.
struct WatchState {
    api: Coordinator,
    job: JobId,
    applied: watch::Receiver<u64>,
    remote: Option<Streaming<v1::Job>>,
    remote_tried: Option<Duration>,
    shown: Option<v1::Job>,
    shown_at: Duration,
    over: bool,
}

/// Starts a watch. `first` is the current view.
pub(super) fn watch(api: Coordinator, first: v1::Job) -> JobStream {
    let watch = WatchState {
        applied: api.core().replica.applied(),
        job: JobId(first.id),
        remote: None,
        remote_tried: None,
        shown: None,
        shown_at: Duration::ZERO,
        over: false,
        api,
    };
    futures::stream::unfold((watch, Some(first)), |(mut watch, first)| async move {
        if watch.over {
            return None;
        }
        let next = match first {
            Some(first) => Ok(first),
            None => watch.next().await,
        };
        watch.note(&next);
        Some((next, (watch, None)))
    })
    .boxed()
}

impl WatchState {
    fn now(&self) -> Duration {
        self.api.core().env.clock.monotonic()
    }

    fn note(&mut self, next: &Result<v1::Job, Fault>) {
        self.over = match next {
            Ok(job) => {
                self.shown_at = self.now();
                self.shown = Some(job.clone());
                job.has_ended()
            }
            Err(_) => true,
        };
    }

    /// Returns the next view worth showing.
    async fn next(&mut self) -> Result<v1::Job, Fault> {
        self.pause().await;
        loop {
            self.reach_leader().await;
            let job = match self.remote.as_mut() {
                Some(stream) => {
                    let next = tokio::time::timeout(2 * LONGEST_SILENCE, stream.message()).await;
                    match next {
                        Ok(Ok(Some(job))) => job,
                        // The leader's stream ended, failed or was silent. Continue from this
                        // node's state.
                        _ => {
                            self.remote = None;
                            continue;
                        }
                    }
                }
                None => self.own_view().await?,
            };
            if self.is_worth_showing(&job) {
                return Ok(job);
            }
        }
    }

    /// Waits until the next view may be shown. The final view is not delayed, because a client is
    /// waiting for the job.
    async fn pause(&self) {
        let core = self.api.core();
        // Use a separate receiver, so that the changes seen here still count as new for the view.
        let mut applied = core.replica.applied();
        let mut ends = std::pin::pin!(tokio::time::sleep(SHORTEST_PAUSE));
        let is_over = || {
            let job = |ledger: &Ledger| ledger.job(self.job).map(|job| job.state().is_terminal());
            core.replica.read(job).unwrap_or(true)
        };
        while !is_over() {
            tokio::select! {
                biased;
                () = &mut ends => return,
                changed = applied.changed() => if changed.is_err() {
                    return ends.await;
                },
            }
        }
    }

    /// Opens the leader's stream if another node leads.
    async fn reach_leader(&mut self) {
        let now = self.now();
        let tried = self.remote_tried.is_some_and(|at| now < at + REMOTE_PAUSE);
        if self.remote.is_some() || tried || !self.api.passes_on() {
            return;
        }
        self.remote_tried = Some(now);
        let question = v1::GetJobRequest { job: self.job.0 };
        let stream = self
            .api
            .forward_to_leader(ANSWER_TIMEOUT, question, |mut client, request| async move {
                client.watch_job(request).await
            })
            .await;
        self.remote = stream.and_then(Result::ok);
    }

    /// Returns this node's view after the next change, or after a timeout.
    async fn own_view(&mut self) -> Result<v1::Job, Fault> {
        let silent = self.now().saturating_sub(self.shown_at);
        let max_wait = LONGEST_SILENCE.saturating_sub(silent).max(SHORTEST_PAUSE);
        let changed = tokio::time::timeout(max_wait, self.applied.changed()).await;
        if matches!(changed, Ok(Err(_))) {
            return Err(Fault::unavailable("this coordinator is shutting down"));
        }
        self.api.own_view(self.job).ok_or_else(|| {
            Fault::not_found(format!("job {} is no longer in the job history", self.job))
        })
    }

    fn is_worth_showing(&self, job: &v1::Job) -> bool {
        let Some(shown) = &self.shown else {
            return true;
        };
        if job.applied_index < shown.applied_index {
            return false;
        }
        let silent = self.now().saturating_sub(self.shown_at) >= LONGEST_SILENCE;
        silent || timeless(job) != timeless(shown)
    }
}

/// Returns a view without the fields that change by themselves.
fn timeless(job: &v1::Job) -> v1::Job {
    let mut job = v1::Job {
        applied_index: 0,
        hold_age_seconds: 0.0,
        ..job.clone()
    };
    for database in &mut job.followed {
        database.lag_seconds = 0.0;
    }
    job
}
