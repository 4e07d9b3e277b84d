//! Decides which kinds of statement the undo of a table may need.
//!
//! The other statements are left out, so that the role does not need their privileges.

use holdfast_types::changes::RowCounts;

/// The facts about a table from which its statements follow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActionFacts {
    /// The changes to undo.
    pub(crate) counts: RowCounts,
    pub(crate) has_key: bool,
    /// Whether the undo has all columns of the rows, and so can put a row back.
    pub(crate) has_whole_rows: bool,
    /// Whether conflicts are overwritten.
    pub(crate) overwrites: bool,
    /// Whether a row that comes back may replace a live row.
    pub(crate) replaces_rows: bool,
}

impl ActionFacts {
    pub(crate) fn may_delete(self) -> bool {
        self.counts.inserted > 0 || self.overwrites && !self.has_key
    }

    /// Without a key, an update is undone by a deletion and an insertion.
    pub(crate) fn may_update(self) -> bool {
        self.has_key && (self.counts.updated > 0 || self.replaces_rows)
    }

    /// Overwriting also puts back an updated row that was deleted since.
    pub(crate) fn may_insert(self) -> bool {
        let revives = self.counts.updated > 0 && self.has_whole_rows;
        self.counts.deleted > 0 || self.overwrites && (revives || !self.has_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::count_rules::tests::count;

    #[test]
    fn only_overwriting_needs_more_than_the_opposite_of_each_change() {
        for (changes, traits, expected) in [
            ("i", "key whole", "d"),
            ("u", "key whole", "u"),
            ("d", "key whole", "i"),
            ("id", "whole", "id"),
            ("u", "key whole overwrites", "iu"),
            ("u", "key overwrites", "u"),
            ("d", "key whole overwrites replaces", "iu"),
            ("d", "whole overwrites replaces", "id"),
        ] {
            let facts = ActionFacts {
                counts: count(changes),
                has_key: traits.contains("key"),
                has_whole_rows: traits.contains("whole"),
                overwrites: traits.contains("overwrites"),
                replaces_rows: traits.contains("replaces"),
            };
            assert_eq!(
                [facts.may_insert(), facts.may_update(), facts.may_delete()],
                ['i', 'u', 'd'].map(|action| expected.contains(action)),
                "{facts:?}"
            );
        }
    }
}
