//! `holdfast source prepare-upgrade`. Each step finds what is left to do, so the command can be repeated.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, JobKind, JobState};
use serde_json::json;
use std::time::Duration;

use crate::context::Context;
use crate::exit::Exit;
use crate::source_removal::{MOST_JOBS, ignore_race};

/// The name of the complete point that has the last commits.
const LAST_POINT: &str = "before-upgrade";

/// How long the jobs may take to end, and the servers to drop their slots.
const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Stores the last commits, pauses the source's schedules, and takes the slots off its servers.
pub(super) async fn prepare(
    context: &Context,
    api: &dyn ControlApi,
    name: String,
) -> Result<Exit, Fault> {
    let mut sources = api.list_sources().await?.sources.into_iter();
    if !sources.any(|source| source.name == name && source.kind == "postgres") {
        return Err(
            Fault::not_found(format!("there is no PostgreSQL source {name}"))
                .hint("list the sources with: holdfast source list"),
        );
    }
    let problems = store_last_commits(api, &name).await?;
    let resumes = pause_schedules(api, &name).await?;
    end_chains(context, api, &name).await?;

    let afterwards = if resumes {
        "Its schedules take a full backup as soon as PostgreSQL has a newer major version, or after 24 hours."
    } else {
        "It has no active schedule, so take a full backup afterwards."
    };
    let document = json!({ "source": name, "resumes": resumes });
    context.output.result(&document, || {
        format!("source {name} has no replication slots, and is not protected until the upgrade.\n{afterwards}")
    });
    for problem in &problems {
        context.output.warning(problem);
    }
    Ok(if problems.is_empty() {
        Exit::Ok
    } else {
        Exit::Problems
    })
}

async fn list_open_jobs(api: &dyn ControlApi, source: &str) -> Result<Vec<v1::Job>, Fault> {
    let request = v1::ListJobsRequest {
        limit: MOST_JOBS,
        ..v1::ListJobsRequest::default()
    };
    let mut jobs = api.list_jobs(request).await?.jobs;
    jobs.retain(|job| job.source == source && !job.has_ended());
    Ok(jobs)
}

/// Waits until a followed source's collections have every commit so far. Returns what they lack.
async fn store_last_commits(api: &dyn ControlApi, source: &str) -> Result<Vec<String>, Fault> {
    let mut followers = list_open_jobs(api, source).await?;
    followers.retain(|job| job.kind() == Some(JobKind::Follow));
    if let Some(paused) = followers.iter().find(|job| job.is_in(JobState::Paused)) {
        let id = paused.id;
        let message =
            format!("job {id} is paused, so the last commits of {source} cannot be stored");
        return Err(Fault::precondition(message).hint(format!("holdfast job resume {id}")));
    }
    let may_collect = |job: &v1::Job| job.is_in(JobState::Running) || job.is_in(JobState::Pending);
    if !followers.iter().any(may_collect) {
        return Ok(Vec::new());
    }
    let request = v1::CreatePointRequest {
        name: LAST_POINT.to_owned(),
        source: source.to_owned(),
        ..v1::CreatePointRequest::default()
    };
    let created = api.create_point(request).await;
    let points = created.map_err(|fault| fault.context("storing the last commits"))?;
    Ok(points.problems)
}

/// Pauses the source's schedules until the upgrade. Returns whether one will resume, which one that
/// somebody else has paused does not.
async fn pause_schedules(api: &dyn ControlApi, source: &str) -> Result<bool, Fault> {
    let mut schedules = api.list_schedules().await?.schedules;
    schedules.retain(|schedule| schedule.source == source);
    let mut resumes = false;
    for schedule in &schedules {
        let request = v1::ControlScheduleRequest {
            schedule: schedule.id,
            verb: "pause-for-upgrade".to_owned(),
        };
        resumes |= !api.control_schedule(request).await?.no_op;
    }
    Ok(resumes)
}

/// Cancels the backups that use a slot, drops the holds, and waits until the servers have done so too.
async fn end_chains(context: &Context, api: &dyn ControlApi, source: &str) -> Result<(), Fault> {
    let deadline = context.env.clock.monotonic() + TIMEOUT;
    loop {
        let mut holds = api.cluster_status().await?.holds;
        // A server that the source has left is not upgraded.
        holds.retain(|hold| hold.source == source && hold.left_on.is_empty());
        if holds.is_empty() {
            return Ok(());
        }
        if context.env.clock.monotonic() > deadline {
            let message = format!(
                "the schedules of {source} are paused, but its server has not dropped the replication slots"
            );
            return Err(Fault::unavailable(message)
                .hint("the cluster keeps trying: run this command again when the server answers"));
        }
        for hold in holds.iter().filter(|hold| !hold.is_releasing()) {
            let cancellation = v1::ControlJobRequest {
                job: hold.job,
                verb: "cancel".to_owned(),
                reason: "an upgrade of PostgreSQL follows".to_owned(),
            };
            ignore_race(api.control_job(cancellation).await)?;
            let removal = v1::DropHoldRequest {
                hold: hold.id,
                force: true,
            };
            ignore_race(api.drop_hold(removal).await)?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
