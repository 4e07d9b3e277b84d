//! Takes an incremental, so that an instant after the newest backup can be restored.

use axum::extract::Path;
use holdfast_client::v1;
use holdfast_client::v1::submit_backup_request::Layer;
use holdfast_types::{Fault, JobKind, JobState, ScheduledLayer};
use maud::{Html, html};

use super::backups::SourceBackups;
use crate::backup_access::{first_and_others, keys};
use crate::context::Context;
use crate::reply::{self, Reply};
use crate::ui::{self, Tone};

/// Runs the track's schedule if that keeps history. Otherwise it appends to the newest chain.
pub(super) async fn start(cx: Context, Path(name): Path<String>) -> Reply {
    let backups = SourceBackups::load(&cx, &name).await?;
    let track = backups.selected(&cx);
    let Some((track, chain)) = track.and_then(|track| Some((track, track.chains.last()?))) else {
        let fault = Fault::not_found("there is no chain to append to");
        return Err(fault.hint("take a full backup").into());
    };
    let schedule = backups.schedules_of(track).find(|schedule| {
        schedule.layer() == ScheduledLayer::Incremental
            && schedule.is_active()
            && schedule.revision_history
    });
    if let Some(schedule) = schedule.map(|schedule| schedule.id) {
        let after = runs(&cx, schedule).await?.iter().map(|job| job.id).max();
        let verb = "run".to_owned();
        cx.api
            .control_schedule(v1::ControlScheduleRequest { schedule, verb })
            .await?;
        let query = format!("schedule={schedule}&after={}", after.unwrap_or(0));
        return Ok(reply::html(waiting(&name, &query, html! { "Starting…" })));
    }
    let (into, more_into) = first_and_others(&track.stores);
    let request = v1::SubmitBackupRequest {
        request_key: cx.param("backup_key").to_owned(),
        source: name.clone(),
        target: track.target.clone(),
        into,
        more_into,
        layer: Some(Layer::AppendTo(chain.listed.subdir.clone())),
        revision_history: true,
        encryption: if chain.listed.encrypted {
            keys(&cx, 0)
        } else {
            None
        },
        ..v1::SubmitBackupRequest::default()
    };
    let query = format!("job={}", cx.api.submit_backup(request).await?.job);
    Ok(reply::html(waiting(&name, &query, html! { "Starting…" })))
}

async fn runs(cx: &Context, schedule: u64) -> Result<Vec<v1::Job>, Fault> {
    let request = v1::ListJobsRequest {
        all: true,
        schedules: vec![schedule],
        ..v1::ListJobsRequest::default()
    };
    let mut jobs = cx.api.list_jobs(request).await?.jobs;
    jobs.retain(|job| job.kind() == Some(JobKind::Backup));
    Ok(jobs)
}

/// Shows the progress of the job `job`, or of the first run of `schedule` after the job `after`.
pub(super) async fn progress(cx: Context, Path(name): Path<String>) -> Reply {
    let number = |name: &str| cx.param(name).parse::<u64>().unwrap_or(0);
    let schedule = number("schedule");
    let after = number("after");
    let job = match number("job") {
        0 => runs(&cx, schedule)
            .await?
            .into_iter()
            .rfind(|job| job.id > after),
        job => Some(cx.api.get_job(job).await?),
    };
    let Some(job) = job else {
        let schedules = cx.api.list_schedules().await?.schedules;
        let own = schedules.iter().find(|listed| listed.id == schedule);
        let detail = html! {
            "Waiting for " a href={ "/schedules/" (schedule) } { "its schedule" } ". "
            @if let Some(own) = own { (ui::sentence(&own.state)) }
        };
        let query = format!("schedule={schedule}&after={after}");
        return Ok(reply::html(waiting(&name, &query, detail)));
    };
    Ok(reply::html(match job.state() {
        Some(JobState::Succeeded) => html! { div id="backup" data-done {} },
        Some(state) if state.is_terminal() => {
            let detail = html! {
                @if let Some(error) = &job.error { (ui::sentence(&error.message)) ". " }
                "See " (ui::job_link(job.id)) ". You can still restore the newest backup."
            };
            let title = "The backup did not succeed";
            html! { div id="backup" { (ui::callout(Tone::Bad, title, detail)) } }
        }
        _ => {
            let detail = html! {
                (ui::meter(job.fraction_completed, "Progress of the backup")) " "
                (ui::job_link(job.id)) ": " (job.waiting.first().unwrap_or(&job.state))
            };
            waiting(&name, &format!("job={}", job.id), detail)
        }
    }))
}

/// The region while the backup is under way. The script asks for it again with `query`.
fn waiting(source: &str, query: &str, detail: Html) -> Html {
    let title = "Backing up. The restore goes on when it is done.";
    html! {
        div id="backup" aria-busy="true"
            data-poll={ "/sources/" (ui::segment(source)) "/backup?" (query) } {
            (ui::callout(Tone::Busy, title, detail))
        }
    }
}
