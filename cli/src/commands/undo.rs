//! `holdfast undo`.

use holdfast_client::changes::{
    check_refusal, describe_writes, is_empty_plan, pin_to_plan, plan_undo,
};
use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::MAINTENANCE;
use holdfast_types::Fault;
use std::io::{Write, stdout};

use crate::args::UndoArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{announce, follow_to_end};
use crate::one_shot::LOCAL_SOURCE;
use crate::views::{paths_text, undo_plan_text};

const NO_CLUSTER_HINT: &str = "to undo without a cluster, name the collection and the server: --to postgres://ROLE@HOST/DATABASE";

/// How far the command has got.
enum Progress {
    Ended(Exit),
    Submitted(u64),
}

pub(super) async fn run(context: &Context, mut arguments: UndoArgs) -> Result<Exit, Fault> {
    // --into-db shows that the user means another database. A database in the address does not,
    // because an address easily names the wrong database by mistake.
    arguments.other_database |= arguments.into_db.is_some();
    let Some(server) = &arguments.to else {
        let without_cluster = |fault| context.add_cluster_hint(fault, NO_CLUSTER_HINT);
        let api = context.client().map_err(without_cluster)?;
        let stores = context.cluster_uris(&arguments.scope.source.collection(context))?;
        return match plan_and_submit(context, &api, &arguments, stores)
            .await
            .map_err(without_cluster)?
        {
            Progress::Ended(exit) => Ok(exit),
            Progress::Submitted(_) if arguments.detach => Ok(Exit::Ok),
            Progress::Submitted(job) => follow_to_end(context, &api, job).await,
        };
    };
    // A killed undo leaves nothing to resume, so no state is kept.
    let (mut one_shot, stores, database) = arguments.scope.start_here(context, server).await?;
    arguments.into_source = Some(LOCAL_SOURCE.to_owned());
    arguments.into_db = arguments
        .into_db
        .or(database.filter(|name| name != MAINTENANCE));
    let ended = match plan_and_submit(context, one_shot.cluster().api(), &arguments, stores).await {
        Ok(Progress::Submitted(job)) => one_shot.follow(context, job).await,
        Ok(Progress::Ended(exit)) => Ok(exit),
        Err(fault) => Err(fault),
    };
    one_shot.abandon(context).await;
    ended
}

async fn plan_and_submit(
    context: &Context,
    api: &dyn ControlApi,
    arguments: &UndoArgs,
    stores: Vec<String>,
) -> Result<Progress, Fault> {
    let output = context.output;
    let scope = arguments.scope.wire(context, api, stores).await?;
    let mut request = v1::UndoRequest {
        request_key: arguments.request_key.clone().unwrap_or_default(),
        scope: Some(scope),
        exclude_tables: arguments.exclude_table.clone(),
        on_conflict: arguments.on_conflict.as_str().to_owned(),
        accept: arguments.accept.clone(),
        fire_triggers: arguments.fire_triggers,
        into_source: arguments.into_source.clone().unwrap_or_default(),
        into_db: arguments.into_db.clone().unwrap_or_default(),
        script: arguments.sql.is_some(),
        other_database: Some(arguments.other_database),
        kinds: arguments.filter.kind.clone(),
        min_rows: arguments.filter.min_rows,
        columns: arguments.filter.column.clone(),
        condition: arguments.filter.condition.clone().unwrap_or_default(),
        dropped_columns: arguments.dropped_column.clone(),
        customer: arguments.customer.wire(&context.env).await?,
        conflicts_after: arguments.all_conflicts.then_some(0),
    };
    let mut plan = plan_undo(api, request.clone()).await?;
    if arguments.paths {
        output.note(paths_text(&plan.paths) + "\n");
    }
    let will_run = arguments.yes && plan.refusal.is_none() && !is_empty_plan(&plan);
    // Standard output has one document: the script, the job, or else the plan.
    if arguments.sql.as_deref() == Some("-") || will_run && output.is_json() {
        output.note(undo_plan_text(&plan));
    } else {
        output.result(&plan, || undo_plan_text(&plan));
    }
    check_refusal(&plan)?;
    if let Some(path) = &arguments.sql {
        write_script(context, path, std::mem::take(&mut plan.script)).await?;
        return Ok(Progress::Ended(Exit::Ok));
    }
    if is_empty_plan(&plan) {
        return Ok(Progress::Ended(Exit::Ok));
    }
    let question = format!("{}?", describe_writes(&plan, |rows| rows.to_string()));
    if !will_run {
        let is_confirmed = context.confirm(question).await;
        if !is_confirmed {
            output.note("nothing was changed: add --yes to undo this, or --sql FILE for a script");
            return Ok(Progress::Ended(Exit::Ok));
        }
    }
    pin_to_plan(&mut request, &plan);
    let submitted = api.submit_undo(request).await?;
    let job = submitted.job;
    announce(context, submitted, arguments.detach);
    Ok(Progress::Submitted(job))
}

async fn write_script(context: &Context, path: &str, script: String) -> Result<(), Fault> {
    let disk = context.env.disk.clone();
    let file = path.to_owned();
    let writing = move || match file.as_str() {
        "-" => stdout().lock().write_all(script.as_bytes()),
        file => disk.write_atomically(file, script.as_bytes()),
    };
    let written = context.env.blocking(writing).await;
    written.map_err(|error| {
        Fault::precondition(format!("cannot write the script to {path}: {error}"))
    })?;
    context
        .output
        .note("nothing was changed: review the script, and run it with `psql -f`");
    Ok(())
}
