//! The frame around each tab of a source: the source's state, problems and standbys.

use axum::response::Response;
use holdfast_client::{Health, SourceStatus, schedule_to_run, v1};
use holdfast_types::{Fault, Role, SourceKind};
use maud::{Html, html};

use super::schedules::run_action;
use super::{setup_steps, standbys, status};
use crate::context::Context;
use crate::layout::choose_section;
use crate::lookup::find;
use crate::ui;

pub(crate) async fn fetch_health(cx: &Context) -> Result<Health, Fault> {
    let mut health = Health::ask(cx.api.as_ref(), v1::ListJobsRequest::default()).await?;
    if health.sources.is_empty() {
        // The list may have failed, and its error is better than "not found".
        health.sources = cx.api.list_sources().await?.sources;
    }
    Ok(health)
}

/// Puts the content of a tab below the source's state.
pub(crate) fn render_page(
    cx: &Context,
    (health, source): (&Health, &v1::Source),
    tab: &str,
    content: Html,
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

fn subtitle(source: &v1::Source, own: &SourceStatus) -> Html {
    html! {
        (status::state(own))
        span.parts {
            @let kind = if source.kind == "postgres" { "PostgreSQL" } else { &source.kind };
            @match source.members.len() { 1 => { "one " (kind) " server" } count => { (count) " " (kind) " servers" } }
        }
        (status::render_parts(own))
    }
}

fn actions(cx: &Context, health: &Health, name: &str) -> Html {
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
            @if cx.is_admin() && is_logged { a.button.primary href=(setup_steps::path(name, "check")) { "Protect it" } }
            a.button href=(ui::href("/schedules/new", &query)) { "New schedule" }
        }
        // With several pairs, the reader must choose one.
        @if own.iter().all(|schedule| schedule.id == own[0].id || schedule.partner == own[0].id) {
            @if let Some(schedule) = schedule_to_run(&own) { (run_action(cx, schedule)) }
        }
    }
}

fn figures(cx: &Context, source: &v1::Source, own: &SourceStatus) -> Html {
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
fn comparisons(cx: &Context, source: &v1::Source) -> Html {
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
