//! The job that an earlier process with the same state has left unfinished.

use holdfast_client::v1;
use holdfast_types::{Fault, JobState};

use super::LocalCluster;
use super::open_jobs::{control, list_open_jobs};
use crate::context::Context;
use crate::follow::{WaitCondition, follow};

impl LocalCluster {
    /// Returns the unfinished job. A job that was being undone is undone completely here, and is not
    /// returned.
    pub(crate) async fn find_unfinished(
        &self,
        context: &Context,
    ) -> Result<Option<v1::Job>, Fault> {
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
