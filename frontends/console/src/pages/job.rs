//! One job: its progress, members and tasks, and what it waits for.

use axum::extract::Path;
use holdfast_client::v1;
use holdfast_types::{AsOf, ControlVerb, EventOutcome, JobEvent, JobKind, JobState, Millis, Role};
use maud::{Html, ToHtml, html};

use crate::components::{collections, jobs};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::parse_id;
use crate::reply::Reply;
use crate::ui::{self, ActionButton, Tone};

/// Each verb with its name, and what it does.
const VERBS: [(ControlVerb, &str, &str); 3] = [
    (
        ControlVerb::Pause,
        "pause",
        "The job stops, and keeps its progress until you resume it.",
    ),
    (
        ControlVerb::Resume,
        "resume",
        "The job continues from its last checkpoint.",
    ),
    (
        ControlVerb::Cancel,
        "cancel",
        "The job ends for good, and its progress is lost.",
    ),
];

pub(super) async fn show(cx: Context, Path(id): Path<String>) -> Reply {
    let job = cx.api.get_job(parse_id("job", &id)?).await?;
    let title = jobs::title(&job);
    let subtitle = jobs::state(&job);
    let sources = cx.api.list_sources().await.unwrap_or_default().sources;
    let content = html! {
        (ui::heading(&title, subtitle, html! {
            @if job.standby.is_some() { a.button href="/standbys" { "Standbys" } }
            (actions(&cx, &job))
        }))
        div.stack id="alerts" { (alerts(&cx, &job)) }
        div.card.figures id="figures" { (figures(&cx, &job)) }
        div.stack id="followed" { (followed(&cx, &job)) }
        div.stack id="results" { (results(&job)) }
        div.stack id="members" { (members(&job)) }
        div id="details" { (ui::card("Details", details(&cx, &job, &sources))) }
        (ui::folded_equivalent(&format!("SHOW JOB {};", job.id), &format!("holdfast job show {}", job.id)))
    };
    let page = html! {
        (ui::live("job", content))
        // Screen readers announce a change of state, but not each step of progress.
        p.visually-hidden id="job-state" role="status" data-live { "Job " (job.state) }
    };
    Ok(cx.page(NavigationEntry::Jobs, &title, page))
}

pub(super) async fn control(cx: Context, Path((id, verb)): Path<(String, String)>) -> Reply {
    let job = parse_id("job", &id)?;
    let reason = cx.param("reason").to_owned();
    let request = v1::ControlJobRequest { job, verb, reason };
    let notice = if cx.api.control_job(request).await?.no_op {
        "The job was in that state already."
    } else {
        ""
    };
    Ok(cx.redirect(&format!("/jobs/{job}"), notice))
}

fn may_control(cx: &Context, job: &v1::Job) -> bool {
    let may_own = match job.source.as_str() {
        "" => cx.may_somewhere(Role::Restorer) || cx.may_somewhere(Role::Operator),
        source => cx.may(Role::Restorer, source),
    };
    cx.may(Role::Operator, &job.source) || (may_own && cx.owns(&job.owner))
}

fn actions(cx: &Context, job: &v1::Job) -> Html {
    if !may_control(cx, job) {
        return html! {};
    }
    let Some(state) = job.state() else {
        return html! {};
    };
    html! {
        @for (verb, name, effect) in VERBS {
            @let outcome = state.next(JobEvent::Control(verb), job.error.is_some());
            @if matches!(outcome, Ok(EventOutcome::Move(_))) {
                (ActionButton {
                    label: &ui::sentence(name),
                    title: &format!("{} the job", ui::sentence(name)),
                    effect,
                    path: &format!("/jobs/{}/{name}", job.id),
                    sql: &format!("{} JOB {};", name.to_uppercase(), job.id),
                    is_destructive: verb == ControlVerb::Cancel,
                    ..ActionButton::default()
                }.render(cx))
            }
        }
    }
}

fn lines(texts: impl IntoIterator<Item = impl ToHtml>, is_cut: bool) -> Html {
    html! {
        ul.lines {
            @for text in texts { li { (text) } }
            @if is_cut { li.muted { "There were more than the cluster keeps." } }
        }
    }
}

fn alerts(cx: &Context, job: &v1::Job) -> Html {
    html! {
        @if let Some(error) = &job.error { (ui::report(Tone::Bad, &error.message, ui::hint(&error.hint))) }
        @if !job.problems.is_empty() {
            (ui::callout(
                Tone::Warn,
                "The job skipped something",
                lines(&job.problems, job.problems_left_out),
            ))
        }
        @if !job.pause_reason.is_empty() {
            (ui::callout(Tone::Warn, "Reason for the pause", html! { (job.pause_reason) }))
        }
        @for wait in &job.waits {
            (ui::callout(Tone::Warn, &ui::sentence(&jobs::name_wait(wait)), html! {
                "Since " (cx.time(&wait.since)) ". "
                @if !wait.gives_up.is_empty() { "If this lasts, the job fails " (cx.relative(&wait.gives_up)) ". " }
                (ui::message(&wait.error))
            }))
        }
        @if job.waits.is_empty() && !job.waiting.is_empty() {
            (ui::callout(Tone::Warn, "The job is waiting", lines(job.waiting.iter().map(|reason| ui::message(reason)), false)))
        }
    }
}

