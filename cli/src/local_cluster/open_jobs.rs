//! Lists and controls the jobs of a local cluster that have not ended.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, JobKind, JobState};

/// Lists the jobs that have not ended. A follow job never ends, and runs beside the command's own job.
pub(super) async fn list_open_jobs(api: &dyn ControlApi) -> Result<Vec<v1::Job>, Fault> {
    let request = v1::ListJobsRequest {
        all: true,
        ..v1::ListJobsRequest::default()
    };
    let mut jobs = api.list_jobs(request).await?.jobs;
    let follow_kind = JobKind::Follow.to_string();
    jobs.retain(|job| job.kind != follow_kind && !job.state().is_some_and(JobState::is_terminal));
    Ok(jobs)
}

pub(super) async fn control(api: &dyn ControlApi, job: u64, verb: &str) -> Result<(), Fault> {
    let request = v1::ControlJobRequest {
        job,
        verb: verb.to_owned(),
        reason: String::new(),
    };
    api.control_job(request).await.map(drop)
}

/// Pauses the job before a worker can continue it.
pub(super) async fn pause(api: &dyn ControlApi) -> Result<(), Fault> {
    for job in list_open_jobs(api).await? {
        if matches!(job.state(), Some(JobState::Pending | JobState::Running)) {
            control(api, job.id, "pause").await?;
        }
    }
    Ok(())
}
