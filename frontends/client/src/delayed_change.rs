//! Says when the changed settings of a schedule take effect.

use holdfast_proto::v1;
use holdfast_proto::v1::delayed_change::Event;

/// Says when the settings take effect.
#[must_use]
pub fn describe_delay(change: &v1::DelayedChange) -> String {
    let names: Vec<&str> = change
        .settings
        .iter()
        .map(|name| name.trim_start_matches("options."))
        .collect();
    let event = match change.event() {
        Event::Backup => "from the next backup",
        Event::FullBackup => "from the next full backup",
        Event::RestoreTest => "from the next restore test",
        Event::Expiry => "after the next successful backup",
    };
    let time = if change.started {
        ", which starts now".to_owned()
    } else if change.paused {
        format!(", but schedule {} is paused", change.schedule)
    } else if change.time.is_empty() {
        String::new()
    } else {
        format!(", at {}", change.time)
    };
    format!(
        "the change of {} takes effect {event}{time}",
        names.join(", ")
    )
}

/// Like [`describe_delay`], and adds the command that ends the wait.
#[must_use]
pub fn describe_delay_with_command(change: &v1::DelayedChange) -> String {
    let delay = describe_delay(change);
    let schedule = change.schedule;
    match change.event() {
        _ if change.started => delay,
        _ if change.paused => format!("{delay}; to resume it: holdfast schedule resume {schedule}"),
        Event::Backup | Event::FullBackup => {
            format!("{delay}; to start it now: holdfast schedule run {schedule}")
        }
        Event::RestoreTest => {
            format!("{delay}; to start it now: holdfast schedule prove {schedule}")
        }
        Event::Expiry => delay,
    }
}
