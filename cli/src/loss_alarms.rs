//! Reports and confirms the alarms of a source that was emptied or replaced.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, LossAlarm};
use serde_json::json;

use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::exit::Exit;

/// Lists the unconfirmed losses, each with the chain that has the last state before it.
async fn list_alarms(
    api: &dyn ControlApi,
    collection: &str,
) -> Result<Vec<(String, LossAlarm)>, Fault> {
    let request = v1::ListBackupsRequest {
        collection: collection.to_owned(),
        ..v1::ListBackupsRequest::default()
    };
    let chains = api.list_backups(request).await?.chains.into_iter();
    Ok(chains
        .filter_map(|chain| Some((chain.subdir, LossAlarm::of_pin(&chain.pin)?)))
        .collect())
}

/// Prints a collection's unconfirmed losses after a backup, and returns whether there are any.
pub(crate) async fn report(context: &Context, api: &dyn ControlApi, collection: &str) -> bool {
    // The backup has succeeded, whether or not its collection can be listed.
    let alarms = list_alarms(api, collection).await.unwrap_or_default();
    for (_, alarm) in &alarms {
        context.output.note(format!(
            "problem: the source was emptied or replaced: {}\nhint: restore that state; or if the change was intended: holdfast backups confirm {}",
            alarm.text,
            typed_collection(collection)
        ));
    }
    !alarms.is_empty()
}

/// Ends every alarm of a collection. A chain that was pinned before stays pinned.
pub(crate) async fn confirm(
    context: &Context,
    api: &dyn ControlApi,
    collection: String,
) -> Result<Exit, Fault> {
    let mut confirmed = Vec::new();
    for (chain, alarm) in list_alarms(api, &collection).await? {
        let request = v1::PinBackupRequest {
            collection: collection.clone(),
            chain,
            confirm_loss: true,
            ..v1::PinBackupRequest::default()
        };
        api.pin_backup(request).await?;
        confirmed.push(alarm.text);
    }
    context
        .output
        .result(&json!({ "confirmed": confirmed }), || {
            if confirmed.is_empty() {
                return "there is nothing to confirm".to_owned();
            }
            let lines: String = confirmed
                .iter()
                .map(|text| format!("confirmed: {text}\n"))
                .collect();
            lines + "the backups from before that change will now expire like other backups"
        });
    Ok(Exit::Ok)
}
