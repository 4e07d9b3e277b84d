//! `holdfast point`.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, JobKind, printable};
use std::collections::BTreeSet;

use crate::args::{CreatePointArgs, PointCommand, first_and_others};
use crate::collection_api::CollectionApi;
use crate::collection_uri::typed_collection;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::keys;
use crate::output::Table;
use crate::requests::known_backups::resolve_source_name;

pub(super) async fn run(context: &Context, command: PointCommand) -> Result<Exit, Fault> {
    let points = match command {
        PointCommand::Add(arguments) => create(context, *arguments).await?,
        PointCommand::List { collection, local } => {
            let collection = resolve_source_name(context, vec![collection]).await?;
            let api = CollectionApi::choose(context, &collection, local, AccessMode::Read).await?;
            let listing = async {
                let (collection, _) = first_and_others(api.uris(context, &collection)?);
                api.api()
                    .list_points(v1::ListPointsRequest { collection })
                    .await
            };
            let points = listing.await;
            api.end(context).await;
            points?
        }
    };
    context.output.result(&points, || describe(&points));
    for problem in &points.problems {
        context.output.warning(problem);
    }
    Ok(if points.problems.is_empty() {
        Exit::Ok
    } else {
        Exit::Problems
    })
}

async fn create(context: &Context, arguments: CreatePointArgs) -> Result<v1::NamedPoints, Fault> {
    let mut request = v1::CreatePointRequest {
        name: arguments.name.to_string(),
        ..v1::CreatePointRequest::default()
    };
    if arguments.collection.is_empty() {
        let creating = async {
            let client = context.client()?;
            request.source = match &arguments.source {
                Some(source) => source.to_string(),
                None => find_followed_source(&client).await?,
            };
            client.create_point(request).await
        };
        let hint = "without a cluster, name the collection after the point";
        return creating
            .await
            .map_err(|fault| context.add_cluster_hint(fault, hint));
    }
    request.encryption = keys::read_keys(context, &arguments.keys, None, false).await?;
    // Creating a point counts as a read, because the point's marks cannot conflict with what a
    // cluster writes.
    let collection = &resolve_source_name(context, arguments.collection).await?;
    let access = AccessMode::Read;
    let api = CollectionApi::choose(context, collection, arguments.local, access).await?;
    let creating = async {
        (request.collection, request.more_collections) =
            first_and_others(api.uris(context, collection)?);
        let given = request.encryption.take();
        request.encryption = keys::choose_keys(api.api(), given, &request.collection).await;
        api.api().create_point(request).await
    };
    let points = creating.await;
    api.end(context).await;
    points
}

/// Returns the only source that the cluster follows.
async fn find_followed_source(api: &dyn ControlApi) -> Result<String, Fault> {
    let jobs = api.list_jobs(v1::ListJobsRequest::default()).await?.jobs;
    let live = jobs
        .into_iter()
        .filter(|job| job.kind() == Some(JobKind::Follow) && !job.has_ended());
    let mut sources: Vec<_> = live
        .map(|job| job.source)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    match sources.len() {
        0 => Err(Fault::precondition("the cluster follows no source")
            .hint("only a follower makes points: back up with --recovery-point first")),
        1 => Ok(sources.remove(0)),
        _ => {
            let message = format!(
                "the cluster follows several sources: {}",
                sources.join(", ")
            );
            Err(Fault::invalid(message).hint("choose one with --source"))
        }
    }
}

fn describe(named: &v1::NamedPoints) -> String {
    if named.points.is_empty() {
        return "no named points".to_owned();
    }
    let mut table = Table::new(&["point", "time", "collection", "chain"]);
    for point in &named.points {
        let collection = printable(&typed_collection(&point.collection));
        table.row([
            point.name.clone(),
            point.time.clone(),
            collection,
            point.subdir.clone(),
        ]);
    }
    table.to_string()
}
