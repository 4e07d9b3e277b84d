//! Collections, their chains, and the layers of a chain.

use holdfast_client::{quote_text, v1};
use holdfast_types::{Role, ScheduledLayer};
use maud::{Html, html};
use std::collections::{BTreeMap, BTreeSet};

use super::chain::render_verify_all;
use crate::components::collections::{link, may_list};
use crate::components::schedules::describe_target;
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::Reply;
use crate::ui::{self, Filter};

/// What uses a collection.
#[derive(Default)]
struct CollectionUse<'a> {
    sources: BTreeSet<&'a str>,
    schedules: Vec<&'a v1::Schedule>,
}

pub(super) async fn list(cx: Context) -> Reply {
    let sources = cx.api.list_sources().await?.sources;
    let schedules = cx.api.list_schedules().await?.schedules;
    let mut all = BTreeMap::<&str, CollectionUse<'_>>::new();
    for source in &sources {
        for store in source
            .collections
            .iter()
            .filter_map(|collection| collection.stores.first())
        {
            all.entry(store).or_default().sources.insert(&source.name);
        }
    }
    for schedule in schedules
        .iter()
        .filter(|schedule| schedule.layer() == ScheduledLayer::Full)
    {
        let entry = all.entry(&schedule.into).or_default();
        entry.sources.insert(&schedule.source);
        entry.schedules.push(schedule);
    }
    let mut collections: Vec<_> = all.into_iter().collect();
    collections.retain(|(uri, users)| {
        users
            .sources
            .iter()
            .any(|source| ui::matches(&cx, &[("source", source)], &[uri]))
    });
    let (collections, pager) = ui::paged(&cx, &collections);
    let rows = html! {
        @for (uri, users) in collections {
            @let source = users.sources.iter().find(|source| may_list(&cx, source));
            tr {
                td.wrap { (link(&cx, source.copied().unwrap_or_default(), uri)) }
                td.spaced { @for source in &users.sources { (ui::source_link(source)) " " } }
                td.spaced.wide-only {
                    @for schedule in &users.schedules {
                        a href={ "/schedules/" (schedule.id) } { (schedule.label) } " "
                    }
                    @if users.schedules.is_empty() { (ui::nothing()) }
                }
            }
        }
    };
    let menus = [Filter::new(
        "source",
        "Any source",
        sources.iter().map(|source| source.name.as_str()),
    )];
    let columns = ["Collection", "Sources", "Schedules|wide-only"];
    let subtitle = html! { "The buckets and directories that hold this cluster's backups." };
    let content = html! {
        (ui::heading("Collections", subtitle, html! {}))
        (ui::filters(&cx, "Search collections", &menus))
        (ui::live(
            "collections",
            html! { div.card { (ui::list("Collections", &columns, rows)) } (pager) },
        ))
    };
    Ok(cx.page(NavigationEntry::Collections, "Collections", content))
}

/// Lists the chains. That reads the store, so the page is not live.
pub(super) async fn chains(cx: Context) -> Reply {
    let uri = cx.param("uri");
    let request = v1::ListBackupsRequest {
        collection: uri.to_owned(),
        backups: true,
        ..v1::ListBackupsRequest::default()
    };
    let mut all = cx.api.list_backups(request).await?.chains;
    all.reverse();
    let (chains, pager) = ui::paged(&cx, &all);
    let columns = [
        "Chain",
        "Source|wide-only",
        "From|wide-only",
        "Until",
        "Backups|num wide-only",
        "Size|num wide-only",
        "Expires|wide-only",
        "Actions|unseen",
    ];
    let rows = html! { @for chain in chains { (chain_row(&cx, uri, chain)) } };
    let verify = render_verify_all(&cx, uri).await?;
    let content = html! {
        (ui::heading("Chains", html! { (ui::collection_name(uri)) }, html! { @if !all.is_empty() { (verify) } }))
        div.card {
            @if all.is_empty() {
                (ui::empty("No backups", html! { "This collection holds no chain." }))
            }
            @else { (ui::table("Chains", &columns, rows)) }
        }
        (pager)
        (ui::equivalent(&format!("SHOW BACKUPS IN {};", quote_text(uri)), ""))
    };
    Ok(cx.page(NavigationEntry::Collections, "Chains", content))
}

fn chain_row(cx: &Context, uri: &str, chain: &v1::Chain) -> Html {
    let sizes = chain
        .backups
        .iter()
        .map(|backup| Some(backup.recorded.as_ref()?.file_bytes));
    let size = sizes.sum::<Option<u64>>().map(ui::size).unwrap_or_default();
    let layers = ui::href(
        "/collections/layers",
        &[("uri", uri), ("subdir", &chain.subdir)],
    );
    let restore = [
        ("source", chain.source.as_str()),
        ("from", uri),
        ("subdir", &chain.subdir),
    ];
    html! {
        tr {
            td {
                a href=(layers) { (chain.subdir) }
                @if chain.encrypted { " " span.tag { "encrypted" } }
                @if !chain.pin.is_empty() { " " span.tag { "pinned" } }
                @if !chain.source.is_empty() { small { (describe_target(chain.target.as_ref())) } }
            }
            td.wide-only { (ui::source_link(&chain.source)) }
            td.wide-only { (cx.time(&chain.start)) }
            td { (cx.time(&chain.end)) }
            td.num.wide-only { (chain.layers) }
            td.num.wide-only { (ui::text(&size)) }
            td.wide-only {
                @if chain.expires.is_empty() {
                    span.muted { (ui::text(&ui::sentence(&chain.kept))) }
                }
                @else { (cx.relative(&chain.expires)) }
            }
            td { div.actions {
                @if !chain.source.is_empty() && cx.may(Role::Restorer, &chain.source) {
                    a.button href=(ui::href("/restore", &restore)) { "Restore" }
                }
            } }
        }
    }
}
