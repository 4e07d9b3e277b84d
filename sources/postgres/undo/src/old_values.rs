//! Finds the live rows that have their old value again, although no undo has set them back.
//!
//! For example, an accident deletes a post's only comment, and lowers the post's count to 0. A new comment raises the
//! count to 1. That looks like a finished undo, but the count must be 2 once the old comment is back.
//!
//! An undo leaves no record, so its writes are recognised by what they cover. A write was no undo if
//!
//! * its transaction also wrote rows that the accident did not, which the log shows (`repairs`),
//! * it also gave the row a new value, such as the time of the write (`row_course`), or
//! * most rows of its table still have the wrong values, which the server counts here.

use holdfast_postgres_server::layout::Column;

use super::UndoTable;
use super::checks::{has_other_change, is_marked_repaired, is_same};
use crate::difference::Side;
use crate::row_marks::{ColumnSet, OtherChange};

/// The condition that the changes have updated a row, and that the row is still there.
const IS_UPDATED: &str = "b.holdfast_copies IS NOT NULL AND a.holdfast_copies IS NOT NULL AND l.ctid IS NOT NULL AND a.holdfast_group = 0";

/// Returns the condition that the changes have set a column, and that it is as before them.
fn is_as_before(column: &Column) -> String {
    format!(
        "NOT {} AND {}",
        is_same("b.", "a.", &column.name),
        is_same("l.", "b.", &column.name)
    )
}

fn join_any(conditions: impl Iterator<Item = String>) -> String {
    let conditions: String = conditions.map(|one| format!(" OR {one}")).collect();
    format!("(false{conditions})")
}

impl UndoTable {
    /// Whether the undo knows which values the changes have left. It may not, if a migration has destroyed values.
    fn knows_wrong_values(&self) -> bool {
        self.columns.has_key() && self.has_whole_rows && self.repair.is_empty()
    }

    /// Returns the condition that somebody else has given a column its old value again.
    pub(crate) fn has_old_value_again(&self, column: &Column) -> String {
        if !self.knows_wrong_values() {
            return "false".to_owned();
        }
        format!(
            "{} AND {IS_UPDATED} AND {}",
            is_marked_repaired(column),
            is_as_before(column)
        )
    }

    pub(crate) fn has_any_old_value_again(&self) -> String {
        let columns = self.updated_columns();
        join_any(columns.map(|column| self.has_old_value_again(column)))
    }

    /// Returns the statement that marks the columns with old values, unless an undo can explain them.
    pub(crate) fn mark_old_values(&self) -> Option<String> {
        if !self.knows_wrong_values() || self.difference.counts.updated == 0 {
            return None;
        }
        let bits = self.updated_columns().map(|column| {
            let bit = ColumnSet::of([column.attnum]).0;
            format!(
                "CASE WHEN {} THEN {bit} ELSE 0 END::int8",
                is_as_before(column)
            )
        });
        let is_untouched = format!(
            "a.holdfast_repaired = 0 AND {} AND {}",
            has_other_change(OtherChange::None),
            self.are_set_as("a.")
        );
        Some(format!(
            include_str!("old_values/mark.sql"),
            old_columns = bits.collect::<Vec<_>>().join(" | "),
            is_untouched = is_untouched,
            joined_rows = self.join_live(),
            IS_UPDATED = IS_UPDATED,
            after = self.staged(Side::After)
        ))
    }
}
