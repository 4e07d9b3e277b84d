//! `holdfast restore`.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::ServerAddress;
use holdfast_types::Fault;

use crate::args::{MemberAddress, RestoreArgs};
use crate::collection_uri::place_of;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{announce, follow_to_end, print_job_notes, report};
use crate::local_cluster::{LocalCluster, LocalOptions, StateDirectory};
use crate::mask_draft;
use crate::one_shot::{LOCAL_SOURCE, OneShot};
use crate::requests::members::{kind_of, member_net, read_members};
use crate::requests::restore::destination::TargetServer;
use crate::requests::restore::standing_cluster::collect_commits;
use crate::requests::restore::{NO_CLUSTER_HINT, RestoreInvocation, read_invocation};
use crate::views::DryRunView;

pub(super) async fn run(context: &Context, arguments: RestoreArgs) -> Result<Exit, Fault> {
    let (request, server) = Box::pin(read_invocation(context, arguments)).await?;
    match (request, server) {
        (request, Some(server)) => Box::pin(run_here(context, request, server)).await,
        (request, None) if request.arguments.local => Box::pin(run_local(context, request)).await,
        (request, None) => Box::pin(run_by_cluster(context, request)).await,
    }
}

async fn run_by_cluster(context: &Context, mut request: RestoreInvocation) -> Result<Exit, Fault> {
    let without_cluster = |fault| context.add_cluster_hint(fault, NO_CLUSTER_HINT);
    let api = context.client().map_err(without_cluster)?;
    let completing = request.complete_tables(context, &api);
    completing.await.map_err(without_cluster)?;
    let is_dry = request.arguments.dry_run;
    let detach = request.arguments.detach;
    let request = request.wire()?;
    if is_dry {
        return show_dry_run(context, &api, request)
            .await
            .map_err(without_cluster);
    }
    Box::pin(mask_draft::check_restore(context, &api, &request)).await?;
    let submitted = api.submit_restore(request).await.map_err(without_cluster)?;
    let job = submitted.job;
    announce(context, submitted, detach);
    if detach {
        return Ok(Exit::Ok);
    }
    follow_to_end(context, &api, job).await
}

/// Shows what the restore would do with each object. Exits with an error if anything blocks the
/// restore, so that scripts notice.
async fn show_dry_run(
    context: &Context,
    api: &dyn ControlApi,
    request: v1::SubmitRestoreRequest,
) -> Result<Exit, Fault> {
    Box::pin(mask_draft::check_restore(context, api, &request)).await?;
    let (view, fault) = DryRunView::new(api.check_restore(request).await?);
    context.output.result(&view, || view.text());
    match fault {
        Some(fault) => Err(fault),
        None if view.is_refused() => Ok(Exit::Precondition),
        None => Ok(Exit::Ok),
    }
}

/// Restores one server's backup to one server, in this process.
async fn run_here(
    context: &Context,
    request: RestoreInvocation,
    server: ServerAddress,
) -> Result<Exit, Fault> {
    let one_shot = &request.arguments.one_shot;
    if request.arguments.dry_run {
        // A dry run has no job, so its state need not outlive the process.
        let one_shot = OneShot::start_anew(context, one_shot).await?;
        let outcome = Box::pin(dry_run_here(context, &one_shot, request, server)).await;
        one_shot.abandon(context).await;
        return outcome;
    }
    let place = place_of(&request.from.0);
    let mut what = vec!["restore", server.job_key.as_str(), place.as_str()];
    // Restores of different objects run side by side. Earlier releases kept one state for them all.
    let objects = request.name_objects();
    if !objects.is_empty() && !StateDirectory::is_left(&context.env, &what).await {
        what.push(&objects);
    }
    let mut one_shot = OneShot::start_paused(context, one_shot, &what).await?;
    let done = Box::pin(restore(context, &mut one_shot, request, server)).await;
    one_shot.end(context).await;
    done
}

async fn restore(
    context: &Context,
    one_shot: &mut OneShot,
    request: RestoreInvocation,
    server: ServerAddress,
) -> Result<Exit, Fault> {
    let member = request.member(one_shot.cluster().api()).await?.parse()?;
    let TargetServer { server, database } = Box::pin(TargetServer::open(context, server)).await?;
    let typed = Box::pin(request.describe(one_shot.cluster().api(), context.env.clock.now())).await;
    let address = server.server.clone();
    let submit = async |cluster: &LocalCluster, source: String| {
        // An unfinished job that was rolled back just now may have occupied the database.
        let database = Box::pin(database.look_again(context, address)).await?;
        let request = request
            .resolve_choices(context, cluster.api(), &database)
            .await?;
        let mut request = request.onto(source)?;
        collect_commits(context, &mut request).await?;
        Box::pin(mask_draft::check_restore(context, cluster.api(), &request)).await?;
        let submitted = cluster.api().submit_restore(request).await?;
        let job = submitted.job;
        announce(context, submitted, false);
        Ok(job)
    };
    let performing = one_shot.perform(context, member, server, Some(&typed), submit);
    let job = Box::pin(performing).await?;
    Ok(job.map_or(Exit::Interrupted, |job| report(context, job)))
}

async fn dry_run_here(
    context: &Context,
    one_shot: &OneShot,
    request: RestoreInvocation,
    server: ServerAddress,
) -> Result<Exit, Fault> {
    let api = one_shot.cluster().api();
    let member = request.member(api).await?.parse()?;
    let TargetServer { server, database } = Box::pin(TargetServer::open(context, server)).await?;
    let source = LOCAL_SOURCE.to_owned();
    one_shot.register(&source, member, server.server).await?;
    let request = request.resolve_choices(context, api, &database).await?;
    show_dry_run(context, api, request.onto(source)?).await
}

/// Runs the restore in a single-node cluster that lives in this process for the duration of the
/// job.
async fn run_local(context: &Context, request: RestoreInvocation) -> Result<Exit, Fault> {
    let arguments = &request.arguments;
    let password = arguments.one_shot.password.as_ref();
    let members = read_members(context, &arguments.member, None, password)?;
    let kind = kind_of(None, &members)?.to_string();
    let options = LocalOptions {
        slots: arguments.one_shot.streams,
        pg_tools: arguments.one_shot.pg_tools.clone(),
        member_net: Some(member_net(context).await?),
        pauses_unfinished: false,
    };
    let directory = StateDirectory::temporary()?;
    let mut cluster = LocalCluster::start_in(&context.env, directory, options).await?;
    let result = async {
        let members = members.iter().map(MemberAddress::wire).collect();
        cluster.register(LOCAL_SOURCE, kind, members).await?;
        let request = request.onto(LOCAL_SOURCE.to_owned())?;
        let submitted = cluster.api().submit_restore(request).await?;
        print_job_notes(context, &submitted);
        cluster.follow(context, submitted.job).await
    }
    .await;
    cluster.stop().await.remove(&context.env).await;
    result
}
