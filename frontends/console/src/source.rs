//! The page of one source: its state, and the form that restores it.

pub(crate) mod status;

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use holdfast_client::{Health, SourceStatus, schedule_to_run, v1};
use holdfast_types::{Fault, Role, SourceKind};
use maud::{Markup, html};

use crate::context::Context;
use crate::layout::Section;
use crate::pages::schedules::run_action;
use crate::reply::Reply;
use crate::{changes, restore, ui};

pub(crate) fn routes() -> Router {
    Router::new().route("/sources/{name}", get(show))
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
    let mut health = Health::ask(cx.api.as_ref(), v1::ListJobsRequest::default()).await?;
    if health.sources.is_empty() {
        // The list may have failed, and its error is better than "not found".
        health.sources = cx.api.list_sources().await?.sources;
    }
    let source = find(&health.sources, &name)?;
    let found = health.by_source(cx.now);
    let own = found.sources.iter().find(|source| source.name == name);
    let top = html! {
        @if let Some(own) = own {
            (ui::heading(&name, subtitle(source, own), actions(&cx, &health, &name)))
            (figures(&cx, source, own))
            @for problem in own.problems.iter().chain(&found.cluster) {
                (status::callout(&cx, &name, problem))
            }
        }
    };
    let content = html! {
        (ui::live("source", top))
        @if shows_changes(&cx, source, &health) { (changes::render_activity(&name)) }
        (restore::render_form(&cx, source, &health.sources))
    };
    let section = if cx.may_somewhere(Role::Restorer) {
        Section::Restore
    } else {
        Section::Overview
    };
    Ok(cx.page(section, &name, content))
}

/// Whether a source's backups keep transactions that the caller may list.
fn shows_changes(cx: &Context, source: &v1::Source, health: &Health) -> bool {
    let has_log = source.protection.iter().any(|part| part.log.is_some());
    let has_history = health
        .schedules
        .iter()
        .any(|it| it.source == source.name && it.revision_history);
    (has_log || has_history)
        && source.kind.parse().is_ok_and(SourceKind::is_logged)
        && (cx.may(Role::Restorer, &source.name) || cx.may(Role::Operator, &source.name))
}

fn subtitle(source: &v1::Source, own: &SourceStatus) -> Markup {
    html! {
        (status::state(own))
        span.parts {
            @match source.members.as_slice() {
                [only] => { (source.kind) " server " (only.name) }
                several => { (several.len()) " " (source.kind) " servers" }
            }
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
    html! {
        a.button href=(ui::href("/jobs", &query)) { "Jobs" }
        @if !own.is_empty() {
            a.button href=(ui::href("/schedules", &query)) { "Schedules" }
        } @else if cx.may(Role::Operator, name) {
            a.button href=(ui::href("/schedules/new", &query)) { "New schedule" }
        }
        // With several pairs, the reader must choose one.
        @if own.iter().all(|it| it.id == own[0].id || it.partner == own[0].id) {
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
        ("Next backup", cx.relative(own.next_run)),
    ]);
    html! { div.card.figures data-newest=(newest.join(" ")) { (facts) } }
}
