//! The options in the forms that add and promote a standby.

use maud::{Html, html};

use crate::context::Context;
use crate::ui;

/// The checkboxes, each with the name of its flag.
const SWITCHES: [(&str, &str); 3] = [
    ("no-owner", "Leave all objects to the standby's role"),
    ("no-grants", "Leave out all privileges"),
    (
        "skip-missing-roles",
        "Leave the objects of missing roles to the standby's role",
    ),
];

/// Returns which checkboxes the form has sent.
pub(crate) fn read_switches(cx: &Context) -> [bool; 3] {
    SWITCHES.map(|(name, _)| cx.flag(name))
}

/// Shows the fields that are rarely needed. `switches` are in the order of [`SWITCHES`].
pub(crate) fn render_options(switches: [bool; 3]) -> Html {
    let key_help = "Only if the backups are encrypted, and you are no admin of their source.";
    html! {
        div.fields {
            (ui::field("Passphrase", key_help, ui::secret("passphrase", "")))
            (ui::field("Or the URI of a KMS key", "", ui::secret("kms", "")))
        }
        (ui::field("Collection", "Only if the cluster does not know it, or its credentials.", ui::secret("store", "")))
        div {
            @for ((name, label), is_set) in SWITCHES.into_iter().zip(switches) {
                div { (ui::checkbox(name, label, is_set)) }
            }
        }
    }
}
