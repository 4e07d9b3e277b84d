//! Shows a source's status and its problems, for the overview and for the source's own page.

use holdfast_client::{Level, Problem, RestoreTestState, SourceState, SourceStatus, v1};
use holdfast_types::{Role, Timestamp};
use maud::{Html, html};

use super::acknowledgements;
use crate::context::Context;
use crate::ui::{self, Tone, remedy, some_of};

pub(crate) fn tone(state: SourceState) -> Tone {
    match state {
        SourceState::AtRisk => Tone::Bad,
        SourceState::NoBackup | SourceState::NeedsAttention => Tone::Warn,
        SourceState::Unscheduled => Tone::Neutral,
        SourceState::Protected => Tone::Ok,
    }
}

pub(crate) fn state(source: &SourceStatus) -> Html {
    let label = match source.state {
        SourceState::AtRisk => "At risk",
        SourceState::NoBackup => "No backup",
        SourceState::NeedsAttention => "Needs attention",
        SourceState::Unscheduled => "Not scheduled",
        SourceState::Protected if source.is_scratch() => "Needs no backup",
        SourceState::Protected => "Protected",
    };
    ui::status(tone(source.state), label)
}

/// Names the backed-up parts, unless the whole source is backed up.
pub(crate) fn render_parts(source: &SourceStatus) -> Html {
    html! { @if !source.parts.is_empty() { span.parts { "only " (some_of(&source.parts)) } } }
}

/// The changes that neither a backup nor the collected log has.
pub(crate) fn exposure(source: &SourceStatus) -> Html {
    html! {
        @if let Some(length) = source.exposure { "last " (ui::duration(length)) }
        @else if source.is_scratch() { "nothing" }
        @else { "everything" }
        @if let Some(length) = source.exposure_without_gaps {
            small.others { "other tables: last " (ui::duration(length)) }
        }
    }
}

pub(crate) fn restore_test(cx: &Context, source: &SourceStatus) -> Html {
    let (tone, label, time) = match source.restore_test {
        None => return html! { span.muted { "Not set up" } },
        Some(RestoreTestState::Failed(time)) => (Tone::Bad, "Failed", Some(time)),
        Some(RestoreTestState::Overdue) => (Tone::Bad, "Overdue", None),
        Some(RestoreTestState::NotRestored(time)) => {
            (Tone::Neutral, "Nothing restored", Some(time))
        }
        Some(RestoreTestState::Pending) => (Tone::Neutral, "Not run yet", None),
        Some(RestoreTestState::Passed(time)) if source.is_test_sampled => {
            (Tone::Ok, "A sample passed", Some(time))
        }
        Some(RestoreTestState::Passed(time)) => (Tone::Ok, "Passed", Some(time)),
    };
    html! { (ui::status(tone, label)) @if time.is_some() { " " span.muted { (cx.relative(time)) } } }
}

/// Shows since when every database's backups are known to equal the server.
pub(crate) fn comparison(cx: &Context, source: &v1::Source) -> Html {
    let all = source.protection.iter().flat_map(|part| &part.comparisons);
    let oldest = all
        .map(|comparison| comparison.equal_at.parse::<Timestamp>().ok())
        .min();
    let Some(equal_at) = oldest else {
        return ui::nothing();
    };
    match equal_at {
        None => html! { span.muted { "Not yet" } },
        Some(time) => {
            html! { span.outcome-word { "Equal" } " " span.muted { (cx.relative(time)) } }
        }
    }
}

/// Explains why a source is not protected, if the cause lies with the source.
pub(crate) fn advice(cx: &Context, source: &SourceStatus) -> Option<Html> {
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
        p { (remedy::render(&problem.remedy, |time| cx.time(time))) }
    })
}

/// A problem with its remedy.
pub(crate) fn callout(cx: &Context, problem: &Problem) -> Html {
    let tone = match problem.level {
        Level::Critical => Tone::Bad,
        Level::Warning => Tone::Warn,
    };
    let detail = html! {
        @if problem.since.is_some() { "Since " (cx.time(problem.since)) ". " }
        (remedy::render(&problem.remedy, |time| cx.time(time)))
        @if problem.level == Level::Warning && cx.is_admin() { " " (acknowledgements::render_action(cx, problem)) }
    };
    ui::report(tone, &problem.what, detail)
}
