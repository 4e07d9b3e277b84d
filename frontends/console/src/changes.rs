//! Finding an accident, and undoing it: a chart leads to transactions, and one of them to its plan.
//!
//! The state of these pages is in their address, so the pages work without the script. Only a typed
//! key needs the script, which posts the key with each step. The key never appears in an address or
//! a page.

mod chart;
mod list;
mod notices;
mod plan;
mod scope;
mod transaction;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::{get, post};
use holdfast_types::Fault;
use maud::{Html, html};

use crate::context::Context;
use crate::layout::choose_section;
use crate::reply::{self, Reply};
use crate::ui;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/sources/{name}/changes", get(show_list).post(show_list))
        .route("/sources/{name}/activity", post(show_activity))
        .route("/sources/{name}/undo", get(show_plan).post(show_plan))
        .route("/sources/{name}/undo/apply", post(plan::apply))
}

async fn show_activity(cx: Context, Path(name): Path<String>) -> Reply {
    let chart = list::render_activity(&cx, &name).await;
    let chart = chart.unwrap_or_else(|fault| html! { p.muted { (ui::sentence(&fault.message)) } });
    Ok(reply::html(html! { div id="activity" { (chart) } }))
}

async fn show_list(cx: Context, Path(name): Path<String>) -> Reply {
    let content = list::render(&cx, &name).await;
    Ok(frame(&cx, &name, content))
}

async fn show_plan(cx: Context, Path(name): Path<String>) -> Reply {
    let content = plan::render(&cx, &name).await;
    Ok(frame(&cx, &name, content))
}

/// Puts a step above the fields for keys, which may be what an error asks for.
fn frame(cx: &Context, source: &str, content: Result<Html, Fault>) -> Response {
    let status = content.as_ref().err().map(reply::status_of);
    let subtitle =
        html! { "What happened in " (ui::source_link(source)) ", from its backups alone" };
    let page = html! {
        (ui::heading("Changes", subtitle, html! {}))
        div.stack id="changes" { (content.unwrap_or_else(|fault| ui::fault(&fault))) }
        form.card id="change-keys" method="post" action=(cx.browser.return_path()) autocomplete="off" {
            (cx.csrf())
            details.more open[status.is_some()] {
                summary { "Keys" }
                div.stack.pad {
                    div.fields {
                        (ui::field("Passphrase", "", html! { input type="password" name="passphrase" autocomplete="off"; }))
                        (ui::field("Or the URI of a KMS key", "", html! { input type="password" name="kms" autocomplete="off"; }))
                    }
                    div { button.button { "Read the changes" } }
                }
            }
        }
    };
    let mut response = cx.page(choose_section(cx), &format!("Changes of {source}"), page);
    if let Some(status) = status {
        *response.status_mut() = status;
    }
    response
}
