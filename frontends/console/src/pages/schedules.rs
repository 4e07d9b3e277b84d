//! The list of schedules, and one schedule with its partner.

use axum::extract::Path;
use holdfast_client::{describe_copy, describe_retention, has_recovery_point, v1};
use holdfast_types::{BackupOptions, Options, Role, ScheduledLayer, Timestamp};
use maud::{Html, html};

use crate::components::schedules::AFTER_FAILURE;
use crate::components::schedules::without_zone;
use crate::components::schedules::{describe_target, in_words, may_change, run_action};
use crate::components::{collections, jobs, restore_tests};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::{fetch_pair, no_such_action, parse_id};
use crate::reply::Reply;
use crate::ui::{self, ActionButton, Filter, Tone};

/// The number of runs on a schedule's page.
const RECENT_RUNS: u32 = 10;

pub(super) async fn list(cx: Context) -> Reply {
    let all = cx.api.list_schedules().await?.schedules;
    let menus = [
        Filter::new(
            "state",
            "Any state",
            ["active", "paused", "waiting", "overdue", "failing"],
        ),
        Filter::new(
            "source",
            "Any source",
            all.iter().map(|schedule| schedule.source.as_str()),
        ),
    ];
    let is_match = |schedule: &&v1::Schedule| {
        let fields = [
            ("state", condition(schedule).1),
            ("source", &schedule.source),
        ];
        let id = schedule.id.to_string();
        ui::matches(
            &cx,
            &fields,
            &[
                &id,
                &schedule.label,
                &schedule.into,
                &schedule.backup_type,
                &schedule.state,
            ],
        )
    };
    // A pair has one row, in the state of its worse half.
    let fulls = all
        .iter()
        .filter(|schedule| schedule.layer() == ScheduledLayer::Full);
    let pairs = fulls.map(|full| {
        all.iter()
            .filter(|schedule| schedule.id == full.id || schedule.partner == full.id)
            .collect::<Vec<_>>()
    });
    let schedules: Vec<_> = pairs.filter(|pair| pair.iter().any(is_match)).collect();
    let (schedules, pager) = ui::paged(&cx, &schedules);
    let columns = [
        "Schedule",
        "Source|wide-only",
        "Runs|wide-only",
        "State",
        "Last run|num wide-only",
        "Next run|num",
        "Actions|unseen wide-only",
    ];
    let rows = html! {
        @for pair in schedules { (row(&cx, pair)) }
    };
    let new = html! {
        @if cx.may_somewhere(Role::Operator) {
            a.button.primary href="/schedules/new" { "New schedule" }
        }
    };
    let content = html! {
        (ui::heading("Schedules", html! { "When backups run, and how long they are kept." }, new))
        (ui::filters(&cx, "Search schedules", &menus))
        (ui::live("schedules", html! {
            div.card {
                @if all.is_empty() {
                    (ui::empty(
                        "No schedules",
                        html! { "Without one, backups run only when somebody starts them." },
                    ))
                } @else { (ui::list("Schedules", &columns, rows)) }
            }
            (pager)
        }))
    };
    Ok(cx.page(NavigationEntry::Schedules, "Schedules", content))
}

/// The row of one schedule, or of a pair whose incremental schedule comes first.
fn row(cx: &Context, pair: &[&v1::Schedule]) -> Html {
    let severity = |schedule: &&&v1::Schedule| {
        ["active", "waiting", "paused", "failing", "overdue"]
            .iter()
            .position(|name| *name == condition(schedule).1)
    };
    let (Some(full), Some(worst)) = (pair.last(), pair.iter().max_by_key(severity)) else {
        return html! {};
    };
    let last = pair
        .iter()
        .max_by_key(|schedule| schedule.last_due.parse::<Timestamp>().ok())
        .unwrap_or(full);
    let next = pair
        .iter()
        .filter_map(|schedule| schedule.next_run.parse::<Timestamp>().ok())
        .min();
    let to_run = pair
        .iter()
        .find(|schedule| schedule.is_active())
        .unwrap_or(full);
    html! {
        tr id={ "schedule-" (full.id) } {
            td.wrap {
                a href={ "/schedules/" (full.id) } { (full.label) }
                @if !worst.state.is_empty() { small { (ui::gist(&worst.state)) } }
            }
            td.wide-only { (ui::source_link(&full.source)) }
            td.wide-only {
                @for schedule in pair.iter().rev() { div title=(schedule.recurrence) { (in_words(&schedule.recurrence)) " " span.tag { (schedule.backup_type.to_lowercase()) } } }
            }
            td { (state(worst)) }
            td.num.wide-only { (last_run(cx, last)) }
            td.num { (cx.due(next)) }
            td.wide-only { div.actions { (run_action(cx, to_run)) } }
        }
    }
}

