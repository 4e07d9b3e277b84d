//! `holdfast unprotect --all`. A source that cannot be removed does not stop the others.

use futures::{StreamExt, stream};
use holdfast_client::ControlApi;
use holdfast_types::Fault;
use serde_json::json;

use super::{CLEANUP, describe_files, describe_lost_slots, describe_removal, list};
use crate::args::UnprotectArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::own_cluster::OwnCluster;
use crate::source_removal::{Holdings, remove_source, store_last_commits};

/// The number of sources that are removed at once. Each server that does not answer takes a minute.
const AT_ONCE: usize = 16;

pub(super) async fn run(
    context: &Context,
    api: &dyn ControlApi,
    own: Option<&OwnCluster>,
    arguments: &UnprotectArgs,
) -> Result<Exit, Fault> {
    let sources = api.list_sources().await?.sources;
    let names: Vec<String> = sources.into_iter().map(|source| source.name).collect();
    let mut removed = Vec::new();
    let mut left = Vec::new();
    for name in &names {
        let holdings = Holdings::read(api, name).await?;
        removed.extend(holdings.describe_removed());
        for item in holdings.describe_left(context, api).await {
            if !left.contains(&item) {
                left.push(item);
            }
        }
    }
    removed.extend(own.map(OwnCluster::describe_process));
    left.extend(own.map(describe_files));
    if arguments.dry_run {
        let document = json!({ "sources": names, "removed": removed, "left": left });
        context.output.result(&document, || {
            list("This would remove", &removed) + &list("It would leave", &left)
        });
        return Ok(Exit::Ok);
    }
    if !names.is_empty() {
        context.output.note(list("This removes", &removed));
        if !arguments.yes {
            let question = format!("Stop protecting {}?", names.join(", "));
            context.require_confirmation(&question).await?;
        }
    }

    let mut failed = Vec::new();
    let mut is_clean = true;
    for (name, outcome) in remove_sources(context, api, &names, arguments).await {
        match outcome {
            Ok(true) => {}
            Ok(false) => {
                is_clean = false;
                left.push(describe_lost_slots(name));
            }
            Err(fault) => {
                context.output.error(&fault);
                failed.push(name);
            }
        }
    }
    if !failed.is_empty() {
        let message = format!(
            "these sources were not removed, and any replication slots on their servers keep WAL: {}",
            failed.join(", ")
        );
        return Err(Fault::precondition(message).hint(format!(
            "mend the cause, and repeat this command. Or clean up by hand once Holdfast has stopped. {CLEANUP}"
        )));
    }
    if let Some(own) = own {
        own.retire(context).await?;
    }
    let document = json!({ "sources": names, "removed": removed, "left": left });
    context.output.result(&document, || {
        list("Nothing is protected any more. What is left", &left)
    });
    Ok(if is_clean { Exit::Ok } else { Exit::Problems })
}

/// Removes the sources, and returns for each whether its server has dropped the slots.
async fn remove_sources<'a>(
    context: &Context,
    api: &dyn ControlApi,
    names: &'a [String],
    arguments: &UnprotectArgs,
) -> Vec<(&'a str, Result<bool, Fault>)> {
    let store = async |name: &'a String| {
        let removal = describe_removal(name, arguments);
        (name, store_last_commits(context, api, removal).await)
    };
    let storing = stream::iter(names).map(store).buffered(AT_ONCE);
    let stored = Box::pin(storing.collect::<Vec<_>>()).await;
    // One source's schedule may test its restores on another source, which cannot go before that schedule.
    let mut outcomes = Vec::new();
    let mut stopped = Vec::new();
    for (name, stored) in stored {
        let stopping = async {
            stored?;
            let holdings = Holdings::read(api, name).await?;
            holdings.check_jobs()?;
            holdings.stop(api).await
        };
        match stopping.await {
            Ok(()) => stopped.push(name.as_str()),
            Err(fault) => outcomes.push((name.as_str(), Err(fault))),
        }
    }
    let is_lost = arguments.server_is_lost;
    let remove = async |name| (name, remove_source(context, api, name, is_lost).await);
    let removing = stream::iter(stopped).map(remove).buffered(AT_ONCE);
    outcomes.extend(Box::pin(removing.collect::<Vec<_>>()).await);
    outcomes
}
