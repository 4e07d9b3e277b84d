//! `holdfast changes`.

use holdfast_client::changes::{list_changes, show_row};
use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;

use crate::args::ChangesArgs;

use crate::context::Context;
use crate::exit::Exit;
use crate::one_shot::LOCAL_SOURCE;
use crate::views::{deletions_text, describe_reach, transactions_text, versions_text};

pub(super) async fn run(context: &Context, arguments: ChangesArgs) -> Result<Exit, Fault> {
    if let Some(server) = &arguments.server {
        let (one_shot, stores, _) = arguments.scope.start_here(context, server).await?;
        let shown = show(context, one_shot.cluster().api(), &arguments, stores).await;
        one_shot.abandon(context).await;
        return shown;
    }
    let reading = async |api: &dyn ControlApi, stores| show(context, api, &arguments, stores).await;
    arguments
        .scope
        .source
        .read(context, arguments.local, reading)
        .await
}

async fn show(
    context: &Context,
    api: &dyn ControlApi,
    arguments: &ChangesArgs,
    stores: Vec<String>,
) -> Result<Exit, Fault> {
    let output = context.output;
    let scope = arguments.scope.wire(context, api, stores).await?;
    let source = if arguments.server.is_some() {
        LOCAL_SOURCE
    } else {
        ""
    };
    if !arguments.key.is_empty() {
        let request = v1::ShowRowRequest {
            scope: Some(scope.clone()),
            key: arguments.key.clone(),
            source: source.to_owned(),
            limit: arguments.limit,
        };
        let row = show_row(api, request).await?;
        output.result(&row, || versions_text(&row));
        for note in &row.notes {
            output.note(format!("note: {note}"));
        }
        return Ok(Exit::Ok);
    }
    let request = v1::ListChangesRequest {
        scope: Some(scope.clone()),
        kinds: arguments.filter.kind.clone(),
        min_rows: arguments.filter.min_rows,
        columns: arguments.filter.column.clone(),
        condition: arguments.filter.condition.clone().unwrap_or_default(),
        source: source.to_owned(),
        largest: arguments.largest,
        limit: arguments.limit,
        buckets: 0,
        customer: arguments.customer.wire(&context.env).await?,
    };
    let list = list_changes(api, request).await?;
    let filter = &arguments.filter;
    let is_plain = filter.kind.is_empty()
        && filter.column.is_empty()
        && filter.condition.is_none()
        && filter.min_rows == 0
        && !arguments.largest
        && scope.transaction.is_empty();
    let newest = if is_plain {
        list.deletions.first()
    } else {
        None
    };
    output.result(&list, || match newest {
        Some(_) => deletions_text(&list.deletions),
        None => transactions_text(&list),
    });
    for note in &list.notes {
        output.note(format!("note: {note}"));
    }
    if let Some(reach) = describe_reach(&list)
        && scope.until.is_empty()
        && scope.transaction.is_empty()
    {
        output.note(format!("note: {reach}"));
    }
    if let Some(v1::Deletion { since, until, .. }) = newest {
        // A job may delete the rows' files some seconds later.
        let end = if scope.until.is_empty() {
            String::new()
        } else {
            format!(" --until {until}")
        };
        output.note(format!(
            "note: `holdfast undo` brings back all of this, or only the newest with --since {since}{end}"
        ));
        output.note("note: --kind all lists the customer's transactions");
        return Ok(Exit::Ok);
    }
    if list.of_customer && !list.transactions.is_empty() {
        output.note("note: the counts are of whole transactions, with any rows of other customers");
    }
    if list.has_more {
        output.note("there are more: raise --limit, or narrow the period, the tables or the kinds");
    }
    let is_missing = !arguments.scope.transaction.is_empty() && list.transactions.is_empty();
    Ok(if is_missing { Exit::NotFound } else { Exit::Ok })
}
