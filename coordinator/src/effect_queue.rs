//! Decides which pending effects start now: one attempt at a time for each, with a growing backoff
//! after failures.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The shortest and the longest backoff of a failed effect.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BackoffRange {
    /// The backoff after the first failure. It doubles with each further one.
    pub(crate) first: Duration,
    /// The maximum backoff.
    pub(crate) most: Duration,
}

/// The failures of an effect, and when its backoff ends.
#[derive(Debug)]
struct EffectBackoff {
    failures: u32,
    until: Duration,
}

/// The pending effects of one kind.
#[derive(Debug)]
pub(crate) struct EffectQueue<K> {
    range: BackoffRange,
    at_once: usize,
    pending: BTreeSet<K>,
    running: BTreeSet<K>,
    backing_off: BTreeMap<K, EffectBackoff>,
}

impl<K: Ord + Clone> EffectQueue<K> {
    /// Creates an empty queue that runs at most `at_once` effects concurrently.
    pub(crate) fn new(range: BackoffRange, at_once: usize) -> Self {
        Self {
            range,
            at_once,
            pending: BTreeSet::new(),
            running: BTreeSet::new(),
            backing_off: BTreeMap::new(),
        }
    }

    /// Replaces the pending effects. Returns those that had failed and are no longer pending. Their
    /// failures are forgotten, unless they are still running.
    pub(crate) fn set_pending(&mut self, pending: BTreeSet<K>) -> Vec<K> {
        let backing_off = self.backing_off.keys();
        let over: Vec<K> = backing_off
            .filter(|key| !pending.contains(key))
            .cloned()
            .collect();
        for key in over.iter().filter(|key| !self.running.contains(key)) {
            self.backing_off.remove(key);
        }
        self.pending = pending;
        over
    }

    /// Returns whether an effect is currently pending.
    pub(crate) fn is_pending(&self, key: &K) -> bool {
        self.pending.contains(key)
    }

    /// Returns the effects to start now. Each counts as running until [`EffectQueue::succeeded`] or
    /// [`EffectQueue::failed`].
    pub(crate) fn take_due(&mut self, now: Duration) -> Vec<K> {
        let free_slots = self.at_once.saturating_sub(self.running.len());
        let due: Vec<K> = self
            .pending
            .iter()
            .filter(|key| !self.running.contains(key))
            .filter(|key| {
                self.backing_off
                    .get(key)
                    .is_none_or(|backoff| backoff.until <= now)
            })
            .take(free_slots)
            .cloned()
            .collect();
        self.running.extend(due.iter().cloned());
        due
    }

    /// Records a success, and returns the number of consecutive failures before it. The effect
    /// leaves the pending set until the set is replaced, because the stale set would start it
    /// again.
    pub(crate) fn succeeded(&mut self, key: &K) -> u32 {
        self.running.remove(key);
        self.pending.remove(key);
        let backoff = self.backing_off.remove(key);
        backoff.map_or(0, |backoff| backoff.failures)
    }

    /// Records that it was too early for an effect. It is retried after the first backoff, which
    /// never grows.
    pub(crate) fn postponed(&mut self, key: &K, now: Duration) {
        self.running.remove(key);
        let backoff = EffectBackoff {
            failures: 0,
            until: now.saturating_add(self.range.first),
        };
        self.backing_off.insert(key.clone(), backoff);
    }

    /// Records a failure, and returns the number of consecutive failures.
    pub(crate) fn failed(&mut self, key: &K, now: Duration) -> u32 {
        self.running.remove(key);
        let backoff = self
            .backing_off
            .entry(key.clone())
            .or_insert(EffectBackoff {
                failures: 0,
                until: now,
            });
        backoff.failures = backoff.failures.saturating_add(1);
        let doublings = backoff.failures.saturating_sub(1).min(16);
        let pause = self.range.first.saturating_mul(1 << doublings);
        backoff.until = now.saturating_add(pause.min(self.range.most));
        backoff.failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn queue(at_once: usize) -> EffectQueue<u32> {
        EffectQueue::new(
            BackoffRange {
                first: SECOND,
                most: 4 * SECOND,
            },
            at_once,
        )
    }

    #[test]
    fn nothing_runs_twice_at_once_and_the_bound_holds() {
        let mut queue = queue(2);
        queue.set_pending([1, 2, 3].into());
        assert_eq!(queue.take_due(SECOND), [1, 2]);
        queue.set_pending([1, 2, 3].into());
        assert!(queue.take_due(SECOND).is_empty());
        queue.succeeded(&1);
        assert_eq!(queue.take_due(SECOND), [3]);
    }

    #[test]
    fn failures_rest_longer_and_longer_up_to_the_bound() {
        let mut queue = queue(1);
        queue.set_pending([1].into());
        let mut now = Duration::ZERO;
        let mut failures = 0;
        for expected in [1, 2, 4, 4, 4] {
            assert_eq!(queue.take_due(now), [1]);
            failures += 1;
            assert_eq!(queue.failed(&1, now), failures);
            let almost = now + expected * SECOND - Duration::from_millis(1);
            assert!(queue.take_due(almost).is_empty());
            now += expected * SECOND;
        }
        assert_eq!(queue.take_due(now), [1]);
        // The effect's result appears in the state before the attempt has ended.
        assert_eq!(queue.set_pending([].into()), [1]);
        assert!(!queue.is_pending(&1));
        assert_eq!(queue.succeeded(&1), failures);
        assert!(queue.set_pending([1].into()).is_empty());
        assert_eq!(queue.take_due(now), [1], "a new debt starts afresh");
        assert_eq!(queue.succeeded(&1), 0);
    }
}
