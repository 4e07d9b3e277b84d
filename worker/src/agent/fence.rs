//! Self-fencing: a worker stops by itself when it cannot be sure that its leases are alive.
//!
//! The leader ends a worker's leases after `lease_ttl` without contact. An acknowledged heartbeat
//! reached the leader no earlier than it was sent, so the leases last at least until its send time
//! plus `lease_ttl`. The worker works until then and no longer. It reads only its own monotonic
//! clock, so clocks need not agree. They only need to run at nearly the same rate.

use holdfast_env::Clock;
use holdfast_types::{ErrorCode, Fault};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::bounds::HEARTBEATS_IN_FLIGHT;

/// Decides whether this worker may act. All tasks share it, and check it before every source read
/// and every write.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    clock: Arc<dyn Clock>,
    /// The monotonic time in microseconds until which the gate is open. 0 means closed.
    until: Arc<AtomicU64>,
    /// The same for a gate that opens this one too.
    inherited: Option<Arc<AtomicU64>>,
}

impl Gate {
    /// Creates a closed gate.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            until: Arc::default(),
            inherited: None,
        }
    }

    /// Returns a gate for one task. The new gate is open while this gate is, and the task can keep
    /// it open for longer.
    pub(crate) fn derive(&self) -> Self {
        Self {
            inherited: Some(Arc::clone(&self.until)),
            ..Self::new(Arc::clone(&self.clock))
        }
    }

    /// Opens the gate until an instant, or closes it.
    pub(crate) fn set(&self, until: Option<Duration>) {
        let micros = until.map_or(0, |until| {
            u64::try_from(until.as_micros()).unwrap_or(u64::MAX)
        });
        self.until.store(micros, Ordering::SeqCst);
    }

    /// Returns whether the gate is open.
    pub(crate) fn is_open(&self) -> bool {
        let now = self.clock.monotonic().as_micros();
        let mut limits = self.inherited.iter().chain([&self.until]);
        limits.any(|until| now < u128::from(until.load(Ordering::SeqCst)))
    }

    /// Fails if the gate is closed. It reads the clock instead of relying on the agent's last
    /// decision, so it also stops a suspended process that wakes up after its leases have ended.
    pub(crate) fn check(&self) -> Result<(), Fault> {
        if self.is_open() {
            return Ok(());
        }
        Err(Fault::new(
            ErrorCode::StaleEpoch,
            "this worker has stopped, because it has not heard from the leader for a full lease period",
        ))
    }
}

/// Tracks the time until which the leases are certainly alive.
#[derive(Debug, Default)]
pub(crate) struct LeaseClock {
    lease_ttl: Duration,
    /// The send time of the last message that the leader acknowledged.
    confirmed: Option<Duration>,
    /// The unacknowledged heartbeats on the current stream.
    in_flight: VecDeque<(u64, Duration)>,
    last_sequence: u64,
}

impl LeaseClock {
    /// Records that the leader accepted the Hello that was sent at `sent`.
    pub(crate) fn welcomed(&mut self, sent: Duration, lease_ttl: Duration) {
        self.in_flight.clear();
        self.lease_ttl = lease_ttl;
        self.confirmed = Some(self.confirmed.map_or(sent, |before| before.max(sent)));
    }

    /// Records a heartbeat that is about to be sent, and returns its sequence number.
    pub(crate) fn sending(&mut self, now: Duration) -> u64 {
        self.last_sequence += 1;
        if self.in_flight.len() == HEARTBEATS_IN_FLIGHT {
            self.in_flight.pop_front();
        }
        self.in_flight.push_back((self.last_sequence, now));
        self.last_sequence
    }

    /// Records a heartbeat's acknowledgement. Returns whether that heartbeat was outstanding.
    pub(crate) fn acknowledged(&mut self, sequence: u64) -> bool {
        let Some(&(_, sent)) = self.in_flight.iter().find(|(sent, _)| *sent == sequence) else {
            return false;
        };
        self.in_flight.retain(|(other, _)| *other > sequence);
        self.confirmed = self.confirmed.map(|before| before.max(sent));
        true
    }

