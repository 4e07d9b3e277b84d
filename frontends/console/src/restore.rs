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
//! | `resolution` | finds the instant for the chosen time and object |
//! | `contents`, `timeline`, `object_list` | show the result |
//! | `request` | the request, and the same as SQL and as a command; pure |
//! | `plan` | the dry run and the start |
//! | `catch_up` | the incremental for an instant after the newest backup |

mod backups;
mod catch_up;
mod contents;
mod form;
mod log;
mod object_list;
mod objects;
mod plan;
mod request;
mod resolution;
mod timeline;
mod tracks;

use axum::Router;
use axum::routing::{get, post};
use holdfast_client::protected_until;
use maud::html;

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::overview::no_sources;
use crate::reply::{self, Reply};
use crate::ui;
pub(crate) use backups::{first_and_others, keys, known_collections, without_secrets};
pub(crate) use form::render_form;

pub(crate) fn routes() -> Router {
    let backup = get(catch_up::progress).post(catch_up::start);
    Router::new()
        .route("/restore", get(choose_source))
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
