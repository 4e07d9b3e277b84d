//! The problems of a schedule's second collection.

use holdfast_proto::v1;

use super::{Event, Level, Problems};

/// The lag from which an error is a problem, in seconds.
const TOLERANCE_SECONDS: f64 = 30.0;

/// The lag that is a problem even without an error, in seconds. A large full may take hours.
const SLOW_SECONDS: f64 = 12.0 * 3600.0;

/// Reports a copy that is behind.
pub(super) fn report(schedule: &v1::Schedule, found: &mut Problems) {
    let Some(copy) = &schedule.copy else {
        return;
    };
    let (limit, why) = match copy.error.as_str() {
        "" => (SLOW_SECONDS, String::new()),
        error => (TOLERANCE_SECONDS, format!(": {error}")),
    };
    if copy.lag_seconds < limit {
        return;
    }
    let (id, label, store) = (
        schedule.id,
        &schedule.label,
        copy.stores.first().map_or("", String::as_str),
    );
    let remedy = match copy.running {
        0 => format!("holdfast schedule show {id}"),
        job => format!("holdfast job show {job}"),
    };
    found.add(
        Level::Warning,
        format!("schedule {id} ({label}): its copy in {store} is behind{why}"),
        &copy.current_as_of,
        remedy,
    );
    found.alert_schedule(Event::CopyLag, schedule);
}
