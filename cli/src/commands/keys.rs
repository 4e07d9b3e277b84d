//! `holdfast keys`.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::args::{CollectionArg, KeysCommand, first_and_others};
use crate::collection_api::CollectionApi;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::keys;
use crate::requests::known_backups::resolve_source_name;
use crate::views::KeysView;

pub(super) async fn run(context: &Context, command: KeysCommand) -> Result<Exit, Fault> {
    let (chain, access) = match &command {
        KeysCommand::Show { chain } => (chain.clone(), AccessMode::Read),
        KeysCommand::Add { chain, .. } | KeysCommand::Remove { chain, .. } => {
            (chain.clone(), AccessMode::Write)
        }
    };
    let collection = resolve_source_name(context, vec![chain.collection]).await?;
    let api = CollectionApi::choose(context, &collection, chain.local, access).await?;
    let result = run_on_chain(context, &api, &collection, chain.subdir, command).await;
    api.end(context).await;
    result
}

async fn run_on_chain(
    context: &Context,
    api: &CollectionApi,
    collection: &[CollectionArg],
    subdir: String,
    command: KeysCommand,
) -> Result<Exit, Fault> {
    let uris = api.uris(context, collection)?;
    let collection = first_and_others(uris).0;
    let change = v1::ChangeKeysRequest {
        collection: collection.clone(),
        subdir: subdir.clone(),
        ..v1::ChangeKeysRequest::default()
    };
    let change = match command {
        KeysCommand::Show { .. } => {
            let request = v1::ShowKeysRequest { collection, subdir };
            show(context, api.api().show_keys(request).await?);
            return Ok(Exit::Ok);
        }
        KeysCommand::Add { keys, further, .. } => v1::ChangeKeysRequest {
            old: keys::read_keys(context, &keys, None, false).await?,
            add: keys::further(context, &further).await?,
            ..change
        },
        KeysCommand::Remove { id, keys, .. } => v1::ChangeKeysRequest {
            old: keys::read_keys(context, &keys, None, false).await?,
            drop: id,
            ..change
        },
    };
    let changed = api.api().change_keys(change).await;
    let changed = changed.map_err(|fault| api.add_cluster_hint(context, fault))?;
    for left in changed.left {
        context.output.note(format!(
            "an older key file in the collection still contains a dropped key, and stays until the store allows its removal: {left}"
        ));
    }
    show(context, changed.keys.unwrap_or_default());
    Ok(Exit::Ok)
}

fn show(context: &Context, keys: v1::ChainKeys) {
    let view = KeysView::from(keys);
    context.output.result(&view, || view.text());
}