pub(super) async fn show(cx: Context, Path(id): Path<String>) -> Reply {
    let (pair, full) = &fetch_pair(&cx, &id).await?;
    let request = v1::ListJobsRequest {
        all: true,
        limit: RECENT_RUNS,
        schedules: pair.iter().map(|schedule| schedule.id).collect(),
        ..v1::ListJobsRequest::default()
    };
    let runs = cx.api.list_jobs(request).await?.jobs;
    let sources = cx.api.list_sources().await?.sources;
    let subtitle = html! {
        "Backs up " (describe_target(full.target.as_ref())) " of source "
        (ui::source_link(&full.source))
    };
    let content = html! {
        (ui::heading(&full.label, subtitle, html! {
            @if may_change(&cx, full) { a.button href={ "/schedules/" (full.id) "/edit" } { "Edit" } }
        }))
        div.columns { @for schedule in pair.iter().rev() { (cadence(&cx, schedule)) } }
        div.columns {
            (ui::card("Settings", settings(&cx, full)))
            (restore_tests::card(&cx, full, &sources))
            (restore_tests::refresh_card(&cx, full))
        }
        (ui::card("Recent runs", jobs::table(&cx, runs.iter())))
        (ui::folded_equivalent(&format!("SHOW CREATE SCHEDULE {};", full.id), &format!("holdfast schedule show {}", full.id)))
    };
    Ok(cx.page(
        NavigationEntry::Schedules,
        &full.label,
        ui::live("schedule", content),
    ))
}

pub(super) async fn control(cx: Context, Path((id, verb)): Path<(String, String)>) -> Reply {
    let schedule = parse_id("schedule", &id)?;
    let own = if cx.flag("next") {
        cx.param("next").to_owned()
    } else {
        format!("/schedules/{schedule}")
    };
    let (path, notice) = match verb.as_str() {
        "pause" => (own.as_str(), "The schedule is paused."),
        "resume" => (own.as_str(), "The schedule is resumed."),
        "run" => (
            own.as_str(),
            "The backup is due now. It appears under recent runs.",
        ),
        "test" => (own.as_str(), "The restore test is due now."),
        "refresh" => (own.as_str(), "The refresh is due now."),
        "drop" => (
            "/schedules",
            "The schedule is dropped. Its backups are kept.",
        ),
        _ => return Err(no_such_action().into()),
    };
    let request = v1::ControlScheduleRequest { schedule, verb };
    cx.api.control_schedule(request).await?;
    Ok(cx.redirect(path, notice))
}

fn condition(schedule: &v1::Schedule) -> (Tone, &'static str) {
    if !schedule.overdue_since.is_empty() {
        (Tone::Bad, "overdue")
    } else if schedule.waiting {
        (Tone::Neutral, "waiting")
    } else if schedule.is_paused() {
        (Tone::Warn, "paused")
    } else if !schedule.state.is_empty() {
        (Tone::Warn, "failing")
    } else {
        (Tone::Ok, "active")
    }
}

fn state(schedule: &v1::Schedule) -> Html {
    let (tone, label) = condition(schedule);
    ui::status(tone, &ui::sentence(label))
}

fn last_run(cx: &Context, schedule: &v1::Schedule) -> Html {
    html! {
        @if schedule.last_job == 0 { (ui::nothing()) }
        @else { a href={ "/jobs/" (schedule.last_job) } { (cx.relative(&schedule.last_due)) } }
    }
}

