//! Decides from the log's numbers of changes whether a table's rows can be trusted.
//!
//! The log counts what each transaction did to each table, even where it lacks the rows. An undo refuses a
//! table if the rows that it has found contradict those numbers.

use holdfast_types::changes::RowCounts;

/// Whether the difference `found` between two states can be the work of the `logged` changes alone. With
/// `only_deleted`, the difference leaves out inserted rows.
pub(crate) fn explains_difference(logged: RowCounts, found: RowCounts, only_deleted: bool) -> bool {
    // The log does not say how many rows a truncation has removed.
    if logged.truncations > 0 {
        return true;
    }
    if only_deleted {
        return found.deleted == logged.deleted && found.updated == 0;
    }
    // Several changes of one row make only one difference.
    found.updated + found.deleted <= logged.updated + logged.deleted
        && has_same_growth(logged, found)
}

/// Whether the changes that were `found` one by one are the `logged` ones.
pub(crate) fn explains_steps(logged: RowCounts, found: RowCounts, has_key: bool) -> bool {
    if has_key {
        logged.inserted == found.inserted
            && logged.updated == found.updated
            && logged.deleted == found.deleted
    } else {
        // Without a key, an update is found as a deletion and an insertion.
        has_same_growth(logged, found) && logged.inserted <= found.inserted
    }
}

fn has_same_growth(logged: RowCounts, found: RowCounts) -> bool {
    found.inserted + logged.deleted == found.deleted + logged.inserted
}

/// The changes of one table between the two whole states around a transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CountsBetweenStates {
    /// The changes by other transactions before the undone transaction.
    pub(crate) earlier: RowCounts,
    pub(crate) undone: RowCounts,
    /// The changes by other transactions after the undone transaction.
    pub(crate) later: RowCounts,
    /// Whether the log has the inserted rows of this table without a key.
    pub(crate) has_lines: bool,
}

impl CountsBetweenStates {
    /// Returns the changes by all other transactions.
    pub(crate) fn sum_others(self) -> RowCounts {
        self.earlier.zip(self.later, u64::saturating_add)
    }

    /// Whether the transaction has removed exactly the rows of the earlier state, and left the table empty.
    pub(crate) fn is_emptied(self) -> bool {
        self.undone.truncations > 0 && self.undone.inserted == 0 && self.earlier.weight() == 0
    }

    /// Whether the transaction has only deleted rows, and the others have only inserted rows. Lines are preferred
    /// to this rule, because the states miss a row that was inserted and deleted between them.
    pub(crate) fn is_only_deletion(self) -> bool {
        let others = self.sum_others();
        self.undone.weight() == self.undone.deleted
            && others.weight() == others.inserted
            && !self.has_lines
    }

    /// Whether the two states alone tell the transaction's rows from those of other transactions.
    pub(crate) fn are_states_enough(self) -> bool {
        self.sum_others().weight() == 0 || self.is_emptied() || self.is_only_deletion()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Each letter is one change: an `i`nsertion, an `u`pdate, a `d`eletion or a `t`runcation.
    pub(crate) fn count(changes: &str) -> RowCounts {
        let count_letter = |letter: char| changes.matches(letter).count() as u64;
        RowCounts {
            inserted: count_letter('i'),
            updated: count_letter('u'),
            deleted: count_letter('d'),
            truncations: count_letter('t'),
        }
    }

    #[test]
    fn a_difference_may_touch_fewer_rows_than_the_log_but_not_more() {
        for (logged, found, is_explained) in [
            ("iud", "iud", true),
            ("uu", "u", true),
            ("id", "", true),
            ("u", "id", true),
            ("t", "ddd", true),
            ("u", "uu", false),
            ("dd", "d", false),
            ("i", "ii", false),
        ] {
            assert_eq!(
                explains_difference(count(logged), count(found), false),
                is_explained,
                "{logged} as {found}"
            );
        }
    }

    #[test]
    fn deletions_alone_must_match_exactly() {
        for (found, is_explained) in [("dd", true), ("d", false), ("ddd", false), ("ddu", false)] {
            assert_eq!(
                explains_difference(count("dd"), count(found), true),
                is_explained,
                "{found}"
            );
        }
    }

    #[test]
    fn an_update_is_two_steps_only_without_a_key() {
        for (logged, found, with_key, without_key) in [
            ("id", "id", true, true),
            ("u", "id", false, true),
            ("id", "", false, false),
            ("dd", "d", false, false),
        ] {
            let answers =
                [true, false].map(|has_key| explains_steps(count(logged), count(found), has_key));
            assert_eq!(answers, [with_key, without_key], "{logged} as {found}");
        }
    }

    #[test]
    fn states_are_enough_if_no_other_change_can_look_like_an_undone_one() {
        for (earlier, undone, later, has_lines, are_enough) in [
            ("", "iud", "", false, true),
            ("", "u", "i", false, false),
            ("i", "dd", "i", false, true),
            ("i", "dd", "i", true, false),
            ("", "dd", "d", false, false),
            ("", "t", "iud", false, true),
            ("i", "t", "", false, false),
            ("", "ti", "i", false, false),
        ] {
            let counts = CountsBetweenStates {
                earlier: count(earlier),
                undone: count(undone),
                later: count(later),
                has_lines,
            };
            assert_eq!(counts.are_states_enough(), are_enough, "{counts:?}");
        }
    }
}
