//! Remembers why the leader could not submit the scheduled runs that it will try again.

use holdfast_types::{Fault, ScheduleId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::pauses::choose_pause;

/// The backoff between two attempts.
const BACKOFF: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct FailedAttempt {
    /// The monotonic time of its start.
    began: Duration,
    fault: Fault,
}

/// The last attempt of each such run.
#[derive(Debug, Default)]
pub(crate) struct RunAttempts(Mutex<BTreeMap<ScheduleId, FailedAttempt>>);

impl RunAttempts {
    pub(crate) fn backs_off(&self, schedule: ScheduleId, now: Duration) -> bool {
        let attempts = self.0.lock();
        let last = attempts.get(&schedule);
        last.is_some_and(|last| now.saturating_sub(last.began) < choose_pause(BACKOFF))
    }

    /// Records a failed attempt, and returns whether it is the first.
    pub(crate) fn note(&self, schedule: ScheduleId, began: Duration, fault: Fault) -> bool {
        let attempt = FailedAttempt { began, fault };
        self.0.lock().insert(schedule, attempt).is_none()
    }

    pub(crate) fn find_fault(&self, schedule: ScheduleId) -> Option<Fault> {
        let attempts = self.0.lock();
        attempts.get(&schedule).map(|last| last.fault.clone())
    }

    pub(crate) fn forget(&self, schedule: ScheduleId) {
        self.0.lock().remove(&schedule);
    }
}
