//! `holdfast verify`.

use holdfast_client::{Verification, v1};
use holdfast_types::Fault;

use crate::args::{StoreUris, VerifyArgs, first_and_others, read_collection, stores};
use crate::collection_api::CollectionApi;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::follow::{announce, exit_of, report};
use crate::keys;
use crate::requests::fields::{print_resolved_time, wire_text};
use crate::requests::known_backups::resolve_source_name;

pub(super) async fn run(context: &Context, mut arguments: VerifyArgs) -> Result<Exit, Fault> {
    let collection = stores(
        std::mem::take(&mut arguments.from),
        read_collection(&arguments.words)?,
        "name the collection: FROM /backups/shop",
    )?;
    let collection = resolve_source_name(context, collection).await?;
    print_resolved_time(context, "the backup that ends at", arguments.layer_end);
    let encryption = keys::read_keys(context, &arguments.keys, None, false).await?;
    let is_of_cluster = arguments.detach
        || arguments.request_key.is_some()
        || arguments.execution_locality.is_some();
    let access = if is_of_cluster {
        AccessMode::OfCluster
    } else {
        AccessMode::Read
    };
    let local = arguments.local;
    let mut api = CollectionApi::choose(context, &collection, local, access).await?;
    let result = match api.uris(context, &collection) {
        Ok(uris) => {
            verify(
                context,
                &mut api,
                first_and_others(uris),
                arguments,
                encryption,
            )
            .await
        }
        Err(fault) => Err(fault),
    };
    api.end(context).await;
    result
}

async fn verify(
    context: &Context,
    api: &mut CollectionApi,
    from: StoreUris,
    arguments: VerifyArgs,
    encryption: Option<v1::EncryptionKeys>,
) -> Result<Exit, Fault> {
    let detach = arguments.detach;
    let request = v1::SubmitVerifyRequest {
        encryption: keys::choose_keys(api.api(), encryption, &from.0).await,
        ..request(arguments, from)
    };
    let mut verification = Verification::plan(api.api(), request).await?;
    let mut jobs = Vec::new();
    while let Some(submitted) = verification.submit_next(api.api()).await {
        let id = submitted.job;
        if matches!(api, CollectionApi::Cluster(_)) {
            announce(context, submitted, detach);
        }
        if detach {
            continue;
        }
        let Some(job) = api.wait_for(context, id).await? else {
            return Ok(Exit::Interrupted);
        };
        if exit_of(&job) == Exit::Ok || !verification.has_expired(api.api()).await {
            jobs.push(job);
        }
    }
    report_all(context, jobs, verification.finish())
}

/// Reports the job of each chain. With `--json`, the one document is that of a failed job, or else
/// that of the newest chain.
fn report_all(
    context: &Context,
    mut jobs: Vec<v1::Job>,
    others: Result<(), Fault>,
) -> Result<Exit, Fault> {
    jobs.sort_by_key(|job| exit_of(job) == Exit::Ok);
    let exit = jobs.first().map_or(Exit::Ok, exit_of);
    if context.output.is_json() {
        jobs.truncate(usize::from(exit != Exit::Ok || others.is_ok()));
    }
    // The failures come last, where they are noticed.
    for job in jobs.into_iter().rev() {
        report(context, job);
    }
    match others {
        Err(fault) if exit == Exit::Ok => return Err(fault),
        Err(fault) => context.output.error(&fault),
        Ok(()) => {}
    }
    Ok(exit)
}

fn request(arguments: VerifyArgs, (from, more_from): StoreUris) -> v1::SubmitVerifyRequest {
    v1::SubmitVerifyRequest {
        request_key: arguments.request_key.unwrap_or_default(),
        from,
        more_from,
        subdir: arguments.subdir.unwrap_or_default(),
        layer_end: wire_text(arguments.layer_end),
        execution_locality: wire_text(arguments.execution_locality),
        encryption: None,
        check_files: arguments.check_files,
    }
}
