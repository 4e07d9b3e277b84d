//! Decides what the rows that come back get in a live column for which the undo has no values.

/// A live column that the stored rows lack.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewerColumn {
    pub(crate) not_null: bool,
    pub(crate) has_default: bool,
    /// Whether the server knows the value that the existing rows got when the column was added.
    pub(crate) has_added_value: bool,
    /// Whether the column has a constraint that the server skips, because triggers are silenced.
    pub(crate) has_skipped_constraint: bool,
}

/// The value that the rows get, or the reason that blocks the undo.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnFill {
    AddedValue,
    /// The column's default, which may be null.
    Default,
    /// The rows would get a value that no constraint checks.
    NeedsTriggers,
    /// The column allows no nulls, and there is no other value.
    NeedsValue,
}

impl NewerColumn {
    pub(crate) fn choose_fill(self) -> ColumnFill {
        if self.has_skipped_constraint && (self.has_default || self.has_added_value) {
            ColumnFill::NeedsTriggers
        } else if self.has_added_value {
            ColumnFill::AddedValue
        } else if self.not_null && !self.has_default {
            ColumnFill::NeedsValue
        } else {
            ColumnFill::Default
        }
    }
}

/// Whether a table with the columns `attnums` has dropped a column that is older than column `attnum`. The server
/// never reuses a column's number, so a drop leaves a gap.
pub(crate) fn follows_dropped_column(attnum: i16, attnums: &[i16]) -> bool {
    (1..attnum).any(|older| !attnums.contains(&older))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gap_before_a_column_shows_that_it_may_have_been_added_again() {
        assert!(follows_dropped_column(4, &[1, 3, 4]));
        assert!(!follows_dropped_column(3, &[1, 2, 3]));
        assert!(!follows_dropped_column(2, &[1, 2, 4]));
    }

    #[test]
    fn a_row_gets_what_the_older_rows_got_unless_a_constraint_is_at_risk() {
        for (traits, expected) in [
            ("", ColumnFill::Default),
            ("required default", ColumnFill::Default),
            ("default added", ColumnFill::AddedValue),
            ("required added", ColumnFill::AddedValue),
            ("required", ColumnFill::NeedsValue),
            ("skipped", ColumnFill::Default),
            ("skipped default", ColumnFill::NeedsTriggers),
            ("skipped added", ColumnFill::NeedsTriggers),
        ] {
            let column = NewerColumn {
                not_null: traits.contains("required"),
                has_default: traits.contains("default"),
                has_added_value: traits.contains("added"),
                has_skipped_constraint: traits.contains("skipped"),
            };
            assert_eq!(column.choose_fill(), expected, "{traits}");
        }
    }
}
