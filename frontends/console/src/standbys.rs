//! The standbys that the cluster keeps, with their lag.
//!
//! | module | job |
//! |---|---|
//! | `request` | the restore that an addition or a promotion asks for |
//! | `addition` | the form that adds one |
//! | `promotion` | the dialog that promotes one |

mod addition;
mod promotion;
mod request;

use axum::Router;
use axum::routing::{get, post};
use holdfast_client::standbys::{has_vanished, list_standbys};
use holdfast_client::{Health, describe_standby_problem, v1};
use holdfast_types::{JobState, Millis, Role};
use maud::{Markup, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::pages::jobs;
use crate::reply::Reply;
use crate::ui::{self, Tone};

/// More unfinished jobs than a cluster accepts.
const MAX_JOBS: u32 = 10_000;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/standbys", get(list))
        .route(
            "/standbys/new",
            get(addition::show_form).post(addition::add),
        )
        .route("/standbys/{job}/promote", post(promotion::promote))
}

async fn list(cx: Context) -> Reply {
    let request = v1::ListJobsRequest {
        limit: MAX_JOBS,
        ..v1::ListJobsRequest::default()
    };
    let (jobs, sources) = tokio::try_join!(cx.api.list_jobs(request), cx.api.list_sources())?;
    let standbys = list_standbys(&jobs.jobs);
    let subtitle = html! { "A standby is a restore that stays current, and opens in seconds." };
    let actions = html! {
        @if cx.may_somewhere(Role::Restorer) { a.button.primary href="/standbys/new" { "Add a standby" } }
    };
    let table = if standbys.is_empty() {
        let advice =
            html! { "A standby needs a backup, and a registered PostgreSQL server to live on." };
        ui::empty("No standbys", advice)
    } else {
        render_table(&cx, &standbys, &sources.sources, true)
    };
    let content = html! {
        (ui::heading("Standbys", subtitle, actions))
        (ui::live("standbys", html! { div.card { (table) } }))
    };
    Ok(cx.page(NavigationEntry::Standbys, "Standbys", content))
}

/// Shows the standbys that are of a source or on it, or else all. Shows nothing if there are none.
pub(crate) fn render_card(cx: &Context, health: &Health, source: Option<&v1::Source>) -> Markup {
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
fn find_collection<'a>(source: &'a v1::Source, job: &v1::Job) -> Option<&'a v1::SourceCollection> {
    let mut collections = source.collections.iter();
    collections.find(|collection| collection.address == job.collection)
}

fn render_table(
    cx: &Context,
    standbys: &[(&v1::Job, &v1::Standby)],
    sources: &[v1::Source],
    offers_promotion: bool,
) -> Markup {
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

fn show_seconds(seconds: f64) -> String {
    ui::duration(Millis((seconds * 1000.0) as u64))
}

/// Returns the age of a standby's rows beyond its delay, if that is known.
pub(crate) fn describe_lag(standby: &v1::Standby) -> Option<String> {
    (standby.lag_seconds >= 0.0).then(|| show_seconds(standby.lag_seconds))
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
