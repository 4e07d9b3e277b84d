//! A task's current activity, for display.

use holdfast_collection::OpenCalls;
use holdfast_env::Clock;
use holdfast_proto::{Lease, v1};
use holdfast_source::Steps;
use holdfast_types::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// The state behind [`Activity`].
#[derive(Debug)]
struct ActivityState {
    doing: String,
    in_flight_bytes: u64,
    moved: Duration,
    /// The last observed value of the steps' change counter.
    changes: u64,
    standby: Option<v1::StandbyStatus>,
    member_clock: Option<ClockReading>,
    uses_member: bool,
}

/// A time that the member's clock showed between two times of the monotonic clock.
#[derive(Debug, Clone, Copy)]
struct ClockReading {
    time: Timestamp,
    after: Duration,
    before: Duration,
}

/// A task's current activity. Its stages write it, and heartbeats read it.
#[derive(Debug, Clone)]
pub(crate) struct Activity {
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<ActivityState>>,
    steps: Steps,
    store_calls: OpenCalls,
}

impl Activity {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let moved = clock.monotonic();
        Self {
            store_calls: OpenCalls::new(Arc::clone(&clock)),
            clock,
            state: Arc::new(Mutex::new(ActivityState {
                doing: "waiting for a slot".to_owned(),
                in_flight_bytes: 0,
                moved,
                changes: 0,
                standby: None,
                member_clock: None,
                uses_member: false,
            })),
            steps: Steps::default(),
        }
    }

    fn moved(&self) -> MutexGuard<'_, ActivityState> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        state.moved = now;
        state
    }

    /// Returns the handle through which a source reports its progress.
    pub(crate) fn steps(&self) -> Steps {
        self.steps.clone()
    }

    /// Returns the list in which the task's collections record their calls.
    pub(crate) fn store_calls(&self) -> OpenCalls {
        self.store_calls.clone()
    }

    /// Records that the task works on its member.
    pub(crate) fn use_member(&self) {
        self.state.lock().uses_member = true;
    }

    /// Records the task's new activity.
    pub(crate) fn doing(&self, what: impl Into<String>) {
        self.moved().doing = what.into();
    }

    pub(crate) fn show_standby(&self, status: v1::StandbyStatus) {
        self.moved().standby = Some(status);
    }

    /// Records a time that the member's clock has shown since `after`, on the monotonic clock.
    pub(crate) fn note_member_clock(&self, time: Timestamp, after: Duration) {
        self.state.lock().member_clock = Some(ClockReading {
            time,
            after,
            before: self.clock.monotonic(),
        });
    }

    /// Records bytes that were read but are not yet checkpointed.
    pub(crate) fn read(&self, bytes: u64) {
        let mut state = self.moved();
        state.in_flight_bytes = state.in_flight_bytes.saturating_add(bytes);
    }

    /// Records an acknowledged checkpoint. `ahead` bytes beyond it have already been read.
    pub(crate) fn committed(&self, ahead: u64) {
        self.moved().in_flight_bytes = ahead;
    }

    pub(crate) fn to_wire(&self, lease: Lease) -> v1::TaskActivity {
        let now = self.clock.monotonic();
        let (step, changes) = self.steps.read_progress();
        let mut state = self.state.lock();
        if state.changes != changes {
            state.changes = changes;
            state.moved = now;
        }
        let millis_since = |time: Duration| {
            u64::try_from(now.saturating_sub(time).as_millis()).unwrap_or(u64::MAX)
        };
        v1::TaskActivity {
            job: lease.task.job.0,
            task: lease.task.index,
            epoch: lease.epoch.0,
            in_flight_bytes: state.in_flight_bytes,
            idle_ms: millis_since(state.moved),
            doing: state.doing.clone(),
            standby: state.standby.clone(),
            member_clock: state.member_clock.map(|reading| v1::ClockReading {
                micros: reading.time.as_micros(),
                min_age_ms: millis_since(reading.before),
                max_age_ms: millis_since(reading.after),
            }),
            uses_member: state.uses_member,
            store_wait: self
                .store_calls
                .find_longest_wait()
                .map(|wait| v1::StoreWait {
                    store: wait.store.into(),
                    silent_ms: u64::try_from(wait.silence.as_millis()).unwrap_or(u64::MAX),
                    age_ms: u64::try_from(wait.age.as_millis()).unwrap_or(u64::MAX),
                    error: wait.error.unwrap_or_default(),
                }),
            step: step.map(|step| v1::TaskStep {
                phase: step.phase,
                done: step.done,
                total: step.total,
                bytes_done: step.bytes_done,
                bytes_total: step.bytes_total,
                now: step.now,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Epoch, JobId, TaskId};

    #[derive(Debug, Default)]
    struct At(Mutex<Duration>);

    impl Clock for At {
        fn now(&self) -> Timestamp {
            Timestamp::default()
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }
    }

    #[test]
    fn a_store_is_named_for_as_long_as_a_call_waits() {
        let clock = Arc::new(At::default());
        let activity = Activity::new(Arc::clone(&clock) as Arc<dyn Clock>);
        let task = TaskId {
            job: JobId(1),
            index: 2,
        };
        let lease = Lease {
            task,
            epoch: Epoch(3),
        };
        let upload = activity.store_calls().begin(1);
        *clock.0.lock() = Duration::from_secs(70);
        let attempt = activity.store_calls().begin(1);
        attempt.record_error("no response".to_owned());
        let expected = v1::StoreWait {
            store: 1,
            silent_ms: 70_000,
            age_ms: 70_000,
            error: "no response".to_owned(),
        };
        assert_eq!(activity.to_wire(lease).store_wait, Some(expected));
        drop(attempt);
        drop(upload);
        assert_eq!(activity.to_wire(lease).store_wait, None);
    }

    #[test]
    fn a_step_that_changes_moves_the_task() {
        let clock = Arc::new(At::default());
        let activity = Activity::new(Arc::clone(&clock) as Arc<dyn Clock>);
        let task = TaskId {
            job: JobId(1),
            index: 2,
        };
        let lease = Lease {
            task,
            epoch: Epoch(3),
        };
        let at = |second| {
            *clock.0.lock() = Duration::from_secs(second);
            activity.to_wire(lease)
        };
        activity.doing("finishing");
        let said = at(5);
        assert_eq!((said.idle_ms, said.step), (5000, None));
        activity.steps().begin("indexes", 2, 100);
        activity.steps().started("a");
        let said = at(6);
        assert_eq!((said.idle_ms, said.doing.as_str()), (0, "finishing"));
        let step = said.step.expect("a step");
        assert_eq!((step.phase.as_str(), step.total), ("indexes", 2));
        assert_eq!((step.bytes_total, step.now), (100, vec!["a".to_owned()]));
        assert_eq!(at(9).idle_ms, 3000, "nothing has changed");
        activity.steps().ended("a", 40);
        let said = at(10);
        assert_eq!(said.idle_ms, 0);
        assert_eq!(said.step.map(|step| step.done), Some(1));
    }
}
