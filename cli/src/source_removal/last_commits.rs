//! Has the cluster store the commits that only a replication slot has, before that slot is dropped.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, JobKind, JobState, Shortfall, check_shortfalls};
use std::time::Duration;

use super::POLL_INTERVAL;
use crate::context::Context;

/// How long a schedule may take to start its run.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns once the collections have the commits so far.
///
/// # Errors
/// The shortfall `last-commits`, unless the request accepts it.
pub(crate) async fn store_last_commits(
    context: &Context,
    api: &dyn ControlApi,
    removal: v1::SourceRemoval,
) -> Result<(), Fault> {
    let request = v1::CollectCommitsRequest {
        restore: None,
        removal: Some(removal.clone()),
    };
    for schedule in api.collect_commits(request).await?.schedules {
        let Some(cause) = run_schedule(context, api, schedule).await? else {
            continue;
        };
        let what = format!(
            "the last commits of {} are not stored: {cause}",
            removal.source
        );
        let shortfall = Shortfall::new(Shortfall::LAST_COMMITS, what, "mend that, and try again");
        check_shortfalls(&[shortfall], &removal.accept)?;
    }
    Ok(())
}

/// Runs a schedule of incrementals. Returns why its backup has not succeeded, if it has not.
async fn run_schedule(
    context: &Context,
    api: &dyn ControlApi,
    schedule: u64,
) -> Result<Option<String>, Fault> {
    let before = find_last_run(api, schedule).await?.map(|job| job.id);
    let verb = "run".to_owned();
    let running = api.control_schedule(v1::ControlScheduleRequest { schedule, verb });
    if let Err(fault) = running.await {
        return Ok(Some(fault.message));
    }
    context.output.note("taking a last incremental backup");
    let deadline = context.env.clock.monotonic() + START_TIMEOUT;
    loop {
        let last = find_last_run(api, schedule).await?;
        match last.filter(|job| Some(job.id) != before) {
            Some(job) if job.is_in(JobState::Succeeded) => return Ok(None),
            Some(job)
                if job.has_ended() || job.is_in(JobState::Paused) || !job.waits.is_empty() =>
            {
                let cause = job.error.map(|error| error.message);
                let cause = cause
                    .or(job.waiting.into_iter().next())
                    .unwrap_or(job.state);
                return Ok(Some(format!("the last backup, job {}: {cause}", job.id)));
            }
            None if context.env.clock.monotonic() > deadline => {
                return Ok(Some(format!("schedule {schedule} has started no backup")));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn find_last_run(api: &dyn ControlApi, schedule: u64) -> Result<Option<v1::Job>, Fault> {
    let request = v1::ListJobsRequest {
        all: true,
        schedules: vec![schedule],
        ..v1::ListJobsRequest::default()
    };
    let jobs = api.list_jobs(request).await?.jobs.into_iter();
    let backups = jobs.filter(|job| job.kind() == Some(JobKind::Backup));
    Ok(backups.max_by_key(|job| job.id))
}
