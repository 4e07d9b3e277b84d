//! Brings schedules back to the present, after a clock that was ahead has been corrected.

use holdfast_ledger::{Action, CLOCK_TOLERANCE, Ledger, ScheduleRecord};
use holdfast_types::{Millis, RequestKey, ScheduleId, ScheduledLayer, Timestamp};
use std::time::Duration;

use super::overdue::overdue_since;
use crate::actors::schedule_clock::next_of;
use crate::api::ViewContext;
use crate::core::Core;

/// The step by which a due time follows another.
const TICK: Millis = Millis(1);

/// Notices that the leader's clock has gone back, or that the leader before had another time.
#[derive(Debug, Default)]
pub(crate) struct ClockWatch {
    /// The wall and the monotonic time at which no schedule was in the future.
    checked: Option<(Timestamp, Duration)>,
}

impl ClockWatch {
    /// Rewinds the schedules that are in the future.
    pub(crate) async fn rewind_schedules(&mut self, core: &Core) {
        let now = core.env.clock.now();
        let monotonic = core.env.clock.monotonic();
        let is_steady = self.checked.is_some_and(|(wall, then)| {
            let passed = monotonic.saturating_sub(then);
            Duration::from(now.since(wall)) + Duration::from_secs(1) >= passed
        });
        self.checked = Some((now, monotonic));
        if is_steady {
            return;
        }
        let rewinds: Vec<Action> = core.replica.read(|ledger| {
            let schedules = ledger.schedules();
            schedules
                .filter_map(|record| plan_rewind(ledger, record, now))
                .collect()
        });
        if rewinds.is_empty() {
            return;
        }
        self.checked = None;
        tracing::warn!("the clock has gone back: planning the schedules' next runs again");
        for rewind in rewinds {
            if let Err(fault) = core.replica.make(rewind).await {
                tracing::debug!(%fault, "cannot rewind a schedule yet");
            }
        }
    }
}

/// Returns the first time from `due` on at which a schedule has not run yet. A clock that was ahead
/// may have used a regular time already, and its request key would bring back that old job.
pub(crate) fn find_unused_time(ledger: &Ledger, schedule: ScheduleId, due: Timestamp) -> Timestamp {
    let mut due = due;
    while due < Timestamp::MAX
        && ledger
            .job_of_request(&RequestKey::of_run(schedule, due))
            .is_some()
    {
        due = due.plus(TICK);
    }
    due
}

fn plan_rewind(ledger: &Ledger, record: &ScheduleRecord, now: Timestamp) -> Option<Action> {
    let soon = now.plus(CLOCK_TOLERANCE);
    let is_too_late =
        |cron: &str, time: Timestamp| time.since(next_of(cron, soon)) > CLOCK_TOLERANCE;
    let has_future_past = record.last_due > Some(soon) || record.created_at > soon;
    // The first run of a full schedule may have been chosen freely.
    let is_regular = record.last_due.is_some() || record.layer == ScheduledLayer::Incremental;
    let is_postponed = is_regular
        && record
            .next_run
            .is_some_and(|next| is_too_late(&record.cron, next));
    let next = (has_future_past || is_postponed).then(|| choose_next_run(ledger, record, now));

    let test = ledger
        .restore_test(record.id)
        .filter(|test| test.last_due > Some(soon) || is_too_late(&test.cron, test.next_run));
    // The tick gives the test a request key that no regular time has had.
    let next_test = test.map(|test| next_of(&test.cron, now).plus(TICK));
    (next.is_some() || next_test.is_some()).then_some(Action::RewindSchedule {
        schedule: record.id,
        next,
        next_test,
    })
}

fn choose_next_run(ledger: &Ledger, record: &ScheduleRecord, now: Timestamp) -> Timestamp {
    // A run that somebody has asked for waits just behind the last one.
    let is_requested =
        record.last_due.is_some() && record.next_run == record.last_due.map(|due| due.plus(TICK));
    let is_first = record.last_due.is_none() && record.layer == ScheduledLayer::Full;
    if is_requested || is_first || overdue_since(ledger, record, ViewContext::at(now)).is_some() {
        now
    } else {
        find_unused_time(ledger, record.id, next_of(&record.cron, now))
    }
}
