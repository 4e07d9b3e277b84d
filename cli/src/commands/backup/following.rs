//! `holdfast backup --follow` without a cluster.

use holdfast_client::v1;
use holdfast_types::{ErrorCode, Fault, JobKind, Millis};

use crate::args::BackupArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, follow};
use crate::local_cluster::LocalCluster;

/// The recovery point of `--follow`.
const RECOVERY_POINT: Millis = Millis(10_000);

/// Makes `--follow` and `--recovery-point` imply each other.
pub(super) fn resolve_options(arguments: &mut BackupArgs) {
    let options = &mut arguments.options;
    if arguments.follow && options.parsed.recovery_point.is_none() {
        options.parsed.recovery_point = Some(RECOVERY_POINT);
        options.wire = v1::JobOptions::of(options.parsed.values());
    }
    arguments.follow = options.parsed.recovery_point.is_some();
}

/// Returns the follow job that the command's state has, unless it has ended.
pub(super) async fn job(cluster: &LocalCluster) -> Result<Option<v1::Job>, Fault> {
    let request = v1::ListJobsRequest::default();
    let mut jobs = cluster.api().list_jobs(request).await?.jobs.into_iter();
    Ok(jobs.find(|job| job.kind() == Some(JobKind::Follow) && !job.has_ended()))
}

/// Keeps the process running for its follow job, until the user interrupts it.
pub(super) async fn watch(context: &Context, cluster: &LocalCluster) -> Result<Exit, Fault> {
    let Some(job) = job(cluster).await? else {
        let message = "the server keeps no log for this backup, so there is nothing to follow";
        return Err(Fault::precondition(message)
            .hint("see what the server lacks with `holdfast source check`"));
    };
    let promise = job.followed.first().map(|it| it.recovery_point_seconds);
    context.output.note(format!(
        "following the log: each commit is stored within {} s; Ctrl-C stops",
        promise.unwrap_or_default()
    ));
    if follow(context, cluster.api(), job.id, WaitCondition::Ended)
        .await?
        .is_some()
    {
        let message = "the chain has ended, because the server no longer keeps its log";
        return Err(Fault::new(ErrorCode::HistoryGone, message)
            .hint("run the command again without --append: it starts a new chain"));
    }
    context
        .output
        .note("stopped following: the server keeps its log until the same command is run again");
    Ok(Exit::Interrupted)
}
