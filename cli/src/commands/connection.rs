//! `holdfast connection`.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;
use serde::Serialize;

use crate::args::{CollectionArg, ConnectionArgs, ConnectionCommand, first_and_others};
use crate::context::Context;
use crate::exit::Exit;
use crate::requests::repeated_add::accept_if_same;
use crate::text_file::read_uri;
use crate::views::{CheckedStoresView, ConnectionsView};

#[derive(Serialize)]
struct DroppedView {
    dropped: String,
}

pub(super) async fn run(context: &Context, command: ConnectionCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    match command {
        ConnectionCommand::Add(arguments) => put(context, &api, arguments, false).await?,
        ConnectionCommand::Update(arguments) => put(context, &api, arguments, true).await?,
        ConnectionCommand::Remove { name } => {
            api.drop_connection(&name).await?;
            let view = DroppedView { dropped: name };
            context
                .output
                .result(&view, || format!("connection {} is dropped", view.dropped));
        }
        ConnectionCommand::List => show(context, &api, "").await?,
        ConnectionCommand::Show { name } => {
            show(context, &api, &name.unwrap_or_default()).await?;
        }
        ConnectionCommand::Check {
            connection,
            transfer_mib,
        } => return check(context, &api, connection, transfer_mib).await,
    }
    Ok(Exit::Ok)
}

/// Shows one connection, or all if the name is empty.
async fn show(context: &Context, api: &dyn ControlApi, name: &str) -> Result<(), Fault> {
    let found = api.list_connections(name).await?;
    let view = ConnectionsView::from(found.connections);
    context.output.result(&view, || view.text());
    Ok(())
}

async fn put(
    context: &Context,
    api: &dyn ControlApi,
    arguments: ConnectionArgs,
    alter: bool,
) -> Result<(), Fault> {
    let uri = match (arguments.store.or(arguments.uri), arguments.uri_file) {
        (Some(store), _) => only_uri(context, store)?,
        (None, Some(file)) => read_uri(&context.env, &file).await?,
        (None, None) => String::new(),
    };
    let request = v1::PutConnectionRequest {
        name: arguments.name,
        uri,
        alter,
    };
    let connections = match api.put_connection(request.clone()).await {
        Ok(connection) => vec![connection],
        Err(refusal) => {
            let compared = v1::CompareRequest {
                connection: Some(request.clone()),
                ..v1::CompareRequest::default()
            };
            accept_if_same(context, api, refusal, compared).await?;
            api.list_connections(&request.name).await?.connections
        }
    };
    let view = ConnectionsView::from(connections);
    context.output.result(&view, || view.text());
    Ok(())
}

/// Shows the workers' findings. Exits with an error if any worker cannot use the store, so that
/// scripts notice.
async fn check(
    context: &Context,
    api: &dyn ControlApi,
    connection: String,
    transfer_mib: u64,
) -> Result<Exit, Fault> {
    let uri = if connection.contains("://") {
        connection
    } else if connection.starts_with(['/', '.', '~']) {
        only_uri(context, connection.into())?
    } else {
        format!("external://{connection}")
    };
    let request = v1::CheckConnectionRequest {
        uri,
        transfer: transfer_mib << 20,
    };
    let view = CheckedStoresView::from(api.check_connection(request).await?);
    context.output.result(&view, || view.text());
    Ok(if view.is_fine() {
        Exit::Ok
    } else {
        Exit::Precondition
    })
}

/// Returns the URI of one store, in the form to send to the cluster.
fn only_uri(context: &Context, store: CollectionArg) -> Result<String, Fault> {
    Ok(first_and_others(context.cluster_uris(&[store])?).0)
}
