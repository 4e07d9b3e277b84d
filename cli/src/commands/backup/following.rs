//! `holdfast backup --follow` without a cluster.

use futures::FutureExt;
use holdfast_client::v1;
use holdfast_proto::wire_to_fault;
use holdfast_types::{ErrorCode, Fault, JobKind, Millis};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use crate::args::BackupArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, follow};
use crate::local_cluster::LocalCluster;

/// The recovery point of `--follow`.
const RECOVERY_POINT: Millis = Millis(10_000);

/// The interval between polls of a follow job's incrementals.
const PROBLEM_INTERVAL: Duration = Duration::from_secs(2);

/// The interval between polls of a follow job that has stored nothing yet.
const START_INTERVAL: Duration = Duration::from_millis(100);

/// The way in which a backup, and the following of its log, has ended.
#[derive(Debug)]
pub(super) enum FollowEnd {
    /// The command is over.
    Exit(Exit),
    /// The followed chain has ended, or is no longer in its collection.
    ChainGone(Fault),
}

/// Makes `--follow` and `--recovery-point` imply each other.
pub(super) fn resolve_options(arguments: &mut BackupArgs) {
    let options = &mut arguments.options;
    if arguments.follow && options.parsed.recovery_point.is_none() {
        options.parsed.recovery_point = Some(RECOVERY_POINT);
    }
    arguments.follow = options.parsed.recovery_point.is_some();
}

/// Returns the follow job that the command's state has, unless it has ended.
pub(super) async fn job(cluster: &LocalCluster) -> Result<Option<v1::Job>, Fault> {
    let request = v1::ListJobsRequest::default();
    let jobs = cluster.api().list_jobs(request).await?.jobs.into_iter();
    let followers = jobs.filter(|job| job.kind() == Some(JobKind::Follow) && !job.has_ended());
    // The older chain is followed until its last incremental has ended.
    Ok(followers.max_by_key(|job| job.id))
}

/// Returns the follow job that the command's state has, if `collection` still lists its chain.
pub(super) async fn find_job_to_resume(
    context: &Context,
    cluster: &LocalCluster,
    collection: &str,
) -> Result<Option<v1::Job>, Fault> {
    let Some(job) = job(cluster).await? else {
        return Ok(None);
    };
    let request = v1::ListBackupsRequest {
        collection: collection.to_owned(),
        ..v1::ListBackupsRequest::default()
    };
    let is_gone = match cluster.api().list_backups(request).await {
        Ok(listed) => !listed.chains.iter().any(|chain| chain.subdir == job.path),
        // An unreachable store does not mean that the chain is lost. The follow job waits until the
        // store is back.
        Err(fault) => fault.code == ErrorCode::NotFound,
    };
    if !is_gone {
        return Ok(Some(job));
    }
    let reason = format!("the chain {} was removed from its collection", job.path);
    report_new_start(context, &reason);
    Ok(None)
}

/// Tells the user why a new chain starts.
pub(super) fn report_new_start(context: &Context, reason: &str) {
    let text = format!("{reason}; starting a new chain with a full backup");
    context.output.warning(&text);
}

/// Keeps the process running for its follow job, until the user interrupts it.
pub(super) async fn watch(
    context: &Context,
    cluster: &LocalCluster,
    job: Option<v1::Job>,
) -> Result<FollowEnd, Fault> {
    let Some(job) = job else {
        let message = "the server keeps no log for this backup, so there is nothing to follow";
        return Err(Fault::precondition(message)
            .hint("see what the server lacks with `holdfast source check`"));
    };
    let ended = tokio::select! {
        biased;
        ended = follow(context, cluster.api(), job.id, WaitCondition::Ended) => ended?,
        never = announce(context, cluster, &job).then(|()| report_problems(context, cluster)) => match never {},
    };
    if let Some(ended) = ended {
        let fault = ended.error.map(wire_to_fault);
        if let Some(fault) = fault.filter(|fault| fault.code == ErrorCode::ChainRule) {
            return Ok(FollowEnd::ChainGone(fault));
        }
        let cause = find_end_cause(cluster, job.id).await;
        let cause = cause
            .as_deref()
            .unwrap_or("the server no longer keeps its log");
        let fault = Fault::new(
            ErrorCode::HistoryGone,
            format!("the chain has ended: {cause}"),
        )
        .hint("run the command again without --append: it starts a new chain");
        return Ok(FollowEnd::ChainGone(fault));
    }
    context
        .output
        .note("stopped following: the server keeps its log until the same command is run again");
    Ok(FollowEnd::Exit(Exit::Interrupted))
}

/// Says that the log is followed, once each database has stored a segment or has met an error.
async fn announce(context: &Context, cluster: &LocalCluster, job: &v1::Job) {
    let has_begun = |database: &v1::FollowedDatabase| {
        !database.position.is_empty() || !database.error.is_empty()
    };
    while let Ok(now) = cluster.api().get_job(job.id).await
        && now.waits.is_empty()
        && !now.followed.iter().all(has_begun)
    {
        tokio::time::sleep(START_INTERVAL).await;
    }
    let promise = job
        .followed
        .first()
        .map(|database| database.recovery_point_seconds);
    context.output.note(format!(
        "following the log: each commit is stored within {} s; Ctrl-C stops",
        promise.unwrap_or_default()
    ));
}

/// Returns the error of the incremental that has found the end of a follow job's chain.
async fn find_end_cause(cluster: &LocalCluster, follower: u64) -> Option<String> {
    let request = v1::ListJobsRequest::default();
    let jobs = cluster
        .api()
        .list_jobs(request)
        .await
        .ok()?
        .jobs
        .into_iter();
    let later = jobs.filter(|job| job.id > follower && job.kind() == Some(JobKind::Backup));
    let fault = wire_to_fault(later.max_by_key(|job| job.id)?.error?);
    (fault.code == ErrorCode::HistoryGone).then_some(fault.message)
}

/// Prints the problems of the incrementals that the follow job starts, which nobody else sees.
async fn report_problems(context: &Context, cluster: &LocalCluster) -> Infallible {
    let mut known: Option<BTreeSet<u64>> = None;
    loop {
        if let Ok(listed) = cluster
            .api()
            .list_jobs(v1::ListJobsRequest::default())
            .await
        {
            let mut ended = listed.jobs;
            ended.retain(|job| job.kind() == Some(JobKind::Backup) && job.has_ended());
            let is_new = |job: &&v1::Job| known.as_ref().is_some_and(|ids| !ids.contains(&job.id));
            for job in ended
                .iter()
                .filter(is_new)
                .filter(|job| !job.problems.is_empty())
            {
                // A list has only the first problems of each job.
                let whole = cluster.api().get_job(job.id).await;
                for problem in &whole.as_ref().unwrap_or(job).problems {
                    context.output.warning(problem);
                }
            }
            known = Some(ended.iter().map(|job| job.id).collect());
        }
        tokio::time::sleep(PROBLEM_INTERVAL).await;
    }
}
