//! The last step: the first backup with its progress, and then its restore test.

use axum::extract::Path;
use holdfast_client::{find_schedules, v1};
use holdfast_types::{Fault, JobState};
use maud::{Html, html};

use crate::components::setup_steps::render_step;
use crate::components::{jobs, restore_tests};
use crate::context::Context;
use crate::reply::Reply;
use crate::ui::{self, Tone};

pub(super) async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let full = find_schedules(cx.api.list_schedules().await?.schedules, &name)?
        .pop()
        .unwrap_or_default();
    let test = full.restore_test.clone().unwrap_or_default();
    let backup = fetch_job(&cx, full.last_job).await?;
    let test_job = match &test.last {
        Some(result) if test.running == 0 => result.job,
        _ => test.running,
    };
    let tested = fetch_job(&cx, test_job).await?;
    let is_backed_up = !full.newest_backup.is_empty();
    let is_tested = test.last_pass.is_some() || test.last.is_some_and(|last| last.error.is_none());
    let is_done = is_backed_up && (full.restore_test.is_none() || is_tested);
    let content = html! {
        (ui::card("First backup", match &backup {
            Some(job) => render_job(job),
            None => html! { p.pad { @if full.state.is_empty() { "It starts in a moment." } @else { (ui::message(&full.state)) } } },
        }))
        @if is_backed_up && full.restore_test.is_some() {
            (ui::card("Restore test", html! {
                @if let Some(job) = &tested { (render_job(job)) } @else { p.pad { "Only a test shows that the backup can be restored." } }
                @if !is_done { div.actions { (restore_tests::run_action(&cx, &full, cx.browser.path())) } }
            }))
        }
        @if is_done {
            (ui::callout(Tone::Ok, &format!("{name} is protected"), html! { "Make sure that somebody hears of problems." }))
            div.actions { a.button.primary href="/" { "Overview" } a.button href="/notifications" { "Add notifications" } }
        }
    };
    render_step(&cx, "First backup", None, ui::live("first-runs", content))
}

async fn fetch_job(cx: &Context, job: u64) -> Result<Option<v1::Job>, Fault> {
    if job == 0 {
        Ok(None)
    } else {
        cx.api.get_job(job).await.map(Some)
    }
}

fn render_job(job: &v1::Job) -> Html {
    html! {
        div.pad.stack {
            p {
                (jobs::state(job))
                @if job.is_in(JobState::Succeeded) { " · " (ui::count(job.rows)) " rows" }
                " · " (ui::job_link(job.id))
            }
            @if !job.has_ended() { (jobs::progress(job)) }
            @if let Some(wait) = jobs::describe_wait(job) { p.muted { (ui::gist(&wait)) } }
            @for note in &job.notes { p.muted { (ui::sentence(note)) } }
            @if let Some(error) = &job.error { (ui::report(Tone::Bad, &error.message, ui::hint(&error.hint))) }
        }
    }
}
