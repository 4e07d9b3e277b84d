//! `holdfast verify`.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::args::{StoreUris, VerifyArgs, first_and_others, read_collection, stores};
use crate::collection_api::CollectionApi;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::follow::announce;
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
    let submitted = api.api().submit_verify(request).await?;
    let job = submitted.job;
    if matches!(api, CollectionApi::Cluster(_)) {
        announce(context, submitted, detach);
    }
    if detach {
        Ok(Exit::Ok)
    } else {
        api.follow(context, job).await
    }
}

fn request(arguments: VerifyArgs, (from, more_from): StoreUris) -> v1::SubmitVerifyRequest {
    v1::SubmitVerifyRequest {
        request_key: arguments.request_key.unwrap_or_default(),
        from,
        more_from,
        subdir: arguments.subdir,
        layer_end: wire_text(arguments.layer_end),
        execution_locality: wire_text(arguments.execution_locality),
        encryption: None,
        check_files: arguments.check_files,
    }
}
