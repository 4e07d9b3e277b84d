//! Words the cluster's remedies for a page. They are written for a terminal, and name commands.

use holdfast_types::{
    BackupOptions, HintAction, HintCommand, HintPart, Options, RestoreOptions, Timestamp,
    split_hint,
};
use maud::{Html, html};
use std::collections::BTreeSet;

use super::links::{href, segment};
use super::values::sentence;

/// The flags whose fields the options of jobs do not declare, each with its label.
const FIELDS: [(&str, &str); 13] = [
    ("accept", "Accept a shortfall"),
    ("as-of", "Time to restore"),
    ("clear-passwords", "Remove the stored password"),
    ("fire-triggers", "Let triggers and rules fire"),
    ("for", "The customer's row"),
    ("into-db", "Into the database"),
    ("kind", "Undo, in Bring one customer back"),
    ("link", "Links"),
    ("new-db-name", "Restore under the name"),
    ("new-table-name", "Restore under the name"),
    ("on-conflict", "If rows were changed again since"),
    ("other-database", "The target may be another database"),
    ("passphrase-file", "Passphrase"),
];

/// A link that takes the place of a command in a sentence.
struct PageLink<'a> {
    /// What the reader does there: `open`.
    verb: &'static str,
    /// The verb's object: `the job`.
    object: &'static str,
    path: String,
    /// The words of the sentence that follow the command in its clause.
    rest: &'a str,
}

