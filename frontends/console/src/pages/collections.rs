//! Collections, their chains, and the layers of a chain.

use holdfast_client::{quote_text, v1};
use holdfast_types::{Role, ScheduledLayer};
use maud::{Markup, html};
use std::collections::{BTreeMap, BTreeSet};

use super::schedules::describe_target;
use crate::context::Context;
use crate::layout::Section;
use crate::reply::Reply;
use crate::ui::{self, Action, Filter, Tone};

/// What uses a collection.
#[derive(Default)]
struct CollectionUse<'a> {
    sources: BTreeSet<&'a str>,
    schedules: Vec<&'a v1::Schedule>,
}

fn may_list(cx: &Context, source: &str) -> bool {
    cx.may(Role::Operator, source) || cx.may(Role::Restorer, source)
}

/// Names a collection, as a link if the caller may look into backups of the source.
pub(super) fn link(cx: &Context, source: &str, uri: &str) -> Markup {
    html! {
        @if !uri.is_empty() && may_list(cx, source) {
            a href=(ui::href("/collections/chains", &[("uri", uri)])) { (uri) }
        } @else { (uri) }
    }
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
        (users.sources.iter()).any(|source| ui::matches(&cx, &[("source", source)], &[uri]))
    });
    let (collections, pager) = ui::paged(&cx, &collections);
    let rows = html! {
        @for (uri, users) in collections {
            @let source = users.sources.iter().find(|source| may_list(&cx, source));
            tr {
                td.wrap { (link(&cx, source.copied().unwrap_or_default(), uri)) }
                td.spaced { @for source in &users.sources { (ui::source_link(source)) " " } }
                td.spaced.wide-only {
                    @for it in &users.schedules {
                        a href={ "/schedules/" (it.id) } { (it.label) } " "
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
    Ok(cx.page(Section::Collections, "Collections", content))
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
        "Layers|num wide-only",
        "Size|num wide-only",
        "Expires|wide-only",
        "Actions|unseen",
    ];
    let rows = html! { @for chain in chains { (chain_row(&cx, uri, chain)) } };
    let content = html! {
        (ui::heading("Chains", html! { (uri) }, html! {}))
        div.card {
            @if all.is_empty() {
                (ui::empty("No backups", html! { "This collection holds no chain." }))
            }
            @else { (ui::table("Chains", &columns, rows)) }
        }
        (pager)
        (ui::equivalent(&format!("SHOW BACKUPS IN {};", quote_text(uri)), ""))
    };
    Ok(cx.page(Section::Collections, "Chains", content))
}

fn chain_row(cx: &Context, uri: &str, chain: &v1::Chain) -> Markup {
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
                // The layers of an encrypted chain cannot be listed without its key.
                @if chain.encrypted { (chain.subdir) " " span.tag { "encrypted" } }
                @else { a href=(layers) { (chain.subdir) } }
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

/// Returns the further stores of a collection, if the cluster knows of any.
async fn further_stores(cx: &Context, uri: &str) -> Result<Vec<String>, holdfast_types::Fault> {
    let sources = cx.api.list_sources().await?.sources;
    let mut collections = sources.iter().flat_map(|source| &source.collections);
    let further = collections.find_map(|collection| {
        collection
            .stores
            .split_first()
            .filter(|(first, _)| *first == uri)
    });
    Ok(further
        .map(|(_, further)| further.to_vec())
        .unwrap_or_default())
}

pub(super) async fn layers(cx: Context) -> Reply {
    let (uri, subdir) = (cx.param("uri"), cx.param("subdir"));
    let further = further_stores(&cx, uri).await?;
    let stores = further.iter().fold(quote_text(uri), |list, store| {
        format!("{list}, {}", quote_text(store))
    });
    let stores = if further.is_empty() {
        stores
    } else {
        format!("({stores})")
    };
    let request = v1::ShowBackupRequest {
        collection: uri.to_owned(),
        subdir: subdir.to_owned(),
        more_collections: further,
        ..v1::ShowBackupRequest::default()
    };
    let chain = cx.api.show_backup(request).await?;
    let (layers, pager) = ui::paged(&cx, &chain.layers);
    let columns = [
        "Layer",
        "End",
        "Rows|num wide-only",
        "Data|num wide-only",
        "Stored|num",
    ];
    let rows = html! {
        @for layer in layers {
            tr {
                td {
                    (ui::sentence(&layer.backup_type))
                    @if layer.revision_history { " " span.tag { "history" } }
                    small.wide-only { (layer.path) }
                }
                td { (cx.time(&layer.end)) }
                td.num.wide-only { (ui::count(layer.rows)) }
                td.num.wide-only { (ui::size(layer.size_bytes)) }
                td.num { (ui::size(layer.file_bytes)) }
            }
        }
    };
    let of_chain = format!("BACKUP FROM {} IN {stores};", quote_text(&chain.subdir));
    let verify = Action {
        label: "Verify",
        title: "Verify the chain",
        effect: "A job reads every object of the chain, and checks it against its digest.",
        path: &ui::href(
            "/collections/verify",
            &[("uri", uri), ("subdir", &chain.subdir)],
        ),
        sql: &format!("VERIFY {of_chain}"),
        fields: html! { input type="hidden" name="request_key" value=(cx.request_key()); },
        ..Action::default()
    };
    let title = format!("Chain {}", chain.subdir);
    let back = html! { a href=(ui::href("/collections/chains", &[("uri", uri)])) { (uri) } };
    let content = html! {
        (ui::heading(&title, back, verify.render(&cx)))
        @for problem in &chain.problems {
            (ui::callout(Tone::Bad, &ui::sentence(problem), html! {}))
        }
        div.card { (ui::table("Layers", &columns, rows)) }
        (pager)
        (ui::equivalent(&format!("SHOW {of_chain}"), ""))
    };
    Ok(cx.page(Section::Collections, &title, content))
}

pub(super) async fn verify(cx: Context) -> Reply {
    let request = v1::SubmitVerifyRequest {
        request_key: cx.param("request_key").to_owned(),
        from: cx.param("uri").to_owned(),
        more_from: further_stores(&cx, cx.param("uri")).await?,
        subdir: cx.param("subdir").to_owned(),
        ..v1::SubmitVerifyRequest::default()
    };
    let job = cx.api.submit_verify(request).await?.job;
    Ok(cx.redirect(&format!("/jobs/{job}"), ""))
}
