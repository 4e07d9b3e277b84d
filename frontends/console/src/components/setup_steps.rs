//! The addresses of the setup steps, and the frame around each step.

use holdfast_client::setup::Protection;
use holdfast_types::{ErrorCode, Fault};
use maud::{Html, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::{self, Reply};
use crate::ui;

/// The titles of the steps.
const STEPS: [&str; 5] = ["Server", "Check", "Store", "Schedule", "First backup"];

/// Returns the address of a step of a source.
pub(crate) fn path(source: &str, step: &str) -> String {
    format!("/setup/{}/{step}", ui::segment(source))
}

/// The parameter that names a chosen database. Without it, all are chosen.
pub(crate) const DATABASE: &str = "database";

/// The parameter that names an accepted shortfall.
pub(crate) const ACCEPT: &str = "accept";

/// Returns the default protection of the databases that the request chooses.
pub(crate) fn read_protection(cx: &Context, source: &str) -> Protection {
    Protection {
        databases: cx.params(DATABASE).into_iter().map(str::to_owned).collect(),
        accept: cx.params(ACCEPT).into_iter().map(str::to_owned).collect(),
        ..Protection::of(source)
    }
}

/// Returns the address of a step, with the choices of the earlier ones.
pub(crate) fn link(cx: &Context, source: &str, step: &str, more: &[(&str, &str)]) -> String {
    let mut parameters = more.to_vec();
    for choice in [DATABASE, ACCEPT] {
        parameters.extend(cx.params(choice).into_iter().map(|value| (choice, value)));
    }
    ui::href(&path(source, step), &parameters)
}

/// Puts a step's content below the list of steps.
pub(crate) fn render_step(cx: &Context, step: &str, error: Option<&Fault>, content: Html) -> Reply {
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
