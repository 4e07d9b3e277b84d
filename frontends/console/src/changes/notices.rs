//! The notices that the list of changes and the plan of an undo share.

use maud::{Html, html};

use crate::ui::{self, Tone};

/// Takes the place of an answer that a worker is still working on.
pub(super) fn render_waiting(href: &str) -> Html {
    ui::callout(
        Tone::Busy,
        "A worker is still reading",
        html! { a href=(href) data-step data-follow { "Keep waiting" } },
    )
}

pub(super) fn render_notes(notes: &[String]) -> Html {
    html! { @if !notes.is_empty() { (ui::card("Notes", html! { ul.lines { @for note in notes { li { (ui::hint(note)) } } } })) } }
}