fn figures(cx: &Context, job: &v1::Job) -> Html {
    if job.kind() == Some(JobKind::Follow) {
        return ui::facts([
            (
                "Lag",
                html! { @if !job.has_ended() { (jobs::progress(job)) } },
            ),
            ("Log stored", html! { (ui::size(job.bytes_written)) }),
            ("Databases", html! { (job.followed.len()) }),
            ("Duration", html! { (jobs::elapsed(job, cx.now)) }),
        ]);
    }
    let is_moving = job.is_in(JobState::Running) && job.rate > 0.0;
    let left = Millis((job.eta_seconds * 1000.0) as u64);
    // An undo does all its work in one step, which counts only rows.
    let has_tasks = job.tasks_total > 0;
    let has_sizes = has_tasks || job.bytes_read > 0 || job.bytes_written > 0;
    let figures = [
        (
            "Read",
            html! { @if has_sizes { (ui::size(job.bytes_read)) } },
        ),
        (
            "Written",
            html! { @if has_sizes { (ui::size(job.bytes_written)) } },
        ),
        ("Rows", html! { (ui::count(job.rows)) }),
        (
            "Tasks",
            html! { @if has_tasks { (ui::count(job.tasks_done)) " of " (ui::count(job.tasks_total)) } },
        ),
        ("Duration", html! { (jobs::elapsed(job, cx.now)) }),
        (
            "Rate",
            html! { @if is_moving { (ui::size(job.rate as u64)) "/s" } },
        ),
        (
            "Time left",
            html! { @if is_moving && job.eta_seconds >= 0.0 { (ui::duration(left)) } },
        ),
    ];
    html! {
        (ui::facts(figures))
        @if !job.has_ended() {
            div.foot { (jobs::progress(job)) " "
                span.muted { (ui::sentence(&job.running_status)) } }
        }
    }
}

/// Shows how far a follow job protects each database, and the objects that its log cannot restore.
fn followed(cx: &Context, job: &v1::Job) -> Html {
    let databases = html! {
        @for database in &job.followed {
            tr {
                td.wrap { (database.member) }
                td.wrap { (database.database) small { (ui::message(&database.error)) " " (ui::message(&database.hindrance)) } }
                td.num { (cx.time(&database.restorable_until)) }
                td.num { (ui::duration(Millis((database.lag_seconds * 1000.0) as u64))) }
                td.num { (ui::count(database.gaps_total)) }
                td.num { (cx.time(&database.complete_until)) }
            }
        }
    };
    let gaps = html! {
        @for database in &job.followed {
            @for gap in &database.gaps {
                tr {
                    td.wrap { (gap.object) small { (database.database) " on " (database.member) } }
                    td.wrap { (gap.reason) }
                    td.num { (cx.time(&gap.restorable_until)) }
                }
            }
        }
    };
    let until = "Restorable until|num";
    let columns = [
        "Server",
        "Database",
        until,
        "Lag|num",
        "Gaps|num",
        "Complete point|num",
    ];
    html! {
        @if !job.followed.is_empty() { div.card { (ui::table("Databases", &columns, databases)) } }
        @if !ui::is_empty(&gaps) {
            div.card { (ui::table("Gaps", &["Object with a gap", "Reason", until], gaps)) }
        }
    }
}

fn results(job: &v1::Job) -> Html {
    let steps: Vec<&str> = job.next_steps().collect();
    let notes: Vec<&str> = job.plain_notes().collect();
    let unlisted = job.restored_total.saturating_sub(job.restored.len() as u64);
    html! {
        @if !job.restored.is_empty() {
            div.card { (ui::table("Restored objects", &["In the backup", "Restored as"], html! {
                @for object in &job.restored {
                    tr { td.wrap { (object.name) } td.wrap { strong { (object.new_name) } } }
                }
                @if unlisted > 0 {
                    tr { td.muted colspan="2" { "and " (ui::count(unlisted)) " more" } }
                }
            })) }
        }
        @if !steps.is_empty() {
            (ui::card(
                "Next steps",
                html! { div.pad.stack { @for step in &steps { (next_step(step)) } } },
            ))
        }
        @if !job.expired.is_empty() {
            @let columns = ["Removed chain", "Objects|num", "Size|num", "Not deleted|num"];
            div.card { (ui::table("Removed chains", &columns, html! {
                @for chain in &job.expired {
                    tr {
                        td.mono { (chain.subdir) }
                        td.num { (ui::count(chain.objects)) }
                        td.num { (ui::size(chain.bytes)) }
                        td.num { (ui::count(chain.refused)) }
                    }
                }
            })) }
        }
        @if !notes.is_empty() { (ui::card("Notes", lines(notes, job.notes_left_out))) }
        @if !job.execution_errors.is_empty() {
            (ui::card("Errors that were retried", lines(job.execution_errors.iter().map(|error| ui::message(error)), false)))
        }
    }
}

