//! What a page shows in place of an empty list.

use maud::{Html, html};

use crate::context::Context;
use crate::ui;

/// The empty state of a list of sources.
pub(crate) fn no_sources(cx: &Context) -> Html {
    if !cx.is_admin() {
        let advice =
            html! { "Ask an admin of the cluster to add one, or to give you a role on one." };
        return ui::empty("You see no sources", advice);
    }
    let advice = html! {
        p { "Holdfast checks your server, and sets up encrypted, tested backups. It takes five minutes." }
        a.button.primary href="/setup" { "Protect a server" }
    };
    ui::empty("Nothing is protected yet", advice)
}
