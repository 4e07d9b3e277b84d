//! The commands that remove chains, or keep them.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::args::{ExpireArgs, NamedChainArgs, RemoveArgs, StoreUris};
use crate::collection_api::CollectionApi;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, follow, follow_to_end, report};
use crate::keys;
use crate::requests::fields::print_resolved_time;
use crate::views::ExpiryView;

pub(super) async fn expire(
    context: &Context,
    api: &CollectionApi,
    (collection, more_collections): StoreUris,
    arguments: ExpireArgs,
) -> Result<Exit, Fault> {
    let older_than = arguments.older_than.unwrap_or_default();
    print_resolved_time(context, "chains that end before", older_than.parse().ok());
    let request = v1::ExpireBackupsRequest {
        request_key: arguments.request_key.unwrap_or_default(),
        collection,
        more_collections,
        older_than,
        keep_fulls: arguments.keep_fulls.unwrap_or_default(),
        keep_calendar: arguments.calendar.wire(),
        time_zone: arguments.calendar.time_zone.unwrap_or_default(),
        chain: String::new(),
        dry_run: arguments.dry_run,
        encryption: keys::read_keys(context, &arguments.keys, None, false).await?,
    };
    submit(context, api, request, arguments.detach).await
}

async fn submit(
    context: &Context,
    api: &CollectionApi,
    request: v1::ExpireBackupsRequest,
    detach: bool,
) -> Result<Exit, Fault> {
    let dry_run = request.dry_run;
    let answer = api.api().expire_backups(request).await;
    let answer = answer.map_err(|fault| api.add_cluster_hint(context, fault))?;
    let job = answer.job;
    let view = ExpiryView::new(answer, dry_run);
    if job == 0 || detach {
        context.output.result(&view, || view.text());
        return Ok(Exit::Ok);
    }
    context.output.note(view.text());
    if let CollectionApi::Cluster(client) = api {
        return follow_to_end(context, client, job).await;
    }
    match follow(context, api.api(), job, WaitCondition::Ended).await? {
        Some(job) => Ok(report(context, job)),
        None => {
            let note = "interrupted: the next expiry completes the removal";
            context.output.note(note);
            Ok(Exit::Interrupted)
        }
    }
}

pub(super) async fn remove(
    context: &Context,
    api: &CollectionApi,
    (collection, more_collections): StoreUris,
    arguments: RemoveArgs,
) -> Result<Exit, Fault> {
    let mut request = v1::ExpireBackupsRequest {
        collection,
        more_collections,
        chain: arguments.chain.subdir,
        dry_run: true,
        encryption: keys::read_keys(context, &arguments.keys, None, false).await?,
        ..v1::ExpireBackupsRequest::default()
    };
    if !arguments.yes {
        let plan = api.api().expire_backups(request.clone()).await;
        let plan = plan.map_err(|fault| api.add_cluster_hint(context, fault))?;
        let going = plan.chains.iter().find(|chain| chain.expires);
        let going = going.map(|chain| chain.subdir.clone());
        let view = ExpiryView::new(plan, true);
        context.output.result(&view, || view.text());
        let Some(chain) = going else {
            return Ok(Exit::Precondition);
        };
        if !context.confirm("Remove it for good?".to_owned()).await {
            context
                .output
                .note("nothing was removed: add --yes to remove it");
            return Ok(Exit::Ok);
        }
        request.chain = chain;
    }
    request.dry_run = false;
    submit(context, api, request, false).await
}

/// Pins a chain for a reason, or else unpins it.
pub(super) async fn pin(
    context: &Context,
    api: &CollectionApi,
    (collection, _): StoreUris,
    chain: NamedChainArgs,
    reason: Option<String>,
) -> Result<Exit, Fault> {
    let unpin = reason.is_none();
    let request = v1::PinBackupRequest {
        collection,
        chain: chain.subdir,
        reason: reason.unwrap_or_default(),
        unpin,
        confirm_loss: false,
    };
    let answer = api.api().pin_backup(request).await;
    let answer = answer.map_err(|fault| api.add_cluster_hint(context, fault))?;
    let state = match (unpin, answer.no_op) {
        (false, false) => "is pinned",
        (false, true) => "was pinned already",
        (true, false) => "is unpinned",
        (true, true) => "was not pinned",
    };
    context
        .output
        .result(&answer, || format!("chain {} {state}", answer.chain));
    Ok(Exit::Ok)
}
