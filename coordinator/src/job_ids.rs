//! Generates ids for jobs and holds. They increase with time and never repeat.

use holdfast_types::{ClusterId, JobId, NodeId, Timestamp};
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of low bits that count within one millisecond of one node.
const COUNTER_BITS: u32 = 12;
/// The number of bits for the node's id.
const NODE_BITS: u32 = 8;
/// The number of bits below the time.
const LOW_BITS: u32 = COUNTER_BITS + NODE_BITS;

/// Generates one node's ids from the milliseconds, the node and a counter, in that order.
///
/// Ids stay unique if the clock stops or goes back, because each exceeds the previous one in time
/// or counter. Across a restart they rely on the clock. The ledger refuses a duplicate id, and the
/// caller then generates another.
#[derive(Debug)]
pub(crate) struct JobIds {
    node: u64,
    /// Milliseconds and counter of the last id, as `millis << COUNTER_BITS | counter`.
    last: AtomicU64,
}

impl JobIds {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node: node.0 & ((1 << NODE_BITS) - 1),
            last: AtomicU64::new(0),
        }
    }

    /// Returns the next id.
    pub(crate) fn next(&self, now: Timestamp) -> JobId {
        let floor = now.as_millis() << COUNTER_BITS;
        let step = |last: u64| floor.max(last + 1);
        let last = self
            .last
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
                Some(step(last))
            });
        let own = step(last.unwrap_or_else(|last| last));
        let millis = own >> COUNTER_BITS;
        let counter = own & ((1 << COUNTER_BITS) - 1);
        JobId(millis << LOW_BITS | self.node << COUNTER_BITS | counter)
    }

    /// Returns the next id of a job. It names slots and hidden databases on servers that other clusters use too, such
    /// as those of one-shot commands. So each cluster moves its ids by another fraction of a millisecond.
    pub(crate) fn next_job(&self, cluster: ClusterId, now: Timestamp) -> JobId {
        let [a, b, c, d, ..] = cluster.0;
        let offset = u32::from_be_bytes([a, b, c, d]) >> (u32::BITS - LOW_BITS);
        JobId(self.next(now).0 + u64::from(offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ids_grow_whatever_the_clock_does() {
        let ids = JobIds::new(NodeId(3));
        let mut last = JobId(0);
        for millis in [1000, 1000, 999, 5, 2000, 1, 1] {
            let next = ids.next(Timestamp::from_millis(millis));
            assert!(next > last);
            last = next;
        }
    }

    #[test]
    fn two_clusters_that_start_together_give_their_jobs_different_ids() {
        let now = Timestamp::from_millis(1_763_924_880_500);
        let [one, other] =
            [1, 2].map(|byte| JobIds::new(NodeId(1)).next_job(ClusterId([byte; 16]), now));
        assert_ne!(one, other);
    }

    #[test]
    fn two_nodes_never_meet_even_beyond_a_millisecond_s_worth_of_ids() {
        let nodes = [JobIds::new(NodeId(1)), JobIds::new(NodeId(2))];
        let now = Timestamp::from_millis(1_763_924_880_500);
        let mut seen = BTreeSet::new();
        for _ in 0..10_000 {
            for node in &nodes {
                assert!(seen.insert(node.next(now)));
            }
        }
        let last = *seen.last().expect("ids");
        assert!(last.0 < i64::MAX as u64, "fits a signed column");
    }
}