impl<'a> PageLink<'a> {
    /// Returns the link to the page that does what a command does, if there is one.
    fn replacing(command: HintCommand<'a>) -> Option<Self> {
        let link = |verb, object, path| Self {
            verb,
            object,
            path,
            rest: "",
        };
        let arguments = command.arguments;
        let (first, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
        let job = || Some(format!("/jobs/{}", command.id()?));
        let schedule = || Some(format!("/schedules/{}", command.id()?));
        let source_page = |name, page| format!("/sources/{}/{page}", segment(name));
        Some(match (command.action, first) {
            (Some(HintAction::OpenJob), "show") => link("open", "the job", job()?),
            (Some(HintAction::OpenJob), "resume") => link("resume", "the job", job()?),
            (Some(HintAction::OpenJob), "cancel") => link("cancel", "the job", job()?),
            (Some(HintAction::OpenSchedule), "show") => link("open", "the schedule", schedule()?),
            (Some(HintAction::OpenSchedule), "run") => link("run", "the schedule", schedule()?),
            (Some(HintAction::OpenSchedule), "prove") => {
                link("start", "the schedule's restore test", schedule()?)
            }
            (Some(HintAction::ResumeSchedule), _) => link("resume", "the schedule", schedule()?),
            (Some(HintAction::ListJobs), _) if arguments.contains("--schedule") => {
                let path = format!("/jobs?schedule={}", command.id()?);
                link("see", "the schedule's runs", path)
            }
            (Some(HintAction::CreateSchedule), source) => {
                let path = href("/schedules/new", &[("source", source)]);
                link("create", "a schedule", path)
            }
            (Some(HintAction::ShowCluster), "") => {
                link("see", "the workers and coordinators", "/workers".to_owned())
            }
            (Some(HintAction::CheckSource), source) if is_name(source) && !rest.contains("--") => {
                let path = source_page(source, "servers");
                Self {
                    rest,
                    ..link("open", "the check of its servers", path)
                }
            }
            (None, "changes") => {
                let source = rest.split(' ').next().filter(|word| is_name(word))?;
                link("look at", "the changes", source_page(source, "changes"))
            }
            _ => return None,
        })
    }

    /// `before` is the text of the remedy up to the command.
    fn render(&self, before: &str) -> Html {
        let has_verb = before.to_lowercase().ends_with("see ") || !self.rest.is_empty();
        let mut label = self.object.to_owned();
        if !has_verb {
            label = format!("{} {label}", self.verb);
        }
        if before.is_empty() {
            label = sentence(&label);
        }
        html! { a href=(self.path) { (label) } @if !self.rest.is_empty() { " " (self.rest) } }
    }
}

/// Whether a word of a command is a name, and neither an option nor a placeholder such as `NAME`.
fn is_name(word: &str) -> bool {
    !word.starts_with('-') && word != word.to_uppercase()
}

/// Shows a remedy as a sentence. A command becomes a link if a page does the same, and else code
/// that can be copied.
pub(crate) fn render(text: &str, show_time: impl Fn(Timestamp) -> Html) -> Html {
    let text = sentence(text);
    let mut before = String::new();
    let mut parts = Vec::new();
    let mut flags = BTreeSet::new();
    for part in split_hint(&text) {
        parts.push(match part {
            HintPart::Command(command) => match PageLink::replacing(command) {
                Some(link) => link.render(&before),
                None => render_command(command),
            },
            _ if let Some(flag) = read_flag(part.written()) => {
                flags.insert(flag);
                html! { code { (part.written().trim_matches('`')) } }
            }
            _ => match part.written().parse() {
                Ok(time) => show_time(time),
                Err(_) => html! { (part.written().trim_matches('`')) },
            },
        });
        before.push_str(part.written());
    }
    html! { span.remedy { @for part in parts { (part) } (render_legend(&flags)) } }
}

/// Says where the options of the command line that a remedy names are on the page, if they are.
fn render_legend(flags: &BTreeSet<&str>) -> Html {
    let offered = [RestoreOptions::list(), BackupOptions::list()].concat();
    let find_label = |flag: &str| {
        let own = FIELDS
            .into_iter()
            .find_map(|(own, label)| (own == flag).then_some(label));
        own.or_else(|| offered.iter().find(|option| option.flag() == flag)?.label)
    };
    html! {
        @for flag in flags {
            " (" code { "--" (flag) }
            @if let Some(label) = find_label(flag) { " is the field “" (label) "”)" } @else { " needs the command line)" }
        }
    }
}

/// Returns the name of an option such as `--link a.b=c`.
fn read_flag(written: &str) -> Option<&str> {
    let flag = written
        .trim_matches('`')
        .split(' ')
        .next()?
        .strip_prefix("--");
    flag.filter(|name| name.starts_with(char::is_alphabetic))
}

fn render_command(command: HintCommand<'_>) -> Html {
    html! {
        span.command {
            code { (command.written.trim_matches('`')) }
            button.button.needs-script type="button" data-copy { "Copy" }
        }
    }
}

/// Shows the hint of an error.
pub(crate) fn hint(text: &str) -> Html {
    render(text, |time| html! { (time) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a remedy with its links as `[path|label]`.
    fn show(text: &str) -> String {
        let html = render(text, |_| html! { "noon" }).into_string();
        let inner = html.trim_start_matches("<span class=\"remedy\">");
        inner
            .trim_end_matches("</span>")
            .replace("<a href=\"", "[")
            .replace("\">", "|")
            .replace("</a>", "]")
    }

    #[test]
    fn a_command_that_a_page_can_do_becomes_a_link_in_its_sentence() {
        for (remedy, expected) in [
            (
                "a backup closes the gap; see holdfast job show 1885898773042827264",
                "A backup closes the gap; see [/jobs/1885898773042827264|the job]",
            ),
            (
                "holdfast job show 8; then take a full backup",
                "[/jobs/8|Open the job]; then take a full backup",
            ),
            (
                "holdfast job resume 9, or holdfast job cancel 9",
                "[/jobs/9|Resume the job], or [/jobs/9|cancel the job]",
            ),
            (
                "holdfast job list --all --schedule 7",
                "[/jobs?schedule=7|See the schedule's runs]",
            ),
            (
                "it is due at 2026-12-27T00:00:00Z; to take it now: holdfast schedule run 7",
                "It is due at noon; to take it now: [/schedules/7|run the schedule]",
            ),
            (
                "holdfast schedule add a INTO URI",
                "[/schedules/new?source=a|Create a schedule]",
            ),
            (
                "drop it; holdfast source check a shows how",
                "Drop it; [/sources/a/servers|the check of its servers] shows how",
            ),
            (
                "holdfast changes a --transaction 7",
                "[/sources/a/changes|Look at the changes]",
            ),
            (
                "see `holdfast status`",
                "See [/workers|the workers and coordinators]",
            ),
        ] {
            assert_eq!(show(remedy), expected);
        }
    }

    #[test]
    fn an_option_is_found_on_the_page_or_needs_the_command_line() {
        assert_eq!(
            show("add `--link a=b`, or --mask FILE"),
            "Add <code>--link a=b</code>, or <code>--mask</code> FILE (<code>--link</code> is the field “Links”) \
             (<code>--mask</code> needs the command line)"
        );
    }

    #[test]
    fn any_other_command_is_code_and_text_stays_text() {
        for command in [
            "holdfast hold remove 5",
            "holdfast cluster-key status",
            "holdfast source check NAME",
        ] {
            let shown = show(&format!("ask <again>, or run `{command}`"));
            assert!(shown.starts_with("Ask &lt;again&gt;, or run "), "{shown}");
            assert!(
                shown.contains(&format!("<code>{command}</code>")),
                "{shown}"
            );
        }
    }
}
