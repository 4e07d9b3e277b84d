//! The button and the dialog that promote a standby.

use crate::components::option_fields::write_field;
use holdfast_client::standbys::has_vanished;
use holdfast_client::v1;
use holdfast_types::Role;
use holdfast_types::standby::OLD_OPEN;
use maud::{Html, html};

use super::standby_options;
use crate::context::Context;
use crate::ui::{self, ActionButton};

const EFFECT: &str = "It opens for the application, and stops following the backups. If the old server answers, its \
    database is closed first. This cannot be undone.";

pub(super) fn render_action(cx: &Context, job: &v1::Job, standby: &v1::Standby) -> Html {
    if !cx.may(Role::Promoter, &job.source) || has_vanished(standby) {
        return html! {};
    }
    let is_delayed = standby.delay_seconds > 0.0;
    let help = if is_delayed {
        "A delayed standby needs a time: one before the accident, a named point, or latest."
    } else {
        "A time such as 14:30, or a named point."
    };
    let fields = html! {
        div.stack data-keep {
            input type="hidden" name="request_key" value=(cx.request_key());
            (ui::field("As of", help, html! {
                input name="as_of" placeholder=(if is_delayed { "" } else { "The latest state" })
                    required[is_delayed] autocomplete="off" spellcheck="false";
            }))
            div { (ui::checkbox(OLD_OPEN, "Only a rehearsal: leave the old database open", false)) }
            details.fold {
                summary { "More options" }
                div.stack {
                    (ui::field("Accept", "The names that a refused promotion has given, separated by commas.", html! {
                        input name="accept" autocomplete="off" spellcheck="false";
                    }))
                    (standby_options::render_options(|option| write_field(option, &standby.rights())))
                }
            }
        }
    };
    ActionButton {
        label: "Promote",
        title: &format!("Promote {} on {}", standby.database, job.source),
        effect: EFFECT,
        path: &format!("/standbys/{}/promote", job.id),
        fields,
        is_destructive: true,
        ..ActionButton::default()
    }
    .render(cx)
}
