//! The table of standbys, with their state and lag.

use holdfast_client::standbys::{has_vanished, list_standbys};
use holdfast_client::{Health, describe_standby_problem, v1};
use holdfast_types::{JobState, Role};
use maud::{Html, html};

use super::standby_lag::{describe_lag, show_seconds};
use super::{jobs, promotion};
use crate::context::Context;
use crate::ui::{self, Tone};

/// Shows the standbys that are of a source or on it, or else all. Shows nothing if there are none.
pub(crate) fn render_card(cx: &Context, health: &Health, source: Option<&v1::Source>) -> Html {
    let mut standbys = list_standbys(health.jobs.as_deref().unwrap_or_default());
    if let Some(source) = source {
        standbys
            .retain(|(job, _)| job.source == source.name || find_collection(source, job).is_some());
    }
    html! {
        @if !standbys.is_empty() {
            (ui::card("Standbys", render_table(cx, &standbys, &health.sources, false)))
        }
    }
}

/// Returns the collection of a source that a standby's job reads.
pub(crate) fn find_collection<'a>(
    source: &'a v1::Source,
    job: &v1::Job,
) -> Option<&'a v1::SourceCollection> {
    let mut collections = source.collections.iter();
    collections.find(|collection| collection.address == job.collection)
}

pub(crate) fn render_table(
    cx: &Context,
    standbys: &[(&v1::Job, &v1::Standby)],
    sources: &[v1::Source],
    offers_promotion: bool,
) -> Html {
    let columns = [
        "Standby",
        "On",
        "Status",
        "Lag|num",
        "Delay|num",
        "Rows as of|num wide-only",
        "Compared|num wide-only",
        "Actions|unseen",
    ];
    let rows = html! {
        @for (job, standby) in standbys {
            @let status = standby.status.clone().unwrap_or_default();
            @let origin = sources.iter().find(|source| find_collection(source, job).is_some());
            @let (tone, label, reason) = describe_state(job, standby);
            tr id={ "standby-" (job.id) } {
                td.wrap {
                    a href={ "/jobs/" (job.id) } { (standby.database) }
                    small {
                        "from "
                        @if standby.origin != standby.database { (standby.origin) " of " }
                        @match origin {
                            Some(source) => { "source " (source.name) },
                            None => (ui::collection_name(&job.collection)),
                        }
                    }
                }
                td { (ui::source_link(&job.source)) }
                td.wrap { (ui::status(tone, label)) @if !reason.is_empty() { small { (ui::gist(&reason)) } } }
                td.num { (ui::text(&describe_lag(standby).unwrap_or_default())) }
                td.num { @if standby.delay_seconds > 0.0 { (show_seconds(standby.delay_seconds)) } @else { "none" } }
                td.num.wide-only { (cx.time(&status.as_of)) }
                td.num.wide-only { (cx.relative(&status.compared_at)) }
                td {
                    @if offers_promotion { (promotion::render_action(cx, job, standby)) }
                    @else if cx.may(Role::Promoter, &job.source) { a.button.small href="/standbys" { "Promote…" } }
                }
            }
        }
    };
    ui::table("Standbys", &columns, rows)
}

/// Returns a standby's state in a word, and its reason or the empty text.
fn describe_state(job: &v1::Job, standby: &v1::Standby) -> (Tone, &'static str, String) {
    if job.is_in(JobState::Paused) || job.is_in(JobState::PauseRequested) {
        return (Tone::Warn, "Paused", job.pause_reason.clone());
    }
    let Some(status) = &standby.status else {
        return match jobs::describe_wait(job) {
            Some(wait) => (Tone::Warn, "Waiting", wait),
            None if job.is_in(JobState::Running) || job.is_in(JobState::Pending) => {
                (Tone::Busy, "Being built", job.running_status.clone())
            }
            None => (Tone::Neutral, "Stopping", String::new()),
        };
    };
    match describe_standby_problem(standby) {
        _ if has_vanished(standby) => (Tone::Bad, "Vanished", status.hindrance.clone()),
        Some(problem) => (Tone::Warn, "Needs attention", format!("it {problem}")),
        None if !status.hindrance.is_empty() => (Tone::Warn, "Waiting", status.hindrance.clone()),
        None => (Tone::Ok, "Current", String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_standby_that_moves_on_and_can_be_promoted_is_green() {
        type Change = fn(&mut v1::Standby);
        fn status(standby: &mut v1::Standby) -> &mut v1::StandbyStatus {
            standby.status.get_or_insert_default()
        }
        let cases: [(&str, Change, &str); 8] = [
            ("running", |_| {}, "Current"),
            ("paused", |_| {}, "Paused"),
            ("running", |standby| standby.status = None, "Being built"),
            ("reverting", |standby| standby.status = None, "Stopping"),
            (
                "running",
                |standby| standby.lag_seconds = 600.0,
                "Needs attention",
            ),
            (
                "running",
                |standby| status(standby).blocker = "no role".into(),
                "Needs attention",
            ),
            (
                "running",
                |standby| status(standby).hindrance = "no server".into(),
                "Waiting",
            ),
            (
                "running",
                |standby| status(standby).vanished = true,
                "Vanished",
            ),
        ];
        for (state, change, expected) in cases {
            let job = v1::Job {
                state: state.to_owned(),
                ..v1::Job::default()
            };
            let mut standby = v1::Standby::default();
            status(&mut standby).as_of = "2026-12-23T12:00:00Z".to_owned();
            change(&mut standby);
            let (tone, label, _) = describe_state(&job, &standby);
            assert_eq!((label, tone == Tone::Ok), (expected, expected == "Current"));
        }
    }
}
