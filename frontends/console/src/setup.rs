//! The steps from an empty cluster to a tested backup. Each step's state is in the cluster or in its
//! address, so the reader can leave and come back.

mod first_runs;
mod schedule;
mod server;
mod store;

use axum::Router;
use axum::routing::get;
use holdfast_client::setup::Protection;
use holdfast_types::{ErrorCode, Fault};
use maud::{Markup, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::{self, Reply};
use crate::ui;

/// The titles of the steps.
const STEPS: [&str; 5] = ["Server", "Check", "Store", "Schedule", "First backup"];

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/setup", get(server::show_form).post(server::add))
        .route("/setup/{name}/check", get(server::check))
        .route(
            "/setup/{name}/store",
            get(store::show_form).post(store::test),
        )
        .route(
            "/setup/{name}/schedule",
            get(schedule::show_form).post(schedule::create),
        )
        .route("/setup/{name}/first", get(first_runs::show))
}

/// Returns the address of a step of a source.
pub(crate) fn path(source: &str, step: &str) -> String {
    format!("/setup/{}/{step}", ui::segment(source))
}

/// The parameter that names a chosen database. Without it, all are chosen.
const DATABASE: &str = "database";

/// Returns the default protection of the databases that the request chooses.
fn read_protection(cx: &Context, source: &str) -> Protection {
    Protection {
        databases: cx.params(DATABASE).into_iter().map(str::to_owned).collect(),
        ..Protection::of(source)
    }
}

/// Returns the address of a step, with the choices of the earlier ones.
fn link(cx: &Context, source: &str, step: &str, more: &[(&str, &str)]) -> String {
    let databases = cx.params(DATABASE).into_iter().map(|name| (DATABASE, name));
    let parameters: Vec<_> = more.iter().copied().chain(databases).collect();
    ui::href(&path(source, step), &parameters)
}

/// Puts a step's content below the list of steps.
fn render_step(cx: &Context, step: &str, error: Option<&Fault>, content: Markup) -> Reply {
    if !cx.is_admin() {
        let fault = Fault::new(
            ErrorCode::PermissionDenied,
            "a new server needs the role admin on the cluster",
        );
        return Err(fault.hint("ask an admin to add it").into());
    }
    let content = html! {
        (ui::heading("Protect a server", html! { "Encrypted backups, a recovery point of seconds, and a test that they restore." }, html! {}))
        ol.steps { @for title in STEPS { li aria-current=[(title == step).then_some("step")] { (title) } } }
        div.stack.form { @if let Some(error) = error { (ui::fault(error)) } (content) }
    };
    let page = cx.page(NavigationEntry::Overview, "Protect a server", content);
    Ok(match error {
        Some(error) => reply::refused(page, error),
        None => page,
    })
}
