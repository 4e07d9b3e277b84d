//! `holdfast unprotect`. Each step finds what is left to do, so the command can be repeated.

use holdfast_client::ControlApi;
use holdfast_types::{ErrorCode, Fault};
use serde_json::json;

use crate::args::UnprotectArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::own_cluster::OwnCluster;
use crate::source_removal::{Holdings, remove_source};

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
    let name = &arguments.name;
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
    let mut left = holdings.describe_left();
    left.extend(own.as_ref().map(|own| {
        format!(
            "the cluster's files in {}, which no restore needs",
            own.directory()
        )
    }));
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
    let is_clean = Box::pin(remove_source(context, &api, name, arguments.server_is_lost)).await?;
    if !is_clean {
        left.push("the server's replication slots and publications whose names begin with holdfast_: drop them if it comes back".to_owned());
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

fn list(heading: &str, items: &[String]) -> String {
    let lines: String = items.iter().map(|item| format!("  {item}\n")).collect();
    format!("{heading}:\n{lines}")
}
