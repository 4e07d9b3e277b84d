//! Form controls, and the statements that do the same as a form.

use holdfast_types::Digest;
use maud::{Html, html};

use crate::context::Context;

/// A labelled control, with an optional line of help.
pub(crate) fn field(label: &str, help: &str, control: Html) -> Html {
    html! {
        label.field {
            span { (label) }
            (control)
            @if !help.is_empty() { small { (help) } }
        }
    }
}

pub(crate) fn input(name: &str, value: &str, placeholder: &str) -> Html {
    html! { input name=(name) value=(value) placeholder=(placeholder) autocomplete="off" spellcheck="false"; }
}

/// A field for a secret. No page ever gives it a value.
pub(crate) fn secret(name: &str, placeholder: &str) -> Html {
    html! { input type="password" name=(name) placeholder=(placeholder) autocomplete="new-password"; }
}

/// A menu of `(value, label)` options.
pub(crate) fn select<'a>(
    name: &str,
    current: &str,
    options: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Html {
    html! {
        select name=(name) {
            @for (value, label) in options {
                option value=(value) selected[value == current] { (label) }
            }
        }
    }
}

pub(crate) fn checkbox(name: &str, label: &str, is_checked: bool) -> Html {
    html! {
        label.check { input type="checkbox" name=(name) value="1" checked[is_checked]; (label) }
    }
}

/// Builds a `holdfast` command line, quoted for the shell.
pub(crate) fn command<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    // This fails only on a zero byte, which no command line can contain.
    shlex::try_join(std::iter::once("holdfast").chain(words)).unwrap_or_default()
}

/// Shows the SQL statement and the command that do the same, each with a copy button. Either may be
/// empty.
pub(crate) fn equivalent(sql: &str, command: &str) -> Html {
    copyable(&[("SQL", sql), ("Shell", command)])
}

/// Like [`equivalent`], for those who ask for it.
pub(crate) fn folded_equivalent(sql: &str, command: &str) -> Html {
    html! { details.fold { summary { "Its number, in SQL and on the command line" } (equivalent(sql, command)) } }
}

/// Shows labelled texts, each with a copy button. Empty ones are left out.
pub(crate) fn copyable(texts: &[(&str, &str)]) -> Html {
    html! {
        div.equivalent {
            @for (language, code) in texts {
                @if !code.is_empty() {
                    div {
                        span { (language) }
                        pre { code { (code) } }
                        button.button.small.needs-script type="button" data-copy
                            aria-label={ "Copy " (language) } { "Copy" }
                    }
                }
            }
        }
    }
}

/// A button that changes something. It opens a dialog that explains the change, shows its SQL and
/// asks for confirmation. The dialog needs no script.
#[derive(Default)]
pub(crate) struct ActionButton<'a> {
    /// The text of the button.
    pub(crate) label: &'a str,
    /// The title of the dialog, and the text of its button: `Pause job 7`.
    pub(crate) title: &'a str,
    /// What will happen.
    pub(crate) effect: &'a str,
    /// Where the form is posted.
    pub(crate) path: &'a str,
    pub(crate) sql: &'a str,
    /// Replaces `sql` if the statement depends on `fields`. The script fills in `{field:name}` as
    /// an identifier, `{field:text}` as a string, `{field:word}` as the keyword of a menu, and
    /// `{field:secret}` as `:'secret'`. It leaves out a part in `[ ]` whose field is empty.
    pub(crate) template: &'a str,
    /// Further controls of the form.
    pub(crate) fields: Html,
    /// Whether the change cannot be undone.
    pub(crate) is_destructive: bool,
}

impl ActionButton<'_> {
    pub(crate) fn render(&self, cx: &Context) -> Html {
        let digest = Digest::of(self.path.as_bytes()).to_string();
        let id = format!("action-{digest:.12}");
        // Without script, the statement shows the names of its fields.
        let kinds = [":name}", ":text}", ":word}", ":secret}"].iter();
        let outline = kinds.fold(self.template.to_owned(), |text, kind| {
            text.replace(kind, "}")
        });
        html! {
            button.button type="button" id={ (id) "-button" } popovertarget=(id) { (self.label) }
            div.dialog id=(id) popover role="dialog" aria-label=(self.title) {
                form.stack method="post" action=(self.path) {
                    (cx.csrf())
                    div { h2 { (self.title) } p.muted { (self.effect) } }
                    (self.fields)
                    @if self.template.is_empty() { (equivalent(self.sql, "")) } @else {
                        div data-keep data-template=(self.template) {
                            (equivalent(&outline, ""))
                        }
                    }
                    div.actions {
                        button.button type="button" popovertarget=(id) popovertargetaction="hide" {
                            "Close"
                        }
                        button.button.primary.danger[self.is_destructive] { (self.title) }
                    }
                }
            }
        }
    }
}

pub(crate) fn hidden(name: &str, value: &str) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}
