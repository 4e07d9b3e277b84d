//! Restoring: choose an instant and an object, see the dry run, and start.
//!
//! A source's page has one form. Its script posts the whole form to the routes here, and swaps the
//! regions that come back. The server keeps no state, and never sends a secret of the form back.
//!
//! | module | job |
//! |---|---|
//! | `form` | the controls, which stay in place |
//! | `backups` | lists a source's collections, and opens their chains |
//! | `tracks`, `objects` | which instants can be restored, and what exists at each; pure |
//! | `log` | the same for the collected log; pure |
//! | `chains` | reads the chains around a time, and snaps that time to the timeline |
//! | `contents`, `timeline`, `object_list` | show the result |
//! | `request` | the request, and the same as SQL and as a command; pure |
//! | `plan` | the dry run and the start |
//! | `catch_up` | the incremental for an instant after the newest backup |

mod backups;
mod catch_up;
mod chains;
mod contents;
mod form;
mod log;
mod object_list;
mod objects;
mod plan;
mod request;
mod timeline;
mod tracks;

use axum::Router;
use axum::extract::Path;
use axum::routing::{get, post};
use holdfast_client::{Health, protected_until, v1};
use holdfast_types::{Role, SourceKind};
use maud::html;

use self::form::render_form;
use crate::components::change_links;
use crate::components::empty_states::no_sources;
use crate::components::source_frame::{fetch_health, render_page};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::find;
use crate::reply::{self, Reply};
use crate::ui;

pub(crate) fn routes() -> Router {
    let backup = get(catch_up::progress).post(catch_up::start);
    Router::new()
        .route("/restore", get(choose_source))
        .route("/sources/{name}", get(show))
        .route("/sources/{name}/contents", post(contents::show))
        .route("/sources/{name}/plan", post(plan::dry_run))
        .route("/sources/{name}/restore", post(plan::start))
        .route("/sources/{name}/backup", backup)
}

/// Leads to the page of the named or the only source, or else asks for one.
async fn choose_source(cx: Context) -> Reply {
    let sources = cx.api.list_sources().await?.sources;
    let query = ["from", "subdir"].map(|name| (name, cx.param(name)));
    let path = |name: &str| ui::href(&format!("/sources/{}", ui::segment(name)), &query);
    let named = sources
        .iter()
        .find(|source| source.name == cx.param("source"));
    if let (Some(source), _) | (None, [source]) = (named, sources.as_slice()) {
        return Ok(reply::see_other(&path(&source.name)));
    }
    let (rows, pager) = ui::paged(&cx, &sources);
    let rows = html! {
        @for source in rows {
            tr {
                td { a href=(path(&source.name)) { (source.name) } }
                td { (cx.time(protected_until(source))) }
            }
        }
    };
    let list = if sources.is_empty() {
        no_sources(&cx)
    } else {
        html! { (ui::table("Sources", &["Source", "Protected until"], rows)) (pager) }
    };
    let subtitle = html! { "A restore never changes existing data." };
    let content = html! {
        (ui::heading("Restore", subtitle, html! {}))
        (ui::card("Which source lost data?", list))
    };
    Ok(cx.page(NavigationEntry::Restore, "Restore", content))
}

async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let health = fetch_health(&cx).await?;
    let source = find(&health.sources, &name)?;
    let activity = html! { @if shows_changes(&cx, source, &health) { (change_links::render_activity(&name)) } };
    let content = render_form(&cx, source, &health.sources, &activity);
    Ok(render_page(&cx, (&health, source), "Restore", content))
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
