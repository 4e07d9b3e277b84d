//! The addresses of a source's changes, and the elements that lead there.

use maud::{Html, html};

use crate::ui;

pub(crate) fn path_of(source: &str, page: &str) -> String {
    format!("/sources/{}/{page}", ui::segment(source))
}

/// The region above a source's timeline. The script fills it with the changes of the timeline's
/// period, because a worker must read them first.
pub(crate) fn render_activity(source: &str) -> Html {
    html! {
        div.chart id="activity" data-load=(path_of(source, "activity")) { p.muted { "Reading the changes…" } }
    }
}

/// The links from a source's timeline to its transactions.
pub(crate) fn render_link(source: &str) -> Html {
    html! {
        a.button.small href=(path_of(source, "changes")) { "Find an accident" }
        a.button.small href={ (path_of(source, "changes")) "?customer=1" } { "Bring a customer back" }
    }
}
