//! Shows a job's title, state and progress, and tables of jobs.

use holdfast_client::changes::is_undo;
use holdfast_client::standbys::is_promotion;
use holdfast_client::v1;
use holdfast_types::{JobKind, JobPurpose, JobState, Millis, Timestamp, name_server};
use maud::{Html, html};

use super::standby_lag::describe_lag;
use crate::context::Context;
use crate::ui::{self, Tone};

pub(crate) fn table<'a>(cx: &Context, jobs: impl ExactSizeIterator<Item = &'a v1::Job>) -> Html {
    if jobs.len() == 0 {
        return ui::empty(
            "No jobs",
            html! { "Jobs that match appear here as they start." },
        );
    }
    let columns = [
        "Job",
        "State",
        "Owner|wide-only",
        "Data|num wide-only",
        "Duration|num wide-only",
        "Created|num",
    ];
    let rows = html! {
        @for job in jobs {
            tr id={ "job-" (job.id) } {
                td.grow {
                    a href={ "/jobs/" (job.id) } { (title(job)) }
                    small.clipped {
                        @match remark(job).as_str() { "" => (ui::collection_name(&job.collection)), remark => (ui::gist(remark)) }
                    }
                }
                td { (state(job)) @if !job.has_ended() { div { (progress(job)) } } }
                td.wide-only.nowrap { (ui::text(&job.owner)) }
                td.num.wide-only { (ui::size(job.bytes_read.max(job.bytes_written))) }
                td.num.wide-only { (ui::text(&elapsed(job, cx.now))) }
                td.num { (cx.relative(&job.created)) }
            }
        }
    };
    ui::table("Jobs", &columns, rows)
}

/// Says what a job does: `Full backup`.
pub(crate) fn describe_kind(job: &v1::Job) -> String {
    let kind = match job.kind() {
        _ if job.restore_test_of != 0 => "restore test",
        _ if is_undo(job) => "undo",
        _ if is_promotion(job) => "promotion",
        _ if job.standby.is_some() => "standby",
        Some(JobKind::Backup) if job.purpose() == JobPurpose::Compaction => "compaction",
        Some(JobKind::Backup) if job.path.starts_with("incrementals/") => "incremental backup",
        Some(JobKind::Backup) => "full backup",
        Some(JobKind::Verify) => "verification",
        Some(JobKind::Expire) => "expiry",
        Some(JobKind::Follow) => "continuous protection",
        _ => &job.kind,
    };
    ui::sentence(&kind.to_lowercase())
}

/// Names a job: `Full backup of shop`. The source of a restore is its destination.
pub(crate) fn title(job: &v1::Job) -> String {
    let word = if job.kind() == Some(JobKind::Restore) {
        "on"
    } else {
        "of"
    };
    match job.source.as_str() {
        "" => describe_kind(job),
        source => format!("{} {word} {source}", describe_kind(job)),
    }
}

pub(crate) fn name_wait(wait: &v1::JobWait) -> String {
    match (wait.party.as_str(), wait.name.as_str()) {
        ("", _) => "waiting".to_owned(),
        ("member", "") => "waiting for a server".to_owned(),
        ("member", name) => format!("waiting for {}", name_server(name)),
        (party, "") => format!("waiting for a {party}"),
        (party, name) => format!("waiting for {party} {}", ui::collection_name(name)),
    }
}

/// Says what a job waits for first.
pub(crate) fn describe_wait(job: &v1::Job) -> Option<String> {
    job.waits
        .first()
        .map(name_wait)
        .or(job.waiting.first().cloned())
}

/// Returns why a job failed, skipped something or stands still, or the empty text.
pub(crate) fn remark(job: &v1::Job) -> String {
    let error = job.error.as_ref().map(|error| &error.message);
    let remark = error
        .or(job.problems.first())
        .cloned()
        .or(describe_wait(job));
    remark.unwrap_or(job.pause_reason.clone())
}

pub(crate) fn state(job: &v1::Job) -> Html {
    let name = job.state.as_str();
    let (tone, label) = match job.state() {
        Some(JobState::Succeeded) if job.problems.is_empty() => (Tone::Ok, name),
        Some(JobState::Succeeded) => (Tone::Warn, "incomplete"),
        Some(JobState::Running) if !job.waiting.is_empty() => (Tone::Warn, "waiting"),
        Some(JobState::Failed | JobState::RevertFailed) => (Tone::Bad, name),
        Some(JobState::Paused | JobState::PauseRequested | JobState::Reverting) => {
            (Tone::Warn, name)
        }
        Some(JobState::Canceled | JobState::CancelRequested) => (Tone::Neutral, name),
        Some(JobState::Pending | JobState::Running) | None => (Tone::Busy, name),
    };
    ui::status(tone, &ui::sentence(&label.replace('-', " ")))
}

pub(crate) fn progress(job: &v1::Job) -> Html {
    // Neither an open standby nor a follow job has an end to progress towards.
    if let Some(lag) = job.standby.as_ref().and_then(describe_lag) {
        return html! { span.nowrap { (lag) " behind" } };
    }
    match job
        .followed
        .iter()
        .map(|database| database.lag_seconds)
        .reduce(f64::max)
    {
        None if job.kind() == Some(JobKind::Follow) => html! { "starting" },
        Some(lag) => {
            html! { span.nowrap { (ui::duration(Millis((lag * 1000.0) as u64))) " behind" } }
        }
        None => ui::meter(job.fraction_completed, &title(job)),
    }
}

/// Returns how long a job has run, or the empty text before it starts.
pub(crate) fn elapsed(job: &v1::Job, now: Timestamp) -> String {
    let end: Timestamp = job.finished.parse().unwrap_or(now);
    let length: Option<Millis> = job.started.parse().ok().map(|start| end.since(start));
    length.map(ui::duration).unwrap_or_default()
}
