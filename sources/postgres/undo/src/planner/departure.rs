//! Decides whether the row under a key is still the one that the undone transactions changed.

use holdfast_postgres_server::layout::WalPosition;

use super::row_marks::OtherChange;

/// The last commits with which a row left a key. Zero stands for none.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Departure {
    pub(crate) moved: WalPosition,
    pub(crate) deleted: WalPosition,
}

impl Departure {
    /// Returns the mark for a row that the undone transactions changed from commit `first` to commit `last`.
    ///
    /// A move counts after `first`, because the row takes an undone change along to its new key. A deletion counts
    /// only after `last`, because an earlier deletion did not remove the row that the last undone change left.
    pub(crate) fn judge(self, first: WalPosition, last: WalPosition) -> OtherChange {
        if self.moved > first {
            OtherChange::MovedSince
        } else if self.deleted > last {
            OtherChange::DeletedSince
        } else {
            OtherChange::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_counts_after_the_first_change_and_a_deletion_after_the_last() {
        for (moved, deleted, expected) in [
            (5, 15, OtherChange::None),
            (15, 0, OtherChange::MovedSince),
            (0, 25, OtherChange::DeletedSince),
            (15, 25, OtherChange::MovedSince),
        ] {
            let departure = Departure {
                moved: WalPosition(moved),
                deleted: WalPosition(deleted),
            };
            assert_eq!(
                departure.judge(WalPosition(10), WalPosition(20)),
                expected,
                "{departure:?}"
            );
        }
    }
}