/// Splits a note that reads `purpose: statement`. The purpose holds quoted names, and no part of a
/// name may be offered as SQL.
fn split_step(step: &str) -> Option<(&str, &str)> {
    let mut colons = step.match_indices(": ").map(|(at, _)| step.split_at(at));
    let (purpose, rest) =
        colons.find(|(purpose, _)| purpose.matches('"').count().is_multiple_of(2))?;
    Some((purpose, &rest[2..]))
}

fn next_step(step: &str) -> Html {
    match split_step(step) {
        Some((purpose, sql)) => {
            html! { p { (ui::sentence(purpose)) ":" } (ui::equivalent(sql, "")) }
        }
        None => html! { p { (ui::sentence(step)) } },
    }
}

fn members(job: &v1::Job) -> Html {
    let is_done = job.is_in(JobState::Succeeded);
    let member_rows = html! {
        @for member in &job.members {
            @let done = member.done_weight as f64 / member.total_weight.max(1) as f64;
            tr {
                td.wrap { (member.name) }
                td.wide-only { (ui::text(&member.locality)) }
                td { (ui::meter(if is_done { 1.0 } else { done }, &member.name)) }
                td.num { @if member.tasks_total > 0 { (ui::count(member.tasks_done)) " of " (ui::count(member.tasks_total)) } }
            }
        }
    };
    let task_rows = html! {
        @for member in &job.members {
            @for task in &member.running {
                tr id={ "task-" (task.task) } {
                    td.nowrap { (task.task) " on " (member.name) }
                    td.wrap { (task.doing) @if let Some(step) = &task.step { (task_step(step)) } }
                    td { a href=(ui::href("/workers", &[("q", &task.worker)])) { (task.worker) } }
                    td.num.wide-only { (ui::duration(Millis(task.idle_ms))) " ago" }
                }
            }
        }
    };
    let member_columns = ["Server", "Locality|wide-only", "Progress", "Tasks|num"];
    let task_columns = ["Task", "Activity", "Worker", "Last progress|num wide-only"];
    html! {
        @if !job.members.is_empty() && job.kind() != Some(JobKind::Follow) {
            div.card { (ui::table("Servers", &member_columns, member_rows)) }
        }
        @if !ui::is_empty(&task_rows) { div.card { (ui::table("Tasks", &task_columns, task_rows)) } }
    }
}

fn task_step(step: &v1::TaskStep) -> Html {
    html! {
        small { (step.phase) @if step.total > 0 { ": " (step.done) " of " (step.total) } }
        @for current in &step.now { small { (current) } }
    }
}

fn details(cx: &Context, job: &v1::Job, sources: &[v1::Source]) -> Html {
    let time = |time: &str| html! { @if !time.is_empty() { (cx.time(time)) } };
    let as_of = match job.data_as_of().parse::<AsOf>() {
        Ok(AsOf::Exact(position)) => cx.time(position.wall),
        Ok(AsOf::Time(time)) => cx.time(time),
        _ => html! { (job.as_of) },
    };
    let schedule = job.schedule.max(job.restore_test_of);
    let holds = html! {
        @for hold in &job.hold_standings {
            div { (ui::size(hold.wal_retained_bytes)) " on " (hold.member) }
        }
    };
    ui::facts([
        ("Statement", html! { code { (job.description) } }),
        (
            "Source",
            html! { @if !job.source.is_empty() { (ui::source_link(&job.source)) } },
        ),
        (
            "Collection",
            collections::link(
                cx,
                &job.source,
                collections::name_as_given(sources, &job.collection),
            ),
        ),
        (
            "Path",
            html! { @if !job.path.is_empty() { code { (job.path) } } },
        ),
        ("As of", as_of),
        (
            "Schedule",
            html! {
                @if schedule != 0 { a href={ "/schedules/" (schedule) } { "see the schedule" } }
            },
        ),
        ("Owner", html! { (job.owner) }),
        ("Created", time(&job.created)),
        ("Started", time(&job.started)),
        ("Finished", time(&job.finished)),
        ("Retained log", holds),
        (
            "Read twice",
            html! { @if job.bytes_redone > 0 { "up to " (ui::size(job.bytes_redone)) } },
        ),
        (
            "Damaged objects",
            html! { @if job.damaged_objects > 0 { (ui::count(job.damaged_objects)) } },
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_never_taken_for_the_statement() {
        let purpose = r#"to fill public."a: DROP TABLE b; --""#;
        let note = format!("{purpose}: SELECT 1;");
        assert_eq!(split_step(&note), Some((purpose, "SELECT 1;")));
        assert_eq!(split_step(purpose), None);
    }
}
