//! The list of jobs.

use holdfast_client::v1;
use holdfast_types::{JobKind, JobState};
use maud::html;

use crate::components::jobs::{remark, table};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::parse_id;
use crate::reply::Reply;
use crate::ui::{self, Filter};

/// The most jobs that the cluster lists at once.
const MAX_JOBS: u32 = 1000;

pub(super) async fn list(cx: Context) -> Reply {
    let chosen = |name| Some(cx.param(name)).filter(|value| !value.is_empty());
    let schedule = chosen("schedule").map(|id| parse_id("schedule", id));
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
