//! The form that adds a standby.

use axum::response::Response;
use holdfast_client::v1;
use holdfast_types::{Fault, Role, SourceKind};
use maud::{Html, html};
use std::collections::BTreeSet;

use super::request;
use crate::components::standby_options;
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::{self, Reply};
use crate::ui;

pub(super) async fn show_form(cx: Context) -> Reply {
    Ok(render(&cx, None).await?)
}

pub(super) async fn add(cx: Context) -> Reply {
    match submit(&cx).await {
        Ok(job) => Ok(cx.redirect(&format!("/jobs/{job}"), "The standby is being built.")),
        Err(fault) => Ok(reply::refused(render(&cx, Some(&fault)).await?, &fault)),
    }
}

async fn submit(cx: &Context) -> Result<u64, Fault> {
    // Without a destination, the cluster would put the standby on the server that it is to replace.
    if !cx.flag("database") || !cx.flag("into_source") {
        return Err(Fault::invalid("the form is incomplete")
            .hint("name a database, and the source for its standby"));
    }
    let sources = cx.api.list_sources().await?.sources;
    let mut collections = sources.iter().flat_map(|source| &source.collections);
    let stores = match collections.find(|collection| collection.address == cx.param("collection")) {
        Some(collection) => collection.stores.as_slice(),
        None if cx.flag("store") => &[],
        None => {
            return Err(
                Fault::not_found("the cluster has no backups in this collection")
                    .hint("choose one of the list, or enter its URI under More options"),
            );
        }
    };
    let restore = v1::SubmitRestoreRequest {
        into_source: cx.param("into_source").to_owned(),
        members: cx
            .param("member")
            .split_whitespace()
            .map(str::to_owned)
            .collect(),
        ..request::build(cx, stores, cx.param("database"), cx.param("name")).await?
    };
    let request = v1::CreateStandbyRequest {
        request_key: cx.param("request_key").to_owned(),
        restore: Some(restore),
        delay: cx.param("delay").to_owned(),
        reader: cx.param("reader").to_owned(),
    };
    Ok(cx.api.create_standby(request).await?.job)
}

async fn render(cx: &Context, error: Option<&Fault>) -> Result<Response, Fault> {
    let mut sources = cx.api.list_sources().await?.sources;
    sources.retain(|source| source.kind.parse().is_ok_and(SourceKind::is_logged));
    let mut destinations: Vec<_> = sources.iter().collect();
    destinations.retain(|source| cx.may(Role::Restorer, &source.name));
    // A source without backups of its own is the most likely destination.
    destinations.sort_by_key(|source| !source.protection.is_empty());
    let body = if destinations.is_empty() {
        let advice = html! {
            "A standby needs the role restorer on a PostgreSQL source. An admin registers its server with "
            code { "holdfast source add" } "."
        };
        html! { div.card { (ui::empty("No server for a standby", advice)) } }
    } else {
        render_form(cx, &sources, &destinations)
    };
    let subtitle = html! { "A job restores the database, and then keeps it current. It reads only the backups." };
    let content = html! {
        (ui::heading("Add a standby", subtitle, html! {}))
        @if let Some(error) = error { (ui::fault(error)) }
        (body)
    };
    Ok(cx.page(NavigationEntry::Standbys, "Add a standby", content))
}

/// Returns the databases that the cluster knows its sources' backups to have.
fn list_databases(sources: &[v1::Source]) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for part in sources.iter().flat_map(|source| &source.protection) {
        let followed = part.log.iter().flat_map(|log| &log.databases);
        names.extend(followed.map(|followed| followed.database.as_str()));
        names.extend(
            part.comparisons
                .iter()
                .map(|compared| compared.database.as_str()),
        );
        names.extend(
            part.target
                .iter()
                .flat_map(|target| &target.databases)
                .map(String::as_str),
        );
    }
    names
}

fn render_form(cx: &Context, sources: &[v1::Source], destinations: &[&v1::Source]) -> Html {
    let mut collections = Vec::new();
    for source in sources {
        for collection in &source.collections {
            let place =
                ui::collection_name(collection.stores.first().unwrap_or(&collection.address));
            collections.push((
                collection.address.as_str(),
                format!("{} in {place}", source.name),
            ));
        }
    }
    let collections = collections
        .iter()
        .map(|(address, label)| (*address, label.as_str()));
    let destinations = destinations
        .iter()
        .map(|source| (source.name.as_str(), source.name.as_str()));
    let input = |name, placeholder| ui::input(name, cx.param(name), placeholder);
    let server_help =
        "Its role needs CREATEDB. An admin registers a server with holdfast source add.";
    html! {
        form.card method="post" action="/standbys/new" {
            div.pad.stack {
                (cx.csrf())
                input type="hidden" name="request_key" value=(cx.request_key());
                div.fields {
                    (ui::field("Backups of", "", ui::select("collection", cx.param("collection"), collections)))
                    (ui::field("Database", "Its name in the backups.", html! {
                        input name="database" value=(cx.param("database")) list="databases" required
                            autocomplete="off" spellcheck="false";
                    }))
                }
                datalist id="databases" { @for name in list_databases(sources) { option value=(name) {} } }
                div.fields {
                    (ui::field("On the source", server_help, ui::select("into_source", cx.param("into_source"), destinations)))
                    (ui::field("Under the name", "", input("name", "The same")))
                }
                div.fields {
                    (ui::field("Delay", "A time such as 1h keeps it out of an accident's reach.", input("delay", "None")))
                    (ui::field("Reader", "A role of that server that may read all its tables.", input("reader", "None")))
                }
                details.fold {
                    summary { "More options" }
                    div.stack {
                        (ui::field("Member", "If a source has several: NAME or NAME=MEMBER.", input("member", "")))
                        (standby_options::render_options(|option| cx.param(&option.flag()).to_owned()))
                    }
                }
                div.actions { button.button.primary { "Add the standby" } }
            }
        }
    }
}
