//! The boxes with which a reader accepts the shortfalls that have stopped a request.

use holdfast_client::v1;
use holdfast_types::Fault;
use maud::{Html, html};
use std::collections::BTreeSet;

use crate::context::Context;

/// Returns the names that a form accepts.
pub(crate) fn read_accepted(cx: &Context) -> Vec<String> {
    let names = cx.params("accept").into_iter().map(str::trim);
    let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    names.into_iter().map(str::to_owned).collect()
}

/// Renders a box for each name that a refusal has, or that the form has accepted already.
pub(crate) fn render_boxes(cx: &Context, refusal: Option<&Fault>) -> Html {
    let accepted = read_accepted(cx);
    let named = refusal.and_then(Fault::split_shortfalls);
    let named = named.map_or(&[][..], |(_, names)| names);
    let names: BTreeSet<&String> = accepted.iter().chain(named).collect();
    html! { @for name in names { (render_box(name, accepted.contains(name), false)) } }
}

/// Renders a box for each name of a plan's shortfalls. The form cannot be sent until all are ticked.
pub(crate) fn render_required_boxes(shortfalls: &[v1::Shortfall]) -> Html {
    let names: BTreeSet<&String> = shortfalls.iter().flat_map(|own| &own.names).collect();
    html! { @for name in names { (render_box(name, false, true)) } }
}

fn render_box(name: &str, is_checked: bool, is_required: bool) -> Html {
    html! {
        label.check {
            input type="checkbox" name="accept" value=(name) checked[is_checked] required[is_required];
            span { "Go on in spite of " code { (name) } }
        }
    }
}
