//! `holdfast unprotect`. Each step finds what is left to do, so the command can be repeated.

mod all;

use holdfast_client::{ControlApi, v1};
use holdfast_types::{ErrorCode, Fault, Shortfall};
use serde_json::json;

use crate::args::UnprotectArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::own_cluster::OwnCluster;
use crate::source_removal::{Holdings, remove_source, store_last_commits};

/// How to drop what Holdfast has on a server that it cannot reach.
const CLEANUP: &str = "Unless another cluster uses that server, run this in psql, in each of its databases:
    SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
      WHERE starts_with(slot_name, 'holdfast_') AND database = current_database() AND NOT active;
    SELECT format('DROP PUBLICATION %I', pubname) FROM pg_publication WHERE starts_with(pubname, 'holdfast_') \\gexec";

pub(super) async fn run(context: &Context, arguments: UnprotectArgs) -> Result<Exit, Fault> {
    let own = OwnCluster::find(context, arguments.data_dir.as_deref())?;
    let context = &match (&own, &arguments.data_dir) {
        (Some(own), _) => own.start(context).await?,
        (None, None) => context.clone(),
        (None, Some(directory)) => {
            return Err(Fault::not_found(format!(
                "{directory} holds no cluster of `holdfast protect`"
            )));
        }
    };
    let api = context.client()?;
    let Some(name) = &arguments.name else {
        return all::run(context, &api, own.as_ref(), &arguments).await;
    };
    let holdings = match Holdings::fetch(&api, name).await {
        // An earlier run has removed the source. This run has just started the cluster's process
        // again, and must stop the process if no source is left.
        Err(fault) if fault.code == ErrorCode::NotFound => {
            if let Some(own) = &own
                && !arguments.dry_run
                && api.list_sources().await?.sources.is_empty()
            {
                own.retire(context).await?;
            }
            return Err(fault);
        }
        other => other?,
    };
    holdings.check_jobs()?;
    let own = if holdings.is_last { own } else { None };
    let mut removed = holdings.describe_removed();
    removed.extend(own.as_ref().map(OwnCluster::describe_process));
    let mut left = holdings.describe_left(context, &api).await;
    left.extend(own.as_ref().map(describe_files));
    if arguments.dry_run {
        let document = json!({ "source": name, "removed": removed, "left": left });
        context.output.result(&document, || {
            list("This would remove", &removed) + &list("It would leave", &left)
        });
        return Ok(Exit::Ok);
    }
    context.output.note(list("This removes", &removed));
    let question = format!("Stop protecting {name}?");
    if !arguments.yes {
        context.require_confirmation(&question).await?;
    }
    store_last_commits(context, &api, describe_removal(name, &arguments)).await?;
    let is_clean = Box::pin(remove_source(context, &api, name, arguments.server_is_lost)).await?;
    if !is_clean {
        left.push(describe_lost_slots(name));
    }
    if let Some(own) = own {
        own.retire(context).await?;
    }
    let document = json!({ "source": name, "removed": removed, "left": left });
    context.output.result(&document, || {
        list(
            &format!("{name} is not protected any more. What is left"),
            &left,
        )
    });
    Ok(Exit::Ok)
}

fn describe_removal(source: &str, arguments: &UnprotectArgs) -> v1::SourceRemoval {
    let mut accept = arguments.accept.clone();
    if arguments.server_is_lost {
        accept.push(Shortfall::LAST_COMMITS.to_owned());
    }
    v1::SourceRemoval {
        source: source.to_owned(),
        collection: String::new(),
        accept,
    }
}

fn describe_files(own: &OwnCluster) -> String {
    format!(
        "the cluster's files in {}, which you can delete: no restore needs them",
        own.directory()
    )
}

fn describe_lost_slots(source: &str) -> String {
    format!(
        "the replication slots and publications on the server of {source}: drop them if it comes back. {CLEANUP}"
    )
}

fn list(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return format!("{heading}: nothing\n");
    }
    let lines: String = items.iter().map(|item| format!("  {item}\n")).collect();
    format!("{heading}:\n{lines}")
}
