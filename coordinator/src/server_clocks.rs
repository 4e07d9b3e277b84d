//! The clocks of the servers that are followed.
//!
//! A restorable time is a time of the server's clock, so only that clock can tell its age. Followers
//! read it in each round, and their heartbeats bring the reading. From there the leader counts on by
//! its monotonic clock, which nobody sets.

use holdfast_ledger::{CLOCK_TOLERANCE, Ledger};
use holdfast_proto::v1;
use holdfast_types::{JobId, MemberName, Millis, SourceName, TaskId, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a reading counts after the last heartbeat that had it.
const MAX_READING_AGE: Duration = Duration::from_secs(300);

/// A server's clock at this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServerClock {
    /// Its time.
    pub(crate) now: Timestamp,
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    reported: v1::ClockReading,
    /// When the heartbeat arrived, on the monotonic clock.
    received: Duration,
}

impl Reading {
    /// The leader's clock is more precise than a reading, so it counts as far as they agree.
    fn extrapolate(self, wall: Timestamp, monotonic: Duration) -> Option<ServerClock> {
        let passed = monotonic.saturating_sub(self.received);
        if passed > MAX_READING_AGE {
            return None;
        }
        let passed = u64::try_from(passed.as_millis()).ok()?;
        let min_age = Millis(self.reported.min_age_ms.saturating_add(passed));
        let max_age = Millis(self.reported.max_age_ms.saturating_add(passed));
        let shown = Timestamp::from_micros(self.reported.micros);
        Some(ServerClock {
            now: wall.max(shown.plus(min_age)).min(shown.plus(max_age)),
        })
    }
}

/// The last reading of each server's clock.
#[derive(Debug, Default)]
pub(crate) struct ServerClocks(Mutex<BTreeMap<SourceName, BTreeMap<MemberName, Reading>>>);

impl ServerClocks {
    /// Records the readings of a heartbeat.
    pub(crate) fn note_readings(
        &self,
        ledger: &Ledger,
        activities: &[v1::TaskActivity],
        received: Duration,
    ) {
        for activity in activities {
            if let Some(reported) = activity.member_clock
                && let Some((source, member)) = find_server(ledger, activity)
            {
                let reading = Reading { reported, received };
                let mut sources = self.0.lock();
                sources.entry(source).or_default().insert(member, reading);
            }
        }
    }

    /// Returns the known clocks of a source's servers. `wall` and `monotonic` are the leader's.
    pub(crate) fn list(
        &self,
        source: &SourceName,
        wall: Timestamp,
        monotonic: Duration,
    ) -> BTreeMap<MemberName, ServerClock> {
        let sources = self.0.lock();
        let readings = sources.get(source).into_iter().flatten();
        readings
            .filter_map(|(member, reading)| {
                Some((member.clone(), reading.extrapolate(wall, monotonic)?))
            })
            .collect()
    }

    /// Returns the leader's time, unless that is far ahead of every server of a source. It then
    /// returns the latest of their times.
    pub(crate) fn limit_time(
        &self,
        source: &SourceName,
        wall: Timestamp,
        monotonic: Duration,
    ) -> Timestamp {
        let clocks = self.list(source, wall, monotonic);
        match clocks.values().map(|clock| clock.now).max() {
            Some(latest) if wall.since(latest) > CLOCK_TOLERANCE => latest,
            _ => wall,
        }
    }
}

/// Returns the server that a task works on, if the task's lease is current.
fn find_server(ledger: &Ledger, activity: &v1::TaskActivity) -> Option<(SourceName, MemberName)> {
    let job = JobId(activity.job);
    let index = activity.task;
    let task = ledger.task(TaskId { job, index })?;
    if task.epoch.0 != activity.epoch {
        return None;
    }
    let spec = ledger.job(job)?.spec();
    let member = *spec.members().get(task.member? as usize)?;
    Some((spec.source()?.clone(), member.name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leaders_clock_counts_only_as_far_as_the_server_agrees() {
        let at = |second: u64| Timestamp::from_millis(second * 1000);
        // The server showed 1000 between one and three seconds before the heartbeat.
        let reading = Reading {
            reported: v1::ClockReading {
                micros: at(1000).as_micros(),
                min_age_ms: 1000,
                max_age_ms: 3000,
            },
            received: Duration::from_secs(50),
        };
        let read = |wall, monotonic| {
            let clock = reading.extrapolate(at(wall), Duration::from_secs(monotonic));
            clock.map(|clock| clock.now)
        };
        assert_eq!(read(1012, 60), Some(at(1012)));
        assert_eq!(read(90_000, 60), Some(at(1013)), "the leader is ahead");
        assert_eq!(read(5, 60), Some(at(1011)), "the leader is behind");
        assert_eq!(read(1400, 450), None, "the reading is too old");
    }
}
