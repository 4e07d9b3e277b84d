//! The transactions that a state of a database has, by the positions of their commits.
//!
//! An LSN is not enough, because a [snapshot](crate::visibility) sees no prefix of the commit order.

use holdfast_postgres_server::layout::WalPosition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// All commits before a position, except a few.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commits {
    pub end: WalPosition,
    pub lacking: BTreeSet<WalPosition>,
}

impl Commits {
    pub fn before(end: WalPosition) -> Self {
        Self {
            end,
            lacking: BTreeSet::new(),
        }
    }

    pub fn has(&self, commit: WalPosition) -> bool {
        commit < self.end && !self.lacking.contains(&commit)
    }

    /// Returns the position before which none is lacking.
    pub fn whole_until(&self) -> WalPosition {
        self.lacking.first().copied().unwrap_or(self.end)
    }

    /// Whether these certainly have all that `earlier` has.
    pub fn includes(&self, earlier: &Self) -> bool {
        self.end >= earlier.end && !self.lacking.iter().any(|commit| earlier.has(*commit))
    }

    /// Adds all commits before a position.
    pub fn fill_until(&mut self, end: WalPosition) {
        self.end = self.end.max(end);
        self.lacking.retain(|commit| *commit >= end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_end_does_not_make_up_for_a_lacking_commit() {
        let mut point = Commits {
            end: WalPosition(30),
            lacking: [10, 20].map(WalPosition).into(),
        };
        assert!(point.includes(&point) && point.includes(&Commits::before(WalPosition(10))));
        assert!(!point.includes(&Commits::before(WalPosition(11))));
        point.fill_until(WalPosition(20));
        assert_eq!(point.whole_until(), WalPosition(20));
        assert!(point.has(WalPosition(25)) && !point.has(WalPosition(30)));
    }
}
