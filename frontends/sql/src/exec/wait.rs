//! Waiting for jobs.

use futures::StreamExt;
use holdfast_client::v1::Job;
use holdfast_proto::wire_to_fault;
use holdfast_types::JobState;
use std::time::Duration;

use super::{Execution, canceled};
use crate::error::{SqlError, state};

/// The maximum wait of `WHEN COMPLETE`, as in CockroachDB.
const MAX_COMPLETION_WAIT: Duration = Duration::from_secs(24 * 3600);

/// Adds a note to the error that the job continues in the background.
fn note_job_continues(job: u64, error: SqlError) -> SqlError {
    error
        .detail(format!("job {job} continues in the background"))
        .hint(format!(
            "see it with SHOW JOB {job}, wait for it with SHOW JOB WHEN COMPLETE {job}, stop it with CANCEL JOB {job}"
        ))
}

impl Execution<'_> {
    /// Waits for a newly submitted job to succeed.
    ///
    /// # Errors
    /// If the job fails, is cancelled or is paused. Also if the wait ends while the job continues,
    /// which the error states.
    pub(super) async fn wait_for(&self, job: u64) -> Result<Job, SqlError> {
        let following = async {
            let mut stream = self.api().watch_job(job).await?;
            let mut last = None;
            while let Some(seen) = stream.next().await {
                let seen = seen?;
                let is_paused = seen.is_in(JobState::Paused);
                if is_paused || seen.has_ended() {
                    return Ok(Some(seen));
                }
                last = Some(seen);
            }
            Ok::<_, holdfast_types::Fault>(last)
        };
        let followed = tokio::select! {
            biased;
            followed = following => followed,
            () = self.cancelled.cancelled() => return Err(note_job_continues(job, canceled())),
        };
        let seen = match followed {
            Ok(Some(seen)) if seen.has_ended() || seen.is_in(JobState::Paused) => seen,
            Ok(_) => {
                let error = SqlError::new(
                    state::SYSTEM_ERROR,
                    format!("the watch of job {job} ended before the job did"),
                );
                return Err(note_job_continues(job, error));
            }
            Err(fault) => {
                let error = SqlError::from(fault.context(format_args!("waiting for job {job}")));
                return Err(note_job_continues(job, error));
            }
        };
        for note in &seen.notes {
            self.notice(note.as_str(), None).await;
        }
        if let Some(ended) = &self.executor.ended_jobs
            && seen.has_ended()
        {
            // If the receiver is gone, the event is not needed.
            let _ = ended.try_send(seen.clone());
        }
        outcome(seen)
    }

    /// Waits for a job to end, and returns it.
    pub(super) async fn wait_until_over(&self, job: u64) -> Result<Job, SqlError> {
        let following = async {
            let mut stream = self.api().watch_job(job).await?;
            while let Some(seen) = stream.next().await {
                let seen = seen?;
                if seen.has_ended() {
                    return Ok(seen);
                }
            }
            Err(SqlError::new(
                state::SYSTEM_ERROR,
                format!("the watch of job {job} ended before the job did"),
            ))
        };
        match tokio::time::timeout(MAX_COMPLETION_WAIT, following).await {
            Ok(job) => job,
            Err(_) => Err(SqlError::new(
                state::NOT_IN_PREREQUISITE_STATE,
                "the jobs did not end in time and are still running: run the statement again to wait longer",
            )),
        }
    }
}

/// Converts a job's final state into a result.
fn outcome(job: Job) -> Result<Job, SqlError> {
    let id = job.id;
    match job.state() {
        Some(JobState::Succeeded) => Ok(job),
        Some(JobState::Paused) => {
            let why = match job.pause_reason.as_str() {
                "" => String::new(),
                reason => format!(" with reason: {reason}"),
            };
            Err(SqlError::new(
                state::NOT_IN_PREREQUISITE_STATE,
                format!("job {id} was paused before it completed{why}"),
            )
            .hint(format!(
                "resume it with RESUME JOB {id}, and wait for it with SHOW JOB WHEN COMPLETE {id}"
            )))
        }
        Some(JobState::Canceled) => Err(SqlError::new(
            state::QUERY_CANCELED,
            format!("job {id} was canceled"),
        )),
        _ => Err(match job.error {
            Some(fault) => SqlError::from(wire_to_fault(fault).context(format_args!("job {id}"))),
            None => SqlError::new(
                state::INTERNAL_ERROR,
                format!("job {id} ended with status {}", job.state),
            ),
        }),
    }
}
