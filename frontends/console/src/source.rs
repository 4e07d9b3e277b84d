//! The pages of one source: its state, above the form that restores it, its servers or its trends.

pub(crate) mod acknowledgements;
pub(crate) mod history;
pub(crate) mod lag_chart;
mod remedy;
pub(crate) mod servers;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod trends;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::{get, post};
use holdfast_client::{Health, SourceStatus, schedule_to_run, v1};
use holdfast_types::{Fault, Role, SourceKind};
use maud::{Markup, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::pages::schedules::run_action;
use crate::reply::Reply;
use crate::{changes, restore, setup, standbys, ui};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/sources/{name}", get(show))
        .route(
            "/sources/{name}/servers",
            get(servers::show).post(servers::change),
        )
        .route("/sources/{name}/trends", get(trends::show))
        .route("/acknowledge", post(acknowledgements::change))
}

/// Finds a source that the caller sees.
pub(crate) fn find<'a>(sources: &'a [v1::Source], name: &str) -> Result<&'a v1::Source, Fault> {
    sources
        .iter()
        .find(|source| source.name == name)
        .ok_or_else(|| {
            let message = format!("there is no source {}", name.escape_debug());
            Fault::not_found(message).hint("the overview lists the sources that you see")
        })
}

async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let health = fetch_health(&cx).await?;
    let source = find(&health.sources, &name)?;
    let activity =
        html! { @if shows_changes(&cx, source, &health) { (changes::render_activity(&name)) } };
    let content = restore::render_form(&cx, source, &health.sources, &activity);
    Ok(render_page(&cx, (&health, source), "Restore", content))
}

async fn fetch_health(cx: &Context) -> Result<Health, Fault> {
    let mut health = Health::ask(cx.api.as_ref(), v1::ListJobsRequest::default()).await?;
    if health.sources.is_empty() {
        // The list may have failed, and its error is better than "not found".
        health.sources = cx.api.list_sources().await?.sources;
    }
    Ok(health)
}

/// Puts the content of a tab below the source's state.
fn render_page(
    cx: &Context,
    (health, source): (&Health, &v1::Source),
    tab: &str,
    content: Markup,
) -> Response {
    let name = source.name.as_str();
    let found = health.by_source(cx.now);
    let top = html! {
        @if let Some(own) = found.sources.iter().find(|source| source.name == name) {
            (ui::heading(name, subtitle(source, own), actions(cx, health, name)))
            (figures(cx, source, own))
            @for problem in own.problems.iter().chain(&found.cluster) { (status::callout(cx, problem)) }
            (standbys::render_card(cx, health, Some(source)))
        }
    };
    let path = |below: &str| format!("/sources/{}{below}", ui::segment(name));
    let tabs = [
        ("Restore", path("")),
        ("Servers", path("/servers")),
        ("Trends", path("/trends")),
    ];
    cx.page(
        choose_section(cx),
        name,
        html! { (ui::live("source", top)) (ui::tabs("Source", tab, &tabs)) (content) },
    )
}

/// Returns the entry of the navigation that all pages of a source belong to.
pub(crate) fn choose_section(cx: &Context) -> NavigationEntry {
    if cx.may_somewhere(Role::Restorer) {
        NavigationEntry::Restore
    } else {
        NavigationEntry::Overview
    }
}

/// Whether a source's backups keep transactions that the caller may list.
fn shows_changes(cx: &Context, source: &v1::Source, health: &Health) -> bool {
    let has_log = source.protection.iter().any(|part| part.log.is_some());
    let has_history = health
        .schedules
        .iter()
        .any(|schedule| schedule.source == source.name && schedule.revision_history);
    (has_log || has_history)
        && source.kind.parse().is_ok_and(SourceKind::is_logged)
        && (cx.may(Role::Restorer, &source.name) || cx.may(Role::Operator, &source.name))
}

fn subtitle(source: &v1::Source, own: &SourceStatus) -> Markup {
    html! {
        (status::state(own))
        span.parts {
            @let kind = if source.kind == "postgres" { "PostgreSQL" } else { &source.kind };
            @match source.members.len() { 1 => { "one " (kind) " server" } count => { (count) " " (kind) " servers" } }
        }
        (status::render_parts(own))
    }
}

fn actions(cx: &Context, health: &Health, name: &str) -> Markup {
    let own = health
        .schedules
        .iter()
        .filter(|schedule| schedule.source == name);
    let own: Vec<v1::Schedule> = own.cloned().collect();
    let query = [("source", name)];
    let is_logged = find(&health.sources, name)
        .is_ok_and(|source| source.kind.parse().is_ok_and(SourceKind::is_logged));
    html! {
        a.button href=(ui::href("/jobs", &query)) { "Jobs" }
        @if !own.is_empty() {
            a.button href=(ui::href("/schedules", &query)) { "Schedules" }
        } @else if cx.may(Role::Operator, name) {
            @if cx.is_admin() && is_logged { a.button.primary href=(setup::path(name, "check")) { "Protect it" } }
            a.button href=(ui::href("/schedules/new", &query)) { "New schedule" }
        }
        // With several pairs, the reader must choose one.
        @if own.iter().all(|schedule| schedule.id == own[0].id || schedule.partner == own[0].id) {
            @if let Some(schedule) = schedule_to_run(&own) { (run_action(cx, schedule)) }
        }
    }
}

fn figures(cx: &Context, source: &v1::Source, own: &SourceStatus) -> Markup {
    // The script reads the backups again when this changes. The log changes too often for that.
    let newest: Vec<&str> = source.protection.iter().map(|part| &*part.until).collect();
    let facts = ui::facts([
        ("Protected until", cx.time(own.protected_until)),
        ("Would be lost now", status::exposure(own)),
        ("Restore test", status::restore_test(cx, own)),
        ("Compared with the server", status::comparison(cx, source)),
        ("Next backup", cx.due(own.next_run)),
    ]);
    html! {
        div.card.figures data-newest=(newest.join(" ")) { (facts) (comparisons(cx, source)) }
    }
}

/// Shows when each database's backups were last found equal to its server.
fn comparisons(cx: &Context, source: &v1::Source) -> Markup {
    let all: Vec<_> = source
        .protection
        .iter()
        .flat_map(|part| &part.comparisons)
        .collect();
    let show = |time: &str| match time.parse() {
        Ok(time) => cx.time(Some(time)),
        Err(_) => html! { "not yet" },
    };
    html! {
        @if !all.is_empty() {
            details.more {
                summary { "When each database was found equal to the server" }
                ul.lines.pad {
                    @for compared in &all {
                        li {
                            (compared.database)
                            @if source.members.len() > 1 { " on " (compared.member) }
                            ": " (show(&compared.equal_at))
                            @if !compared.differed_at.is_empty() { "; a difference was mended " (show(&compared.differed_at)) }
                        }
                    }
                }
            }
        }
    }
}
