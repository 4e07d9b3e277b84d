//! The job that an earlier process with the same state has left unfinished.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, JobKind, JobState};

use super::LocalCluster;
use crate::context::Context;
use crate::follow::{WaitCondition, follow};

/// Lists the jobs that have not ended. A follow job never ends, and runs beside the command's own job.
async fn list_open_jobs(api: &dyn ControlApi) -> Result<Vec<v1::Job>, Fault> {
    let request = v1::ListJobsRequest {
        all: true,
        ..v1::ListJobsRequest::default()
    };
    let mut jobs = api.list_jobs(request).await?.jobs;
    let follow_kind = JobKind::Follow.to_string();
    jobs.retain(|job| job.kind != follow_kind && !job.state().is_some_and(JobState::is_terminal));
    Ok(jobs)
}

async fn control(api: &dyn ControlApi, job: u64, verb: &str) -> Result<(), Fault> {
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

impl LocalCluster {
    /// Returns the unfinished job. A job that was being undone is undone completely here, and is not
    /// returned.
    pub async fn find_unfinished(&self, context: &Context) -> Result<Option<v1::Job>, Fault> {
        use JobState::{PauseRequested, Paused, Pending, Running};
        let mut unfinished = None;
        for job in list_open_jobs(self.api()).await? {
            if matches!(
                job.state(),
                Some(Pending | Running | Paused | PauseRequested)
            ) {
                unfinished = Some(job);
            } else {
                follow(context, self.api(), job.id, WaitCondition::Ended).await?;
            }
        }
        Ok(unfinished)
    }

    /// Lets an unfinished job continue.
    pub async fn resume(&self, job: &v1::Job) -> Result<(), Fault> {
        if matches!(
            job.state(),
            Some(JobState::Paused | JobState::PauseRequested)
        ) {
            control(self.api(), job.id, "resume").await?;
        }
        Ok(())
    }
}
