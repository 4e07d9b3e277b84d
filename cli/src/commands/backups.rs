//! `holdfast backups`.

mod report;
mod retention;

use holdfast_client::v1;
use holdfast_types::Fault;

use self::retention::{expire, pin, remove};
use crate::args::{
    BackupsArgs, BackupsCommand, CollectionArg, CompactArgs, ListArgs, ReportArgs, StoreUris,
    first_and_others,
};
use crate::collection_api::CollectionApi;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::follow::{announce, follow_to_end};
use crate::requests::fields::wire_text;
use crate::requests::known_backups::{find_collection, resolve_source_name};
use crate::views::{ChainsView, ResidencyView, ShownChainView};
use crate::{keys, loss_alarms};

pub(super) async fn run(context: &Context, arguments: BackupsArgs) -> Result<Exit, Fault> {
    match (arguments.command, arguments.collection) {
        (Some(command), None) => answer(context, command).await,
        (None, Some(collection)) => {
            let arguments = ListArgs {
                collection: Some(collection),
                ids: false,
                local: false,
            };
            list(context, arguments).await
        }
        (Some(_), Some(_)) | (None, None) => Err(Fault::invalid(
            "give either a collection, or a command followed by its collection",
        )
        .hint("write the command before the collection: holdfast backups show /backups/shop")),
    }
}

/// Lists a collection's backups.
pub(super) async fn list(context: &Context, arguments: ListArgs) -> Result<Exit, Fault> {
    answer(context, BackupsCommand::List(arguments)).await
}

async fn answer(context: &Context, command: BackupsCommand) -> Result<Exit, Fault> {
    let mut collection = collection_of(&command);
    if let BackupsCommand::Report(arguments) = &command
        && let Some(stores) = report::find_stores(context, arguments).await?
    {
        collection = stores;
    }
    let mut collection = resolve_source_name(context, collection).await?;
    if collection.is_empty() {
        let remedy = "name the collection: holdfast backups show /backups/shop";
        let found = known_collection(context).await;
        collection = found.map_err(|fault| context.add_cluster_hint(fault, remedy))?;
    }
    let (local, access) = match &command {
        BackupsCommand::List(ListArgs { local, .. })
        | BackupsCommand::Report(ReportArgs { local, .. })
        | BackupsCommand::Show { local, .. }
        | BackupsCommand::Residency { local, .. } => (*local, AccessMode::Read),
        BackupsCommand::Expire(arguments) => {
            let access = if arguments.detach || arguments.request_key.is_some() {
                AccessMode::OfCluster
            } else if arguments.dry_run {
                AccessMode::Read
            } else {
                AccessMode::Write
            };
            (arguments.local, access)
        }
        BackupsCommand::Confirm { local, .. } => (*local, AccessMode::Write),
        BackupsCommand::Compact(_) => (false, AccessMode::OfCluster),
        BackupsCommand::Remove(arguments) => (arguments.chain.local, AccessMode::Write),
        BackupsCommand::Pin { chain, .. } | BackupsCommand::Unpin(chain) => {
            (chain.local, AccessMode::Write)
        }
    };
    let api = CollectionApi::choose(context, &collection, local, access).await?;
    let result = run_on_collection(context, &api, &collection, command).await;
    api.end(context).await;
    result
}

/// Returns the collection that the cluster's schedules write to.
async fn known_collection(context: &Context) -> Result<Vec<CollectionArg>, Fault> {
    let api = context.client()?;
    let all = v1::Target::default();
    let stores = find_collection(context, &api, &all, None, None).await?;
    Ok(stores.into_iter().map(CollectionArg::from).collect())
}

/// Returns all stores of the command's collection, or none if the command names no collection.
fn collection_of(command: &BackupsCommand) -> Vec<CollectionArg> {
    let with = |first: Option<&CollectionArg>, others: &[CollectionArg]| {
        let first = first.into_iter();
        first.chain(others).cloned().collect()
    };
    match command {
        BackupsCommand::List(arguments) => arguments.collection.iter().cloned().collect(),
        BackupsCommand::Compact(arguments) => arguments.collections.clone(),
        BackupsCommand::Expire(arguments) => with(Some(&arguments.collection), &arguments.also),
        BackupsCommand::Remove(arguments) => {
            with(Some(&arguments.chain.collection), &arguments.also)
        }
        BackupsCommand::Pin { chain, .. } | BackupsCommand::Unpin(chain) => {
            vec![chain.collection.clone()]
        }
        BackupsCommand::Confirm { collection, .. } => collection.iter().cloned().collect(),
        BackupsCommand::Residency { collections, .. } => collections.clone(),
        BackupsCommand::Report(arguments) => arguments.collection.iter().cloned().collect(),
        BackupsCommand::Show {
            collection, also, ..
        } => with(collection.as_ref(), also),
    }
}