/// The card of one schedule of a pair.
fn cadence(cx: &Context, schedule: &v1::Schedule) -> Html {
    let title = format!(
        "{} backups",
        ui::sentence(&schedule.backup_type.to_lowercase())
    );
    let all_runs = ui::href("/jobs", &[("schedule", &schedule.id.to_string())]);
    let facts = ui::facts([
        (
            "State",
            html! { (state(schedule)) div.muted { (ui::message(&schedule.state)) } },
        ),
        (
            "Runs",
            html! { (in_words(&schedule.recurrence)) " " code.tag { (without_zone(&schedule.recurrence)) } },
        ),
        ("Next run", cx.time(&schedule.next_run)),
        ("Last run", last_run(cx, schedule)),
        (
            "Overdue since",
            html! { @if !schedule.overdue_since.is_empty() { (cx.time(&schedule.overdue_since)) } },
        ),
    ]);
    let content = html! {
        (facts)
        div.actions {
            (run_action(cx, schedule))
            (state_actions(cx, schedule))
            a.button href=(all_runs) { "All runs" }
        }
    };
    ui::card(&title, content)
}

fn settings(cx: &Context, full: &v1::Schedule) -> Html {
    let retention = ui::sentence(&describe_retention(
        &full.keep,
        full.keep_fulls,
        full.keep_calendar,
    ));
    let copy = html! {
        @if let Some(copy) = &full.copy {
            @for store in &copy.stores { div { (ui::collection_name(store)) } }
            div { (ui::message(&describe_copy(copy))) }
            div { "Keeps backups: " (describe_retention(&copy.keep, copy.keep_fulls, copy.keep_calendar)) }
        }
    };
    let encryption = html! {
        @if let Some(keys) = &full.keys {
            @if keys.passphrase { div { "Passphrase" } }
            @for uri in &keys.kms { div { (uri) } }
        } @else { "None" }
    };
    let options = v1::JobOptions::read::<BackupOptions>(full.options.as_ref())
        .unwrap_or_default()
        .values();
    ui::facts([
        (
            "Collection",
            collections::link(cx, &full.source, &full.into),
        ),
        (
            "Further stores",
            html! {
                @for (tier, store) in &full.locality_stores { div { (tier) ": " (store) } }
            },
        ),
        ("Keeps backups", html! { (retention) }),
        ("Second collection", copy),
        ("Time zone", html! { (full.time_zone) }),
        (
            "Restorable times",
            html! {
                @if full.revision_history || has_recovery_point(full) { "Any instant" }
                @else { "The end of each backup" }
            },
        ),
        ("Encryption", encryption),
        (
            "After a failure",
            html! { @for (_, label) in AFTER_FAILURE.iter().filter(|(own, _)| *own == full.on_execution_failure) { (label) } },
        ),
        (
            "If still running",
            html! { (ui::sentence(&full.on_previous_running)) },
        ),
        ("Workers in", html! { (full.execution_locality) }),
        (
            "Options",
            html! {
                @for (option, values) in options { div { (option.name) " = " (option.show_value(&values.join(", "))) } }
            },
        ),
        (
            "Last expiry",
            html! { @if full.last_expiry != 0 { (ui::job_link(full.last_expiry)) } },
        ),
        ("Owner", html! { (full.owner) }),
        ("Created", cx.time(&full.created)),
    ])
}

fn state_actions(cx: &Context, schedule: &v1::Schedule) -> Html {
    let action = |verb: &str, effect: &str| {
        let action = ActionButton {
            label: &ui::sentence(verb),
            title: &format!("{} the schedule", ui::sentence(verb)),
            effect,
            path: &format!("/schedules/{}/{verb}", schedule.id),
            sql: &format!("{} SCHEDULE {};", verb.to_uppercase(), schedule.id),
            is_destructive: verb == "drop",
            ..ActionButton::default()
        };
        action.render(cx)
    };
    let kind = schedule.backup_type.to_lowercase();
    html! {
        @if cx.may(Role::Operator, &schedule.source) {
            @if schedule.is_active() {
                (action(
                    "pause",
                    &format!("No {kind} backup starts until you resume it. Running jobs continue."),
                ))
            } @else if !schedule.waiting {
                (action("resume", &format!("The next {kind} backup starts at its regular time.")))
            }
            @if may_change(cx, schedule) {
                (action("drop", match schedule.layer() {
                    ScheduledLayer::Full => "Both full and incremental backups stop. Existing ones are kept.",
                    ScheduledLayer::Incremental => "Incremental backups stop, and fulls continue. Existing ones are kept.",
                }))
            }
        }
    }
}
