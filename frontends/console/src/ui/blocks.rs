//! The blocks that a page consists of.

use holdfast_types::Fault;
use maud::{Html, html};

use super::messages::{details, gist};
use super::remedy::hint;
use super::values::Tone;

/// Whether a part of a page has no content.
pub(crate) fn is_empty(part: &Html) -> bool {
    part.clone().into_string().is_empty()
}

/// The top of a page: its title, a line below it, and its buttons.
pub(crate) fn heading(title: &str, subtitle: Html, actions: Html) -> Html {
    html! {
        div.heading {
            div { h1 { (title) } div.subtitle { (subtitle) } }
            div.actions { (actions) }
        }
    }
}

/// A titled box. Tables and facts reach to its edges; put other content into a `div.pad`.
pub(crate) fn card(title: &str, content: Html) -> Html {
    html! { section.card { h2 { (title) } (content) } }
}

/// A table of `tr` rows. `label` names it for screen readers.
///
/// A column's title may end with its cells' classes, as in `Size|num wide-only`. The class `unseen`
/// keeps the title for screen readers only.
pub(crate) fn table(label: &str, columns: &[&str], rows: Html) -> Html {
    html! {
        div.table role="group" aria-label=(label) tabindex="0" {
            table {
                thead { tr {
                    @for column in columns {
                        @let (title, class) = column.split_once('|').unwrap_or((*column, ""));
                        th scope="col" class=(class) { span { (title) } }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

/// A table whose rows are the result of a search, and may be none.
pub(crate) fn list(label: &str, columns: &[&str], rows: Html) -> Html {
    if is_empty(&rows) {
        empty(
            &format!("No {}", label.to_lowercase()),
            html! { "None exists, or none matches the search." },
        )
    } else {
        table(label, columns, rows)
    }
}

/// Names with their values. Empty values are left out.
pub(crate) fn facts<'a>(pairs: impl IntoIterator<Item = (&'a str, Html)>) -> Html {
    html! {
        dl.facts {
            @for (name, value) in pairs {
                @if !is_empty(&value) { div { dt { (name) } dd { (value) } } }
            }
        }
    }
}

/// Takes the place of a list without entries, and says what to do.
pub(crate) fn empty(title: &str, advice: Html) -> Html {
    html! { div.empty { strong { (title) } div { (advice) } } }
}

/// A message that stands out.
pub(crate) fn callout(tone: Tone, title: &str, detail: Html) -> Html {
    html! { div class={ "callout " (tone.class()) } { strong { (title) } div { (detail) } } }
}

/// A message of the cluster that stands out: one sentence, advice, and folded details.
pub(crate) fn report(tone: Tone, message: &str, advice: Html) -> Html {
    html! { div class={ "callout " (tone.class()) } { strong { (gist(message)) } div { (advice) } (details(message)) } }
}

/// An error with its hint.
pub(crate) fn fault(fault: &Fault) -> Html {
    // A form has boxes for the shortfalls.
    let remedy = fault.split_shortfalls().map(|(remedy, _)| remedy);
    let hint = hint(remedy.or(fault.hint.as_deref()).unwrap_or_default());
    html! { div role="alert" { (report(Tone::Bad, &fault.message, hint)) } }
}

/// Links to the pages of one subject, as labels and paths.
pub(crate) fn tabs(label: &str, current: &str, pages: &[(&str, String)]) -> Html {
    html! {
        nav.tabs aria-label=(label) {
            @for (title, path) in pages { a href=(path) aria-current=[(*title == current).then_some("page")] { (title) } }
        }
    }
}

/// A region that the script keeps current. `id` is unique on its page.
pub(crate) fn live(id: &str, content: Html) -> Html {
    html! { div.stack id=(id) data-live { (content) } }
}
