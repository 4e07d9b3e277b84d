//! The problems of second collections.

use holdfast_proto::v1;
use holdfast_types::{JobKind, Millis, Timestamp};
use std::collections::BTreeSet;

use super::{Event, Level, Problems, time};

/// The lag from which an error is a problem, in seconds.
const TOLERANCE_SECONDS: f64 = 30.0;

/// The lag that is a problem even without an error, in seconds. A large full may take hours.
const SLOW_SECONDS: f64 = 12.0 * 3600.0;

/// How long the problem of a copy job is reported.
const PROBLEM_LIFETIME: Millis = Millis(12 * 3600 * 1000);

/// Reports the last recent copy job of each collection that had a problem. A later job may succeed
/// although the cause remains, such as a disk that is not mounted.
pub(super) fn report_jobs(jobs: &[v1::Job], now: Timestamp, found: &mut Problems) {
    let mut copies: Vec<_> = jobs
        .iter()
        .filter(|job| {
            job.kind() == Some(JobKind::Copy)
                && time(&job.finished).is_some_and(|ended| now.since(ended) <= PROBLEM_LIFETIME)
        })
        .collect();
    copies.sort_by_key(|job| std::cmp::Reverse(job.id));
    let mut reported = BTreeSet::new();
    for job in copies {
        if let Some(problem) = job.problems.first()
            && !reported.contains(&job.collection)
        {
            reported.insert(&job.collection);
            found.add(
                Level::Warning,
                format!("job {} (COPY) had a problem: {problem}", job.id),
                &job.finished,
                format!("holdfast job show {}", job.id),
            );
        }
    }
}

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
    let id = schedule.id;
    let label = &schedule.label;
    let store = copy.stores.first().map_or("", String::as_str);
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
