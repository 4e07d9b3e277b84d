//! The restore test of a schedule.

use holdfast_client::v1;
use holdfast_types::{Millis, Role};
use maud::{Html, html};

use super::schedules::{in_words, may_change};
use crate::components::schedules::without_zone;
use crate::context::Context;
use crate::ui::{self, ActionButton, Tone};

/// The cadences that forms offer.
const CADENCES: [(&str, &str); 4] = [
    ("never", "Never"),
    ("@daily", "Daily"),
    ("@weekly", "Weekly"),
    ("@monthly", "Monthly"),
];

/// Where a test runs that has no scratch source.
const DEFAULT_PLACE: &str = "A private server at a worker";

/// The fields `test` and `scratch`, with the current cadence and scratch source.
pub(crate) fn controls(cx: &Context, sources: &[v1::Source], test: &str, scratch: &str) -> Html {
    let is_custom = !test.is_empty() && CADENCES.iter().all(|(value, _)| *value != test);
    let mut cadences = CADENCES.to_vec();
    if is_custom {
        cadences.push((test, test));
    }
    let mut scratches = vec![("", DEFAULT_PLACE)];
    for name in sources.iter().map(|source| source.name.as_str()) {
        if name == scratch || cx.may(Role::Restorer, name) {
            scratches.push((name, name));
        }
    }
    let cadence = ui::select("test", test, cadences);
    let scratch = ui::select("scratch", scratch, scratches);
    html! {
        div.fields {
            (ui::field("Test a restore", "Restores the newest backup.", cadence))
            (ui::field("Test on", "Any other choice needs space for a copy.", scratch))
        }
    }
}

/// Returns the cadence and the scratch source of a form. Both are empty if there is no test.
pub(crate) fn chosen(cx: &Context) -> (String, String) {
    match cx.param("test") {
        "" | "never" => Default::default(),
        cadence => (cadence.to_owned(), cx.param("scratch").to_owned()),
    }
}

/// The card on the page of a pair, whose full schedule has the test.
pub(crate) fn card(cx: &Context, full: &v1::Schedule, sources: &[v1::Source]) -> Html {
    let content = html! {
        @if let Some(test) = &full.restore_test { (facts(cx, test, "Tests on")) }
        @else { p.pad.muted { "None. Only a test shows that these backups can be restored." } }
        div.actions { (run_action(cx, full, "")) (change_action(cx, full, sources)) }
    };
    ui::card("Restore test", content)
}

/// The card of a pair's refresh, if it has one.
pub(crate) fn refresh_card(cx: &Context, full: &v1::Schedule) -> Html {
    let action = ActionButton {
        label: "Refresh now",
        title: "Start the refresh",
        effect: "A masked copy of the newest state replaces the last one. Only the command line changes its mask.",
        path: &format!("/schedules/{}/refresh", full.id),
        ..ActionButton::default()
    };
    html! {
        @if let Some(refresh) = &full.refresh {
            (ui::card("Masked copy", html! {
                (facts(cx, refresh, "Refreshed on"))
                div.actions { @if refresh.running == 0 && full.is_active() && cx.may(Role::Operator, &full.source) { (action.render(cx)) } }
            }))
        }
    }
}

fn facts(cx: &Context, test: &v1::RestoreTest, place: &'static str) -> Html {
    let state = match &test.last {
        Some(last) if !last.passed && last.not_restored.is_empty() => {
            ui::status(Tone::Bad, "Failed")
        }
        _ if !test.overdue_since.is_empty() => ui::status(Tone::Bad, "Overdue"),
        Some(last) if !last.passed => ui::status(Tone::Neutral, "Nothing restored"),
        Some(last) if !last.sample.is_empty() => ui::status(Tone::Ok, "A sample passed"),
        Some(_) => ui::status(Tone::Ok, "Passed"),
        None => ui::status(Tone::Neutral, "No result yet"),
    };
    let error = test.last.as_ref().and_then(|last| last.error.as_ref());
    let result = html! {
        (state)
        @if let Some(last) = &test.last {
            " " (cx.relative(&last.finished))
            @if last.job != 0 { " · " a href={ "/jobs/" (last.job) } { "details" } }
            @if !last.not_restored.is_empty() { div.muted { "Only the objects were verified: " (last.not_restored) } }
        }
        @if let Some(error) = error { div.muted { (ui::message(&error.message)) } }
    };
    let last_pass = html! {
        @if let Some(pass) = &test.last_pass {
            @let duration = ui::duration(Millis((pass.duration_seconds * 1000.0) as u64));
            (cx.time(&pass.finished))
            div.muted { (ui::count(pass.rows)) " rows, " (ui::size(pass.bytes)) " in " (duration) }
            @if !pass.sample.is_empty() { div.muted { "Only a sample: " (pass.sample) } }
        }
    };
    let running = html! { @if test.running != 0 { (ui::job_link(test.running)) } };
    let scratch = html! {
        @if test.into_source.is_empty() { (DEFAULT_PLACE) }
        @else { (ui::source_link(&test.into_source)) }
    };
    ui::facts([
        ("Result", result),
        ("Running", running),
        ("Last pass", last_pass),
        ("Runs", html! { (in_words(&test.recurrence)) }),
        ("Next run", cx.time(&test.next_run)),
        (place, scratch),
    ])
}

/// The button that runs the test. It leads to `next`, or else to the schedule.
pub(crate) fn run_action(cx: &Context, full: &v1::Schedule, next: &str) -> Html {
    let is_idle = full
        .restore_test
        .as_ref()
        .is_some_and(|test| test.running == 0);
    if !is_idle || !full.is_active() || !cx.may(Role::Operator, &full.source) {
        return html! {};
    }
    let id = full.id;
    let action = ActionButton {
        label: "Test now",
        title: "Start the test",
        effect: "The newest backup is restored under a scratch name, checked and dropped.",
        path: &ui::href(&format!("/schedules/{id}/test"), &[("next", next)]),
        sql: &format!("ALTER BACKUP SCHEDULE {id} EXECUTE RESTORE TEST IMMEDIATELY;"),
        ..ActionButton::default()
    };
    action.render(cx)
}

fn change_action(cx: &Context, full: &v1::Schedule, sources: &[v1::Source]) -> Html {
    if !may_change(cx, full) || !cx.may(Role::Restorer, &full.source) {
        return html! {};
    }
    let id = full.id;
    let test = full.restore_test.clone().unwrap_or_default();
    let action = ActionButton {
        label: match full.restore_test {
            Some(_) => "Change",
            None => "Add a test",
        },
        title: "Set the restore test",
        effect: "The server that it restores to needs room for a copy of the data.",
        path: &format!("/schedules/{id}/set-test"),
        template: &format!(
            "ALTER BACKUP SCHEDULE {id} SET SCHEDULE OPTION restore_test = {{test:text}}, \
             SET SCHEDULE OPTION restore_test_into = {{scratch:text}};"
        ),
        fields: controls(
            cx,
            sources,
            &without_zone(&test.recurrence),
            &test.into_source,
        ),
        ..ActionButton::default()
    };
    action.render(cx)
}
