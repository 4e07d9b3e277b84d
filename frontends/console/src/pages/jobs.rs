//! The list of jobs, and how every page shows a job.

use holdfast_client::changes::is_undo;
use holdfast_client::standbys::is_promotion;
use holdfast_client::v1;
use holdfast_types::{JobKind, JobState, Millis, Timestamp};
use maud::{Markup, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::Reply;
use crate::standbys;
use crate::ui::{self, Filter, Tone};

/// The most jobs that the cluster lists at once.
const MAX_JOBS: u32 = 1000;

pub(super) async fn list(cx: Context) -> Reply {
    let chosen = |name| Some(cx.param(name)).filter(|value| !value.is_empty());
    let schedule = chosen("schedule").map(|id| super::parse_id("schedule", id));
    let request = v1::ListJobsRequest {
        all: true,
        states: chosen("state").map(str::to_owned).into_iter().collect(),
        limit: MAX_JOBS,
        schedules: schedule.transpose()?.into_iter().collect(),
    };
    let all = cx.api.list_jobs(request).await?.jobs;
    let kinds = JobKind::ALL.map(|kind| kind.to_string().to_lowercase());
    let mut menus = vec![
        Filter::new("state", "Any state", JobState::ALL.map(JobState::as_str)),
        Filter::new("kind", "Any kind", kinds.iter().map(String::as_str)),
        Filter::new(
            "source",
            "Any source",
            all.iter().map(|job| job.source.as_str()),
        ),
    ];
    menus.extend(chosen("schedule").map(|id| Filter::new("schedule", "Any schedule", [id])));
    let is_match = |job: &&v1::Job| {
        let fields = [("kind", job.kind.as_str()), ("source", &job.source)];
        let id = job.id.to_string();
        let error = remark(job);
        ui::matches(
            &cx,
            &fields,
            &[&id, &job.state, &job.description, &job.owner, &error],
        )
    };
    let jobs: Vec<&v1::Job> = all.iter().filter(is_match).collect();
    let (rows, pager) = ui::paged(&cx, &jobs);
    let subtitle =
        html! { "Backups, restores, verifications and expiries. Unfinished ones come first." };
    let content = html! {
        (ui::heading("Jobs", subtitle, html! {}))
        (ui::filters(&cx, "Search jobs", &menus))
        (ui::live("jobs", html! {
            div.card { (table(&cx, rows.iter().copied())) }
            (pager)
            @if all.len() >= MAX_JOBS as usize {
                p.muted {
                    "This list covers the newest " (ui::count(MAX_JOBS.into())) " jobs. To see "
                    "older ones, choose a state, or start from a schedule."
                }
            }
        }))
    };
    Ok(cx.page(NavigationEntry::Jobs, "Jobs", content))
}

pub(super) fn table<'a>(cx: &Context, jobs: impl ExactSizeIterator<Item = &'a v1::Job>) -> Markup {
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
        Some(JobKind::Backup) if job.description.starts_with("COMPACT") => "compaction",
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
pub(super) fn title(job: &v1::Job) -> String {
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

pub(super) fn name_wait(wait: &v1::JobWait) -> String {
    match (wait.party.as_str(), wait.name.as_str()) {
        ("", _) => "waiting".to_owned(),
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
fn remark(job: &v1::Job) -> String {
    let error = job.error.as_ref().map(|error| &error.message);
    let remark = error
        .or(job.problems.first())
        .cloned()
        .or(describe_wait(job));
    remark.unwrap_or(job.pause_reason.clone())
}

pub(crate) fn state(job: &v1::Job) -> Markup {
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

pub(crate) fn progress(job: &v1::Job) -> Markup {
    // Neither an open standby nor a follow job has an end to progress towards.
    if let Some(lag) = job.standby.as_ref().and_then(standbys::describe_lag) {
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
pub(super) fn elapsed(job: &v1::Job, now: Timestamp) -> String {
    let end: Timestamp = job.finished.parse().unwrap_or(now);
    let length: Option<Millis> = job.started.parse().ok().map(|start| end.since(start));
    length.map(ui::duration).unwrap_or_default()
}