    /// Returns the instant by which all work must stop, or `None` if no leader has accepted this
    /// worker.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.confirmed
            .map(|confirmed| confirmed.saturating_add(self.lease_ttl))
    }

    /// Returns whether the deadline has been reached.
    pub(crate) fn is_past(&self, now: Duration) -> bool {
        self.deadline().is_some_and(|deadline| now >= deadline)
    }

    /// Records that all work was stopped. No lease is known to be alive until the next Welcome.
    pub(crate) fn fenced(&mut self) {
        self.confirmed = None;
        self.in_flight.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Timestamp;
    use std::sync::atomic::AtomicU64;

    const TTL: Duration = Duration::from_secs(5);

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_fence_counts_from_the_sending_and_not_from_the_acknowledgement() {
        let mut clock = LeaseClock::default();
        assert_eq!(clock.deadline(), None);
        clock.welcomed(at(100), TTL);
        assert_eq!(clock.deadline(), Some(at(5100)));
        let sequence = clock.sending(at(1000));
        assert!(!clock.is_past(at(5099)));
        assert!(clock.is_past(at(5100)));
        // The acknowledgement comes at 5050, but the leader may have heard the heartbeat at 1000
        // already.
        assert!(clock.acknowledged(sequence));
        assert_eq!(clock.deadline(), Some(at(6000)));
    }

    #[test]
    fn unknown_and_late_acknowledgements_count_for_nothing() {
        let mut clock = LeaseClock::default();
        clock.welcomed(at(0), TTL);
        let first = clock.sending(at(1000));
        let second = clock.sending(at(2000));
        assert!(!clock.acknowledged(second + 1));
        assert!(clock.acknowledged(second));
        assert!(!clock.acknowledged(first), "overtaken");
        assert_eq!(clock.deadline(), Some(at(7000)));
        let third = clock.sending(at(3000));
        clock.welcomed(at(2500), TTL);
        assert!(!clock.acknowledged(third), "it went over another stream");
        assert_eq!(clock.deadline(), Some(at(7500)));
    }

    #[test]
    fn after_the_fence_only_a_welcome_opens_again() {
        let mut clock = LeaseClock::default();
        clock.welcomed(at(0), TTL);
        let sequence = clock.sending(at(4000));
        assert!(clock.is_past(at(5000)));
        clock.fenced();
        clock.acknowledged(sequence);
        assert_eq!(clock.deadline(), None);
        clock.welcomed(at(6000), TTL);
        assert_eq!(clock.deadline(), Some(at(11_000)));
    }

    #[test]
    fn heartbeats_in_flight_are_bounded() {
        let mut clock = LeaseClock::default();
        clock.welcomed(at(0), TTL);
        for second in 0..1000 {
            clock.sending(at(second));
        }
        assert_eq!(clock.in_flight.len(), HEARTBEATS_IN_FLIGHT);
    }

    #[derive(Debug, Default)]
    struct TestClock(AtomicU64);
    impl Clock for TestClock {
        fn now(&self) -> Timestamp {
            Timestamp::from_micros(0)
        }
        fn monotonic(&self) -> Duration {
            at(self.0.load(Ordering::SeqCst))
        }
    }

    #[test]
    fn a_gate_closes_by_time_alone() {
        let test_clock = Arc::new(TestClock::default());
        let clock: Arc<dyn Clock> = Arc::<TestClock>::clone(&test_clock);
        let gate = Gate::new(clock);
        assert!(gate.check().is_err());
        gate.set(Some(at(5000)));
        assert!(gate.check().is_ok());
        test_clock.0.store(5000, Ordering::SeqCst);
        assert_eq!(
            gate.check().expect_err("closed").code,
            ErrorCode::StaleEpoch
        );
        gate.set(Some(at(6000)));
        assert!(gate.is_open());
        gate.set(None);
        assert!(!gate.is_open());
    }
}
