//! Describes a schedule, and decides which of its actions a page offers.

use holdfast_client::{Cron, v1};
use holdfast_types::{Role, ScheduledLayer};
use maud::{Html, html};

use crate::context::Context;
use crate::ui::ActionButton;

/// What a schedule can do after a failure, each with its label.
pub(crate) const AFTER_FAILURE: [(&str, &str); 3] = [
    ("reschedule", "Wait for the next run"),
    ("retry", "Retry soon"),
    ("pause", "Pause"),
];

pub(crate) fn in_words(recurrence: &str) -> String {
    Cron::read(recurrence).map_or_else(|_| recurrence.to_owned(), |cron| cron.in_words())
}

/// Returns a cadence as a form has it. The schedule's time zone has a field of its own.
pub(crate) fn without_zone(recurrence: &str) -> String {
    Cron::read(recurrence).map_or_else(
        |_| recurrence.to_owned(),
        |cron| cron.without_zone().to_owned(),
    )
}

pub(crate) fn describe_target(target: Option<&v1::Target>) -> String {
    let target = target.cloned().unwrap_or_default();
    match (target.databases.as_slice(), target.tables.as_slice()) {
        ([], []) => "all databases".to_owned(),
        ([database], _) => format!("database {database}"),
        ([], [table]) => format!("table {table}"),
        ([], tables) => format!("tables {}", tables.join(", ")),
        (databases, _) => format!("databases {}", databases.join(", ")),
    }
}

/// The button that runs a schedule now, if the caller may and the schedule can.
pub(crate) fn run_action(cx: &Context, schedule: &v1::Schedule) -> Html {
    if !schedule.is_active() || !cx.may(Role::Operator, &schedule.source) {
        return html! {};
    }
    let (kind, keyword) = match schedule.layer() {
        ScheduledLayer::Full => ("A full", "FULL "),
        ScheduledLayer::Incremental => ("An incremental", ""),
    };
    let action = ActionButton {
        label: "Run now",
        title: "Start the backup",
        effect: &format!("{kind} backup of {} starts now.", schedule.source),
        path: &format!("/schedules/{}/run", schedule.id),
        sql: &format!(
            "ALTER BACKUP SCHEDULE {} EXECUTE {keyword}IMMEDIATELY;",
            schedule.id
        ),
        ..ActionButton::default()
    };
    action.render(cx)
}

pub(crate) fn may_change(cx: &Context, schedule: &v1::Schedule) -> bool {
    let is_own = cx.owns(&schedule.owner) && cx.may(Role::Operator, &schedule.source);
    is_own || cx.may(Role::Admin, &schedule.source)
}
