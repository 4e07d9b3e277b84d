//! Watches a job across reconnections. The stream continues at another coordinator when one is lost
//! or silent. It never goes backwards, because updates from a coordinator with an older state are
//! skipped.

use futures::StreamExt;
use holdfast_proto::v1::{GetJobRequest, Job};
use holdfast_proto::{CallKind, status_to_fault};
use holdfast_types::{Fault, JobState};
use std::sync::Arc;
use tonic::Streaming;

use crate::JobStream;
use crate::retry::{Endpoints, Idempotency};

/// The state of a stream that follows one job across coordinators.
struct JobWatch {
    endpoints: Arc<Endpoints>,
    job: u64,
    stream: Option<Streaming<Job>>,
    /// The applied index of the last job state that was yielded.
    seen: u64,
    over: bool,
}

/// Whether the state of this name is final. A state of a newer release counts as not final.
#[must_use]
pub fn is_terminal(state: &str) -> bool {
    JobState::ALL
        .iter()
        .any(|known| known.is_terminal() && known.as_str() == state)
}

/// Starts a watch. The first response, including "no such job", arrives before this returns.
pub(crate) async fn watch(endpoints: Arc<Endpoints>, job: u64) -> Result<JobStream, Fault> {
    let stream = open(&endpoints, job).await?;
    let watch = JobWatch {
        endpoints,
        job,
        stream: Some(stream),
        seen: 0,
        over: false,
    };
    Ok(futures::stream::unfold(watch, |mut watch| async move {
        if watch.over {
            return None;
        }
        let next = watch.next().await;
        watch.over = match &next {
            Ok(job) => job.has_ended(),
            Err(_) => true,
        };
        Some((next, watch))
    })
    .boxed())
}

async fn open(endpoints: &Endpoints, job: u64) -> Result<Streaming<Job>, Fault> {
    endpoints
        .call(
            Idempotency::Repeatable,
            endpoints.options().call_timeout,
            GetJobRequest { job },
            |mut client, request| async move { client.watch_job(request).await },
        )
        .await
}

impl JobWatch {
    /// Returns the next state that is not older than the last one. Reconnection uses the client's
    /// retry period, and its error then ends the watch.
    async fn next(&mut self) -> Result<Job, Fault> {
        let silence = self.endpoints.options().watch_silence;
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                empty => empty.insert(open(&self.endpoints, self.job).await?),
            };
            match tokio::time::timeout(silence, stream.message()).await {
                Ok(Ok(Some(job))) if job.applied_index < self.seen => {}
                Ok(Ok(Some(job))) => {
                    self.seen = job.applied_index;
                    return Ok(job);
                }
                Ok(Err(status)) => {
                    let fault = status_to_fault(&status, CallKind::Repeatable);
                    if !fault.is_retryable() {
                        return Err(fault);
                    }
                    self.lost().await;
                }
                // The stream ended before the job did, or was silent.
                Ok(Ok(None)) | Err(_) => self.lost().await,
            }
        }
    }

    /// Abandons the stream. The short pause avoids a tight loop if a coordinator ends every stream
    /// immediately.
    async fn lost(&mut self) {
        const PAUSE: std::time::Duration = std::time::Duration::from_millis(100);
        self.stream = None;
        self.endpoints.prefer_next_endpoint();
        tokio::time::sleep(PAUSE).await;
    }
}
