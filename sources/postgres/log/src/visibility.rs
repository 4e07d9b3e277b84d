//! The transactions that a snapshot sees.
//!
//! The visible transactions are not a prefix of the commit order, because a transaction becomes
//! visible some time after its commit record. Applying them in commit order is still correct: a
//! row's second writer waits until the first writer is visible.

use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::str::FromStr;

/// A snapshot, with 64-bit transaction ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotIds {
    /// All earlier transactions had ended.
    pub xmin: u64,
    /// Neither this transaction nor a later one had ended.
    pub(crate) xmax: u64,
    /// The top-level transactions in between that had not ended.
    running: BTreeSet<u64>,
}

impl SnapshotIds {
    /// The greatest distance at which 32-bit ids are compared. It is half of what is safe.
    const MAX_DISTANCE: u64 = 1 << 30;

    /// Whether the snapshot sees a committed top-level transaction, given the low 32 bits of its id.
    pub fn sees(&self, xid: u32) -> bool {
        let distance = xid.wrapping_sub(low_bits(self.xmax)).cast_signed();
        self.xmax
            .checked_add_signed(distance.into())
            .is_none_or(|xid| self.has_ended(xid))
    }

    fn has_ended(&self, xid: u64) -> bool {
        xid < self.xmax && !self.running.contains(&xid)
    }

    /// Whether the snapshot sees all that an earlier one did.
    pub fn includes(&self, earlier: &Self) -> bool {
        self.xmax >= earlier.xmax && !self.running.iter().any(|xid| earlier.has_ended(*xid))
    }

    /// Whether the transactions that an earlier snapshot knows as open had ended.
    pub fn has_outlasted(&self, earlier: &Self) -> bool {
        self.xmin >= earlier.xmax
    }

    /// Whether the ids from `xid` up to the snapshot can be told apart by their low 32 bits.
    pub fn is_near(&self, xid: u64) -> bool {
        self.xmax.saturating_sub(xid) < Self::MAX_DISTANCE
    }
}

/// Returns an id as rows and the change log have it.
pub fn low_bits(xid: u64) -> u32 {
    u32::try_from(xid & u64::from(u32::MAX)).unwrap_or_default()
}

/// Returns the SQL condition for the rows that a transaction from `xmin` on may have written. A
/// snapshot's list of running transactions would miss subtransactions.
pub fn is_recent_condition(xmin: u64) -> String {
    // A frozen row keeps its id, which may now seem to lie in the future. The first test fails for most
    // rows, and its limit is computed only once.
    format!(
        "pg_catalog.age(xmin) <= (SELECT pg_catalog.age('{}'::pg_catalog.xid)) AND pg_catalog.age(xmin) >= 0",
        low_bits(xmin)
    )
}

impl FromStr for SnapshotIds {
    type Err = Fault;

    /// Parses the text of `pg_current_snapshot()`.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || {
            let (xmin, rest) = text.split_once(':')?;
            let (xmax, running) = rest.split_once(':')?;
            let running = running.split_terminator(',').map(|xid| xid.parse().ok());
            Some(Self {
                xmin: xmin.parse().ok()?,
                xmax: xmax.parse().ok()?,
                running: running.collect::<Option<_>>()?,
            })
        };
        parse().ok_or_else(|| Fault::corrupted("a snapshot is malformed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(text: &str) -> SnapshotIds {
        text.parse().expect("a snapshot")
    }

    #[test]
    fn ids_are_widened_around_the_snapshot() {
        for base in [1000, (1 << 32) - 3, (5 << 32) + 1000] {
            let text = format!("{base}:{}:{base},{}", base + 6, base + 4);
            let sees = |xid: &u64| snapshot(&text).sees(low_bits(*xid));
            let seen: Vec<u64> = (base - 1..base + 8).filter(sees).collect();
            assert_eq!(seen, [base - 1, base + 1, base + 2, base + 3, base + 5]);
        }
    }

    #[test]
    fn a_snapshot_does_not_include_one_that_saw_a_transaction_which_it_waits_for() {
        let earlier = snapshot("10:14:10,12");
        assert!(earlier.includes(&earlier) && snapshot("12:20:12,15").includes(&earlier));
        assert!(!snapshot("11:20:11").includes(&earlier));
        assert!(!snapshot("13:13:").includes(&earlier));
    }
}
