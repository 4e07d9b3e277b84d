//! Shows a source's status and its problems, for the overview and for the source's own page.

use holdfast_client::{Level, Problem, RestoreTestState, SourceState, SourceStatus};
use holdfast_types::{HintAction, HintPart, Role, Timestamp, split_hint};
use maud::{Markup, html};

use super::acknowledgements;
use crate::context::Context;
use crate::ui::{self, Tone};

pub(crate) fn tone(state: SourceState) -> Tone {
    match state {
        SourceState::AtRisk => Tone::Bad,
        SourceState::NoBackup | SourceState::NeedsAttention => Tone::Warn,
        SourceState::Unscheduled => Tone::Neutral,
        SourceState::Protected => Tone::Ok,
    }
}

pub(crate) fn state(source: &SourceStatus) -> Markup {
    let label = match source.state {
        SourceState::AtRisk => "At risk",
        SourceState::NoBackup => "No backup",
        SourceState::NeedsAttention => "Needs attention",
        SourceState::Unscheduled => "Not scheduled",
        SourceState::Protected if source.is_scratch() => "For restore tests",
        SourceState::Protected => "Protected",
    };
    ui::status(tone(source.state), label)
}

/// Names the backed-up parts, unless the whole source is backed up.
pub(crate) fn render_parts(source: &SourceStatus) -> Markup {
    html! { @if !source.parts.is_empty() { span.parts { "only " (some_of(&source.parts)) } } }
}

/// Names the first two entries, and counts the others.
pub(crate) fn some_of(names: &[String]) -> String {
    match names {
        [first, second, others @ ..] if !others.is_empty() => {
            format!("{first}, {second} and {} more", others.len())
        }
        few => few.join(", "),
    }
}

/// The changes that neither a backup nor the collected log has.
pub(crate) fn exposure(source: &SourceStatus) -> Markup {
    html! {
        @if let Some(length) = source.exposure { "last " (ui::duration(length)) }
        @else if source.is_scratch() { "nothing" }
        @else { "everything" }
        @if let Some(length) = source.exposure_without_gaps {
            small.others { "other tables: last " (ui::duration(length)) }
        }
    }
}

pub(crate) fn restore_test(cx: &Context, source: &SourceStatus) -> Markup {
    let (tone, label, time) = match source.restore_test {
        None => return html! { span.muted { "Not set up" } },
        Some(RestoreTestState::Failed(time)) => (Tone::Bad, "Failed", Some(time)),
        Some(RestoreTestState::Overdue) => (Tone::Bad, "Overdue", None),
        Some(RestoreTestState::Pending) => (Tone::Neutral, "Not run yet", None),
        Some(RestoreTestState::Passed(time)) => (Tone::Ok, "Passed", Some(time)),
    };
    html! { (ui::status(tone, label)) @if time.is_some() { " " span.muted { (cx.relative(time)) } } }
}

/// Explains why a source is not protected, if the cause lies with the source.
pub(crate) fn advice(cx: &Context, source: &SourceStatus) -> Option<Markup> {
    let name = source.name.as_str();
    let Some((problem, others)) = source.problems.split_first() else {
        return (source.state == SourceState::Unscheduled).then(|| {
            html! {
                p {
                    "No schedule renews all of its backups, so they grow older. "
                    @if cx.may(Role::Operator, name) {
                        a href=(ui::href("/schedules/new", &[("source", name)])) { "New schedule" }
                    }
                }
            }
        });
    };
    Some(html! {
        p { (ui::gist(&problem.what))
            @if problem.since.is_some() { span.muted { " · since " (cx.time(problem.since)) } }
            @if !others.is_empty() {
                span.muted { " · " }
                a href={ "/sources/" (ui::segment(name)) } { (others.len()) " more" }
            }
        }
        p { (remedy(name, &problem.remedy, |time| cx.time(time))) }
    })
}

