//! Acknowledging a warning until a date.

use holdfast_client::{Health, Problem};
use holdfast_types::Millis;
use maud::{Html, html};

use crate::context::Context;
use crate::ui::{self, ActionButton};

/// The time that the form proposes.
const WEEK: Millis = Millis(7 * 24 * 3600 * 1000);

fn hidden_fields(cx: &Context) -> Html {
    html! { input type="hidden" name="next" value=(cx.browser.return_path()); }
}

pub(crate) fn render_action(cx: &Context, problem: &Problem) -> Html {
    let date = html! { input type="date" name="until" value=(cx.zone.format(cx.now.plus(WEEK), "%Y-%m-%d")) required; };
    let action = ActionButton {
        label: "Acknowledge",
        title: "Acknowledge the warning",
        effect: "Until then it counts neither here nor in the health check. If it becomes critical, it counts at once.",
        path: &ui::href("/acknowledge", &[("warning", &problem.id())]),
        fields: html! { (hidden_fields(cx)) (ui::field("Until", "", date)) },
        ..ActionButton::default()
    };
    action.render(cx)
}

/// Lists the warnings that are acknowledged.
pub(crate) fn render_list(cx: &Context, health: &Health) -> Html {
    let rows = html! {
        @for (problem, until) in health.acknowledged(cx.now) {
            tr {
                td.wrap { (ui::message(&problem.what)) }
                td.num { (cx.time(until)) }
                td.num {
                    @if cx.is_admin() {
                        form method="post" action=(ui::href("/acknowledge", &[("warning", &problem.id())])) {
                            (cx.csrf()) (hidden_fields(cx))
                            button.button.small { "Withdraw" }
                        }
                    }
                }
            }
        }
    };
    let columns = ["Warning", "Until|num", "Actions|unseen"];
    html! { @if !ui::is_empty(&rows) { (ui::card("Acknowledged", ui::table("Acknowledged warnings", &columns, rows))) } }
}
