//! The processes of the cluster: workers and coordinators.

use holdfast_client::{Health, v1};
use maud::{Html, html};
use std::collections::BTreeSet;

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::Reply;
use crate::ui::{self, Filter, Tone};

pub(super) async fn list(cx: Context) -> Reply {
    let Health { status, jobs, .. } =
        Health::ask(cx.api.as_ref(), v1::ListJobsRequest::default()).await?;
    let jobs = jobs.unwrap_or_default();
    let menus = [
        Filter::new(
            "state",
            "Any state",
            ["connected", "disconnected", "missing"],
        ),
        Filter::new(
            "locality",
            "Any locality",
            status.workers.iter().map(|worker| worker.locality.as_str()),
        ),
    ];
    let is_match = |worker: &&v1::Worker| {
        let fields = [
            ("state", worker_state(worker).1),
            ("locality", &worker.locality),
        ];
        let mut texts = vec![worker.id.as_str(), &worker.version];
        texts.extend(list_followed(&jobs, worker));
        ui::matches(&cx, &fields, &texts)
    };
    let workers: Vec<&v1::Worker> = status.workers.iter().filter(is_match).collect();
    let (workers, pager) = ui::paged(&cx, &workers);
    let rows = html! {
        @for worker in workers {
            @let (tone, label) = worker_state(worker);
            tr {
                td.wrap { (worker.id) }
                td { (state(&cx, tone, label, &worker.missing_since)) }
                td.wide-only { (ui::text(&worker.locality)) }
                td.wrap.wide-only { @for source in list_followed(&jobs, worker) { (ui::source_link(source)) " " } }
                td.num { (worker.leases) " of " (worker.slots) }
                td.num.wide-only { (worker.version) }
            }
        }
    };
    let columns = [
        "Worker",
        "State",
        "Locality|wide-only",
        "Follows|wide-only",
        "Slots in use|num",
        "Release|num wide-only",
    ];
    let subtitle =
        html! { "Workers copy the data. Coordinators plan the work, and keep its state." };
    let content = html! {
        (ui::heading("Workers", subtitle, html! {}))
        (ui::filters(&cx, "Search workers", &menus))
        (ui::live("workers", html! {
            @if status.leader == 0 {
                (ui::callout(Tone::Bad, "No coordinator leads", html! {
                    "No job makes progress until more than half of them reach each other."
                }))
            }
            div.card { (ui::list("Workers", &columns, rows)) }
            (pager)
            div.card id="coordinators" { (coordinators(&cx, &status)) }
        }))
        (ui::equivalent("SHOW WORKERS; SHOW COORDINATORS;", "holdfast status"))
    };
    Ok(cx.page(NavigationEntry::Workers, "Workers", content))
}

/// Lists the sources whose logs a worker follows.
fn list_followed<'a>(jobs: &'a [v1::Job], worker: &v1::Worker) -> BTreeSet<&'a str> {
    let is_own = |job: &&v1::Job| {
        job.followed
            .iter()
            .any(|database| database.worker == worker.id)
    };
    jobs.iter()
        .filter(is_own)
        .map(|job| job.source.as_str())
        .collect()
}

fn worker_state(worker: &v1::Worker) -> (Tone, &'static str) {
    match (worker.missing_since.is_empty(), worker.connected) {
        (false, _) => (Tone::Bad, "missing"),
        (true, false) => (Tone::Warn, "disconnected"),
        (true, true) => (Tone::Ok, "connected"),
    }
}

fn coordinator_state(coordinator: &v1::Coordinator) -> (Tone, &'static str) {
    match coordinator {
        _ if !coordinator.silent_since.is_empty() => (Tone::Bad, "no answer"),
        _ if coordinator.storage_full => (Tone::Bad, "disk nearly full"),
        _ if coordinator.version.is_empty() => (Tone::Neutral, "no answer yet"),
        _ if coordinator.catching_up || !coordinator.voter => (Tone::Warn, "catching up"),
        _ if coordinator.leader => (Tone::Ok, "leader"),
        _ => (Tone::Ok, "follower"),
    }
}

fn state(cx: &Context, tone: Tone, label: &str, since: &str) -> Html {
    html! {
        (ui::status(tone, &ui::sentence(label)))
        @if !since.is_empty() { small { "since " (cx.time(since)) } }
    }
}

fn coordinators(cx: &Context, status: &v1::ClusterStatusResponse) -> Html {
    let rows = html! {
        @for coordinator in &status.coordinators {
            @let (tone, label) = coordinator_state(coordinator);
            tr {
                td { (coordinator.node) }
                td { (state(cx, tone, label, &coordinator.silent_since)) }
                td.wrap { (coordinator.address) }
                td.num.wide-only { (ui::text(&coordinator.version)) }
            }
        }
    };
    ui::table(
        "Coordinators",
        &["Coordinator", "State", "Address", "Release|num wide-only"],
        rows,
    )
}