/// A problem with its remedy. `source` is empty for a problem of the cluster.
pub(crate) fn callout(cx: &Context, source: &str, problem: &Problem) -> Markup {
    let tone = match problem.level {
        Level::Critical => Tone::Bad,
        Level::Warning => Tone::Warn,
    };
    let detail = html! {
        @if problem.since.is_some() { "Since " (cx.time(problem.since)) ". " }
        (remedy(source, &problem.remedy, |time| cx.time(time)))
        @if problem.level == Level::Warning && cx.is_admin() { " " (acknowledgements::render_action(cx, problem)) }
    };
    ui::report(tone, &problem.what, detail)
}

/// Shows the hint of an error.
pub(crate) fn hint(text: &str) -> Markup {
    remedy("", text, |time| html! { (time) })
}

/// Shows a remedy whose commands can be copied, and links to the page that does the same. That link
/// stands for a command with a long number.
fn remedy(source: &str, text: &str, show_time: impl Fn(Timestamp) -> Markup) -> Markup {
    let text = ui::sentence(text);
    let page = page_for(source, &text);
    html! {
        span.remedy {
            @for part in split_hint(&text) {
                @if let HintPart::Command(command) = part {
                    @let is_linked = page.is_some() && ui::has_id(command.written);
                    span.command {
                        code hidden[is_linked] { (command.written.trim_matches('`')) }
                        button.link.needs-script type="button" data-copy { @if is_linked { "Copy the command" } @else { "Copy" } }
                    }
                } @else if let Ok(time) = part.written().parse::<Timestamp>() {
                    (show_time(time))
                } @else {
                    (part.written().trim_matches('`'))
                }
            }
            @if let Some((label, path)) = &page { " " a href=(path) { (label) } }
        }
    }
}

/// Returns the label and the path of the page for a remedy's first command.
fn page_for(source: &str, remedy: &str) -> Option<(&'static str, String)> {
    let command = split_hint(remedy).find_map(|part| match part {
        HintPart::Command(command) => Some(command),
        _ => None,
    })?;
    let id = command.id();
    Some(match command.action? {
        HintAction::ListJobs => ("See its runs", format!("/jobs?schedule={}", id?)),
        HintAction::OpenJob => ("Open the job", format!("/jobs/{}", id?)),
        HintAction::CreateSchedule => {
            let path = ui::href("/schedules/new", &[("source", source)]);
            ("New schedule", path)
        }
        HintAction::OpenSchedule | HintAction::AlterSchedule | HintAction::ResumeSchedule => {
            ("Open the schedule", format!("/schedules/{}", id?))
        }
        HintAction::AddCoordinator
        | HintAction::RemoveWorker
        | HintAction::ShowCluster
        | HintAction::StartProcess => ("See workers", "/workers".to_owned()),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_links_to_the_page_of_its_first_command() {
        for (remedy, path) in [
            (
                "holdfast job show 8; then take a full backup",
                Some("/jobs/8"),
            ),
            (
                "holdfast job resume 9, or holdfast job cancel 9",
                Some("/jobs/9"),
            ),
            (
                "holdfast job list --all --schedule 7",
                Some("/jobs?schedule=7"),
            ),
            (
                "to take it now: holdfast schedule run 7",
                Some("/schedules/7"),
            ),
            (
                "holdfast schedule create a INTO URI",
                Some("/schedules/new?source=a"),
            ),
            ("holdfast hold drop 5, if that server is gone", None),
            ("free some space", None),
        ] {
            let found = page_for("a", remedy).map(|(_, path)| path);
            assert_eq!(found.as_deref(), path, "{remedy}");
        }
    }

    #[test]
    fn commands_in_a_remedy_are_code_and_its_times_are_the_readers() {
        let text = "ask <again> at 2026-12-27T00:00:00Z, or see `holdfast hold list`; wait";
        let shown = remedy("a", text, |_| html! { "noon" }).into_string();
        let expected = "Ask &lt;again&gt; at noon, or see <span class=\"command\"><code>holdfast hold list</code>";
        assert!(shown.contains(expected), "{shown}");
    }
}