async fn run_on_collection(
    context: &Context,
    api: &CollectionApi,
    collection: &[CollectionArg],
    command: BackupsCommand,
) -> Result<Exit, Fault> {
    let uris = api.uris(context, collection)?;
    match command {
        BackupsCommand::List(ListArgs { ids, .. }) => {
            let request = v1::ListBackupsRequest {
                collection: first_and_others(uris).0,
                backups: ids,
                revisions: ids,
                options: true,
            };
            let mut list = api.api().list_backups(request).await?;
            if matches!(api, CollectionApi::Here(_)) {
                // This process has no information on the schedules or the cluster that may retain a
                // chain.
                for chain in &mut list.chains {
                    chain.kept.clear();
                }
            }
            for full in &list.remains {
                context.output.warning(&format!(
                    "the chain {full} cannot be restored, because its full backup is missing; `holdfast backups expire` removes the rest"
                ));
            }
            let view = ChainsView(list);
            context
                .output
                .result(&view, || if ids { view.text_by_id() } else { view.text() });
            Ok(Exit::Ok)
        }
        BackupsCommand::Compact(arguments) => {
            compact(context, api, first_and_others(uris), *arguments).await
        }
        BackupsCommand::Expire(arguments) => {
            expire(context, api, first_and_others(uris), *arguments).await
        }
        BackupsCommand::Remove(arguments) => {
            remove(context, api, first_and_others(uris), *arguments).await
        }
        BackupsCommand::Pin { chain, reason } => {
            pin(context, api, first_and_others(uris), chain, Some(reason)).await
        }
        BackupsCommand::Confirm { .. } => {
            loss_alarms::confirm(context, api.api(), first_and_others(uris).0).await
        }
        BackupsCommand::Report(arguments) => {
            report::run(context, api.api(), first_and_others(uris).0, &arguments).await
        }
        BackupsCommand::Unpin(chain) => {
            pin(context, api, first_and_others(uris), chain, None).await
        }
        BackupsCommand::Residency { subdir, keys, .. } => {
            let request = v1::CheckResidencyRequest {
                collections: uris,
                subdir,
                encryption: keys::read_keys(context, &keys, None, false).await?,
            };
            let view = ResidencyView(api.api().check_residency(request).await?);
            context.output.result(&view, || view.text());
            Ok(if view.is_fine() {
                Exit::Ok
            } else {
                Exit::Precondition
            })
        }
        BackupsCommand::Show {
            subdir,
            check_files,
            keys,
            ..
        } => {
            let (collection, more_collections) = first_and_others(uris);
            let given = keys::read_keys(context, &keys, None, false).await?;
            let request = v1::ShowBackupRequest {
                encryption: keys::choose_keys(api.api(), given, &collection).await,
                collection,
                subdir,
                check_files,
                more_collections,
                log_windows: true,
                ..v1::ShowBackupRequest::default()
            };
            let view = ShownChainView::from(api.api().show_backup(request).await?);
            context.output.result(&view, || view.text());
            Ok(if view.has_problems() {
                Exit::Corrupted
            } else {
                Exit::Ok
            })
        }
    }
}

async fn compact(
    context: &Context,
    api: &CollectionApi,
    (into, more_into): StoreUris,
    arguments: CompactArgs,
) -> Result<Exit, Fault> {
    let request = v1::SubmitBackupRequest {
        request_key: arguments.request_key.unwrap_or_default(),
        into,
        more_into,
        layer: Some(v1::submit_backup_request::Layer::Compact(arguments.subdir)),
        execution_locality: wire_text(arguments.execution_locality),
        encryption: keys::read_keys(context, &arguments.keys, None, false).await?,
        ..v1::SubmitBackupRequest::default()
    };
    let submitted = api.api().submit_backup(request).await?;
    let job = submitted.job;
    announce(context, submitted, arguments.detach);
    if arguments.detach {
        Ok(Exit::Ok)
    } else {
        follow_to_end(context, api.api(), job).await
    }
}
