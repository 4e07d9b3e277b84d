//! The first page: whether every source is protected, its history, and what runs now.

mod history_card;

use axum::Router;
use axum::routing::get;
use futures::future::join_all;
use holdfast_client::{Health, SourceState, SourceStatus, v1};
use holdfast_types::{JobState, Millis, Role};
use maud::{Html, html};

use crate::components::empty_states::no_sources;
use crate::components::history::SourcePast;
use crate::components::standby_lag::describe_lag;
use crate::components::storage::{CollectedLogs, list_remembered_jobs};
use crate::components::{acknowledgements, jobs, standbys, status};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::find;
use crate::reply::Reply;
use crate::ui::{self, Tone};

/// The running jobs that are shown. The list of jobs has the others.
const MAX_JOBS: usize = 20;
/// The sources whose history is drawn. The size of any other links to its charts.
const MAX_HISTORIES: usize = 8;
/// The sources on one page. The worst come first, so the first page is the one to watch.
const PAGE_SOURCES: usize = 8;

pub(crate) fn routes() -> Router {
    Router::new().route("/", get(show))
}

async fn show(cx: Context) -> Reply {
    let health = Health::ask(cx.api.as_ref(), v1::ListJobsRequest::default()).await?;
    let found = health.by_source(cx.now);
    let is_complete = health.status.leader != 0 && health.unanswered.is_empty();
    let mut matching = found.sources.clone();
    matching.retain(|source| ui::matches(&cx, &[], &[&source.name]));
    let is_fleet = found.sources.len() > PAGE_SOURCES;
    let (rows, pager) = ui::paged_by(&cx, &matching, PAGE_SOURCES);
    // The state of the sources matters more than their history, so a failure only leaves that out.
    let past_jobs = if is_complete {
        list_remembered_jobs(&cx).await.ok()
    } else {
        None
    };
    let histories = match &past_jobs {
        Some(jobs) => render_histories(&cx, &health, rows, jobs).await,
        None => html! {},
    };
    let head = html! {
        (ui::heading("Overview", summary(&found.sources, is_complete), html! {
            @if cx.is_admin() && !rows.is_empty() { a.button href="/setup" { "Protect a server" } }
        }))
        @for problem in &found.cluster { (status::callout(&cx, problem)) }
    };
    let content = html! {
        @if !rows.is_empty() {
            section.card.sources { h2 { "Sources" } (sources(&cx, &health, rows, past_jobs.as_deref())) (pager) }
        } @else if !found.sources.is_empty() {
            (ui::card("Sources", ui::empty("No source has that name", html! {})))
        } @else if is_complete {
            (ui::card("Sources", no_sources(&cx)))
        }
        (standbys::render_card(&cx, &health, None))
        (histories)
        (acknowledgements::render_list(&cx, &health))
        @if let Some(jobs) = &health.jobs {
            (ui::card("Running now", running(&cx, jobs, &found.sources)))
        }
    };
    // A refresh must not replace the field in which somebody types.
    let page = if is_fleet {
        html! { (ui::live("summary", head)) (ui::filters(&cx, "Search sources", &[])) (ui::live("overview", content)) }
    } else {
        ui::live("overview", html! { (head) (content) })
    };
    Ok(cx.page(NavigationEntry::Overview, "Overview", page))
}

/// Draws the history of the first sources that have a backup.
async fn render_histories(
    cx: &Context,
    health: &Health,
    sources: &[SourceStatus],
    jobs: &[v1::Job],
) -> Html {
    let backed_up = sources
        .iter()
        .filter(|source| source.protected_until.is_some());
    let cards = backed_up.take(MAX_HISTORIES).map(|status| async move {
        let source = find(&health.sources, &status.name).ok()?;
        let history = SourcePast::load(cx, health, source, jobs).await.ok()??;
        Some(history_card::render(cx, &source.name, &history))
    });
    let cards = join_all(cards.collect::<Vec<_>>()).await;
    let cards: Vec<_> = cards.into_iter().flatten().collect();
    html! { @if !cards.is_empty() { div.columns.pairs id="histories" { @for card in cards { (card) } } } }
}

/// Shows the size of a source's backups and log, which is unknown without `jobs`.
fn render_size(cx: &Context, source: &v1::Source, jobs: Option<&[v1::Job]>) -> Html {
    if source.protection.is_empty() {
        return ui::nothing();
    }
    let Some(jobs) = jobs else {
        return ui::nothing();
    };
    let size = CollectedLogs::of(&source.name, jobs, cx.now).add_to(source);
    html! { a href={ "/sources/" (ui::segment(&source.name)) "/trends" } { (ui::size(size.total())) } }
}

