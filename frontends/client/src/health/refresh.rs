//! The problems of refreshes. A stale staging is no danger to production, so each is a warning.

use holdfast_proto::v1;

use super::{Event, Level, Problems};
use crate::schedule_names::show_labels;

/// Reports a refresh that is overdue, or whose last run failed.
pub(super) fn report(schedule: &v1::Schedule, all: &[v1::Schedule], found: &mut Problems) {
    let Some(refresh) = &schedule.refresh else {
        return;
    };
    let id = schedule.id;
    let mut options = schedule.options.iter().flat_map(|options| &options.given);
    let database = options
        .find(|option| option.name == "refresh")
        .map(|option| option.values.concat());
    let name = format!(
        "schedule {id} ({}): the refresh of database {} on source {}",
        schedule.label,
        database.unwrap_or_default(),
        refresh.into_source
    );
    if let Some(last) = refresh.last.as_ref().filter(|last| !last.passed) {
        let error = last.error.clone().unwrap_or_default();
        // The further lines of a hint may be a whole draft. The cluster has its own copy of the mask.
        let first = error
            .hint
            .lines()
            .next()
            .map(|hint| format!("{hint}; then "));
        let again = show_labels(all, &format!("holdfast refresh {id}"));
        let remedy = format!(
            "{}run it again: {again}; after a change of the mask, add `--mask FILE`, which also prints any lines that it lacks; with a fleet file, holdfast apply",
            first.unwrap_or_default()
        );
        found.add(
            Level::Warning,
            format!("{name} failed: {}", error.message),
            &last.finished,
            remedy,
        );
    } else if !refresh.overdue_since.is_empty() {
        let remedy = match refresh.running {
            0 => "see `holdfast status`".to_owned(),
            job => format!("the previous one has not ended: holdfast job show {job}"),
        };
        found.add(
            Level::Warning,
            format!("{name} is overdue"),
            &refresh.overdue_since,
            remedy,
        );
    } else {
        return;
    }
    found.alert_schedule(Event::Refresh, schedule);
}
