//! `holdfast standby`.

mod address;
mod cutover;

use holdfast_client::standbys::list_standbys;
use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::ServerAddress;
use holdfast_types::{Fault, JobState, Options, printable};

use self::address::split_address;
use crate::args::StandbyCommand;
use crate::collection_uri::place_of;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, announce, detached, follow, report};
use crate::local_cluster::LocalCluster;
use crate::one_shot::{OneShot, open_server};
use crate::output::Table;
use crate::requests::restore::standing_cluster::collect_commits;
use crate::requests::restore::{RestoreInvocation, read_invocation};

/// What a command does with the restore that its arguments describe.
enum StandbyAction {
    Create { delay: String, reader: String },
    Promote,
}

impl StandbyAction {
    async fn submit(
        &self,
        api: &dyn ControlApi,
        restore: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let Self::Create { delay, reader } = self else {
            return api.promote_standby(restore).await;
        };
        let request = v1::CreateStandbyRequest {
            request_key: String::new(),
            restore: Some(restore),
            delay: delay.clone(),
            reader: reader.clone(),
        };
        api.create_standby(request).await
    }
}

pub(crate) async fn run(context: &Context, command: StandbyCommand) -> Result<Exit, Fault> {
    let (action, arguments) = match command {
        StandbyCommand::List => return list(context).await,
        StandbyCommand::Cutover { cutover, standby } => {
            return Box::pin(cutover::run(context, *cutover, standby)).await;
        }
        StandbyCommand::Promote {
            as_of,
            subdir,
            accept,
            standby,
        } => {
            let mut arguments = standby.into_restore(as_of);
            arguments.subdir = subdir;
            arguments.options.parsed.set("accept", &accept)?;
            (StandbyAction::Promote, arguments)
        }
        StandbyCommand::Add {
            delay,
            reader,
            standby,
        } => {
            let action = StandbyAction::Create {
                delay: delay.unwrap_or_default(),
                reader: reader.unwrap_or_default(),
            };
            (action, standby.into_restore(None))
        }
    };
    let (request, server) = Box::pin(read_invocation(context, arguments)).await?;
    match server {
        Some(server) => Box::pin(run_here(context, &action, request, server)).await,
        None => run_by_cluster(context, &action, request).await,
    }
}

async fn run_by_cluster(
    context: &Context,
    action: &StandbyAction,
    request: RestoreInvocation,
) -> Result<Exit, Fault> {
    let api = context.client()?;
    let detach = request.arguments.detach;
    let submitted = action.submit(&api, request.wire()?).await?;
    let id = submitted.job;
    announce(context, submitted, detach);
    if detach {
        return Ok(Exit::Ok);
    }
    Ok(
        match follow(context, &api, id, WaitCondition::StandbyOpen).await? {
            None => detached(context, id),
            Some(job) if job.has_ended() => report(context, job),
            Some(job) => {
                context
                    .output
                    .result(&job, || write_table(std::slice::from_ref(&job)));
                if job.problems.is_empty() {
                    Exit::Ok
                } else {
                    Exit::Problems
                }
            }
        },
    )
}

/// Runs the jobs in this process.
async fn run_here(
    context: &Context,
    action: &StandbyAction,
    mut request: RestoreInvocation,
    server: ServerAddress,
) -> Result<Exit, Fault> {
    let arguments = &mut request.arguments;
    let server = split_address(arguments, server);
    let (mut one_shot, is_resumable) = match action {
        // A promotion keeps no local state, because the standby itself records the progress. A
        // promotion to another time must also not resume the earlier job.
        StandbyAction::Promote => (
            OneShot::start_anew(context, &arguments.one_shot).await?,
            false,
        ),
        StandbyAction::Create { delay, reader } => {
            let database = arguments.target.database.concat();
            let name = arguments.new_db_name.as_ref().unwrap_or(&database);
            let what = [
                "standby",
                &server.job_key,
                &place_of(&request.from.0),
                &database,
                name,
                delay,
                reader,
            ];
            (
                OneShot::start(context, &arguments.one_shot, &what, async {})
                    .await?
                    .0,
                true,
            )
        }
    };
    let done = Box::pin(perform(context, &mut one_shot, action, request, server)).await;
    if is_resumable {
        one_shot.end(context).await;
    } else {
        one_shot.abandon(context).await;
    }
    done
}

async fn perform(
    context: &Context,
    one_shot: &mut OneShot,
    action: &StandbyAction,
    request: RestoreInvocation,
    mut server: ServerAddress,
) -> Result<Exit, Fault> {
    let member = request.member(one_shot.cluster().api()).await?.parse()?;
    let server = open_server(context, &mut server).await?;
    let submit = async |cluster: &LocalCluster, source: String| {
        let mut request = request.onto(source)?;
        if matches!(action, StandbyAction::Promote) {
            collect_commits(context, &mut request).await?;
        }
        let submitted = action.submit(cluster.api(), request).await?;
        let job = submitted.job;
        announce(context, submitted, false);
        Ok(job)
    };
    let mut ended = Box::pin(one_shot.perform(context, member, server, None, submit)).await?;
    while let Some(job) = ended {
        let next = one_shot.cluster().find_unfinished(context).await?;
        match next {
            Some(next) if job.is_in(JobState::Succeeded) => {
                ended = one_shot.follow_to_end(context, next.id).await?
            }
            _ => return Ok(report(context, job)),
        }
    }
    context.output.note(match action {
        StandbyAction::Create { .. } => {
            "a standby that was built stays, and the same command continues it"
        }
        StandbyAction::Promote => {
            "a promotion is not rolled back: the same command completes what is left of it"
        }
    });
    Ok(Exit::Interrupted)
}

async fn list(context: &Context) -> Result<Exit, Fault> {
    let request = v1::ListJobsRequest {
        limit: u32::MAX,
        ..v1::ListJobsRequest::default()
    };
    let jobs = context.client()?.list_jobs(request).await?.jobs;
    let kept: Vec<_> = list_standbys(&jobs)
        .into_iter()
        .map(|(job, _)| job)
        .collect();
    context.output.result(&kept, || write_table(&jobs));
    Ok(Exit::Ok)
}

fn write_table(jobs: &[v1::Job]) -> String {
    let mut table = Table::new(&["standby", "source", "delay", "lag", "job", "status"]);
    let show = |seconds: f64| {
        if seconds < 0.0 {
            "-".to_owned()
        } else {
            format!("{seconds:.0} s")
        }
    };
    for (job, standby) in list_standbys(jobs) {
        let status = Some(&job.running_status).filter(|status| !status.is_empty());
        table.row([
            printable(&standby.database),
            job.source.clone(),
            show(standby.delay_seconds),
            show(standby.lag_seconds),
            job.id.to_string(),
            printable(status.unwrap_or(&job.state)),
        ]);
    }
    if table.is_empty() {
        "no standbys".to_owned()
    } else {
        table.to_string()
    }
}
