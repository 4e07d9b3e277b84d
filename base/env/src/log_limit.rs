//! Keeps strangers from filling the log.

use parking_lot::Mutex;
use std::time::Duration;

/// The shortest time between two log lines of one kind.
const INTERVAL: Duration = Duration::from_secs(60);

/// Lets one log line of a kind through each minute, and counts the others.
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<(Option<Duration>, u64)>);

impl LogLimit {
    /// Counts an event at `now`, a monotonic time. If the event is to be logged, returns the
    /// number of events since the last line, including this one.
    pub fn count(&self, now: Duration) -> Option<u64> {
        let (logged, events) = &mut *self.0.lock();
        *events += 1;
        if logged.is_some_and(|logged| now.saturating_sub(logged) < INTERVAL) {
            return None;
        }
        *logged = Some(now);
        Some(std::mem::take(events))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_minute_sums_up_the_events() {
        let limit = LogLimit::default();
        let counted = [5, 6, 64, 65, 66].map(|second| limit.count(Duration::from_secs(second)));
        assert_eq!(counted, [Some(1), None, None, Some(3), None]);
    }
}