/// The state of all sources in one line.
fn summary(sources: &[SourceStatus], is_complete: bool) -> Html {
    // Staging needs no protection.
    let is_idle =
        |source: &&SourceStatus| source.is_scratch() && source.state == SourceState::Protected;
    let sources: Vec<_> = sources.iter().filter(|source| !is_idle(source)).collect();
    let protected = sources
        .iter()
        .filter(|source| source.state == SourceState::Protected);
    if !is_complete {
        return ui::status(Tone::Bad, "The state of the backups is unknown");
    }
    let Some(worst) = sources.first() else {
        return html! { "Nothing is backed up yet" };
    };
    let text = match (protected.count(), sources.len()) {
        (1, 1) => "Your source is protected".to_owned(),
        (_, 1) => "Your source needs a look".to_owned(),
        (count, all) if count == all => format!("All {all} sources are protected"),
        (count, all) if count + 1 == all => format!("1 of {all} sources needs a look"),
        (count, all) => format!("{} of {all} sources need a look", all - count),
    };
    ui::status(status::tone(worst.state), &text)
}

fn sources(
    cx: &Context,
    health: &Health,
    sources: &[SourceStatus],
    jobs: Option<&[v1::Job]>,
) -> Html {
    let columns = [
        "Source",
        "State",
        "Protected until|wide-only",
        "Would be lost|wide-only",
        "Stored|wide-only",
        "Restore test|wide-only",
        "Compared with server|wide-only",
        "Next backup|wide-only",
        "Actions|unseen",
    ];
    let rows = html! {
        @for source in sources {
            @let name = source.name.as_str();
            @let listed = find(&health.sources, name).ok();
            @let advice = status::advice(cx, source);
            tr.has-advice[advice.is_some()] id={ "source-" (name) } {
                td.name { (ui::source_link(name)) (status::render_parts(source)) }
                td.nowrap { (status::state(source)) small.narrow-only { "would lose " (status::exposure(source)) } }
                td.nowrap.wide-only { (cx.time(source.protected_until)) }
                td.nowrap.wide-only { (status::exposure(source)) }
                td.nowrap.wide-only { @if let Some(listed) = listed { (render_size(cx, listed, jobs)) } }
                td.nowrap.wide-only { (status::restore_test(cx, source)) }
                td.nowrap.wide-only { @if let Some(listed) = listed { (status::comparison(cx, listed)) } }
                td.nowrap.wide-only { (cx.due(source.next_run)) }
                td.num {
                    @if source.protected_until.is_some() && cx.may(Role::Restorer, name) {
                        a.button.small href={ "/sources/" (ui::segment(name)) }
                            aria-label={ "Restore from " (name) } { "Restore" }
                    }
                }
            }
            @if let Some(advice) = advice {
                tr.advice id={ "advice-" (name) } { td colspan=(columns.len()) { (advice) } }
            }
        }
    };
    ui::table("Sources", &columns, rows)
}

fn running(cx: &Context, all: &[v1::Job], sources: &[SourceStatus]) -> Html {
    let mut jobs: Vec<&v1::Job> = all.iter().filter(|job| !job.has_ended()).collect();
    if sources.len() > PAGE_SOURCES {
        // Each source has a follower, and the list of sources already says how that is doing.
        jobs.retain(|job| job.followed.is_empty());
    }
    if jobs.is_empty() {
        let next = sources
            .iter()
            .filter_map(|source| Some((source.next_run?, &source.name)));
        let advice = html! {
            @if let Some((time, name)) = next.min() {
                "The next backup, of " (name) ": " (cx.due(time)) ". "
            }
            a href="/jobs" { "See earlier jobs" }
        };
        return ui::empty("Nothing is running", advice);
    }
    let columns = [
        "Job",
        "Source",
        "State|wide-only",
        "Progress",
        "Rate|num wide-only",
        "Time left|num",
    ];
    let rows = html! {
        @for job in jobs.iter().take(MAX_JOBS) {
            @let is_moving = job.is_in(JobState::Running) && job.rate > 0.0;
            tr id={ "job-" (job.id) } {
                td.nowrap {
                    a href={ "/jobs/" (job.id) } title=(job.description) {
                        (jobs::describe_kind(job))
                    }
                }
                td { (ui::source_link(&job.source)) }
                td.wide-only {
                    (jobs::state(job))
                    @if let Some(reason) = jobs::describe_wait(job) { div.muted { (ui::gist(&reason)) } }
                }
                td { (jobs::progress(job)) }
                td.num.wide-only {
                    @if is_moving { (ui::size(job.rate as u64)) "/s" } @else { (ui::nothing()) }
                }
                td.num {
                    @if is_moving && job.eta_seconds >= 0.0 && job.standby.as_ref().and_then(describe_lag).is_none() {
                        (ui::duration(Millis((job.eta_seconds * 1000.0) as u64)))
                    } @else { (ui::nothing()) }
                }
            }
        }
    };
    html! {
        (ui::table("Running jobs", &columns, rows))
        @if jobs.len() > MAX_JOBS { p.pad { a href="/jobs" { "See all jobs" } } }
    }
}
