//! The options in the forms that add and promote a standby.

use holdfast_types::{JobOption, Rights};
use maud::{Html, html};

use super::option_fields::{list_offered, render_field};
use crate::ui;

/// Shows the fields that are rarely needed. `text_of` gives the text of each option's field.
pub(crate) fn render_options(text_of: impl Fn(&JobOption) -> String) -> Html {
    let key_help = "Only if the backups are encrypted, and you are no admin of their source.";
    html! {
        div.fields {
            (ui::field("Passphrase", key_help, ui::secret("passphrase", "")))
            (ui::field("Or the URI of a KMS key", "", ui::secret("kms", "")))
        }
        (ui::field("Collection", "Only if the cluster does not know it, or its credentials.", ui::secret("store", "")))
        div {
            @for option in list_offered::<Rights>() {
                div { (render_field(&option, &text_of(&option))) }
            }
        }
    }
}
