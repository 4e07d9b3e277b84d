//! Finds the live rows that have their old value again, although no undo has set them back.
//!
//! For example, an accident deletes a post's only comment, and lowers the post's count to 0. A new comment raises the
//! count to 1. That looks like a finished undo, but the count must be 2 once the old comment is back.
//!
//! Only a [recorded undo](super::earlier_undos) explains an old value. If none has written a table's rows, the server
//! marks all such values here, which needs no log. Otherwise the log marks those of the application (`repairs`).

use holdfast_postgres_server::layout::Column;

use super::checks::{OLD_VALUE, is_marked_repaired, is_same};
use super::earlier_undos::EarlierUndos;
use super::merge_statements::has_third_value;
use super::{UndoTable, UndoWork};
use crate::difference::Side;
use crate::planner::merge_rules::MergeRule;
use crate::planner::row_marks::ColumnSet;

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

    /// Returns the condition that the target table has more than rows whose old values are all there.
    pub(crate) fn has_rows_to_change(&self, work: &UndoWork) -> String {
        let mut conditions = format!("holdfast_conflict IS DISTINCT FROM '{OLD_VALUE}'");
        if self.knows_wrong_values() {
            conditions += &format!(
                " OR holdfast_row IN (SELECT holdfast_row FROM {} WHERE NOT ({}))",
                self.join_live(),
                self.are_set_as("b.")
            );
        }
        let has_targets = format!("EXISTS (SELECT FROM {} WHERE {conditions})", self.target());
        // A merge has no target for a row of which it keeps every value.
        match self.find_kept(work) {
            Some(kept) => format!(
                "{has_targets} OR EXISTS (SELECT FROM {} WHERE holdfast_row IN (SELECT holdfast_row FROM {kept}) AND NOT ({}))",
                self.join_live(),
                self.are_set_as("b.")
            ),
            None => has_targets,
        }
    }

    /// Returns the statement that marks the columns with old values, unless an undo can explain them.
    pub(crate) fn mark_old_values(&self, undos: &EarlierUndos) -> Option<String> {
        if !self.knows_wrong_values() || self.difference.counts.updated == 0 || self.has_logged_undo
        {
            return None;
        }
        let bits = self.updated_columns().map(|column| {
            let bit = ColumnSet::of([column.attnum]).0;
            let mut is_old = is_as_before(column);
            // Single keys of a `jsonb` may have their old values.
            if self.live.find_merge_rule(&column.name) == MergeRule::ByKey {
                is_old += &format!(" OR {}", has_third_value(&column.name));
            }
            format!("CASE WHEN {is_old} THEN {bit} ELSE 0 END::int8")
        });
        Some(format!(
            include_str!("old_values/mark.sql"),
            old_columns = bits.collect::<Vec<_>>().join(" | "),
            is_of_undo = undos.has_written_row(),
            joined_rows = self.join_live(),
            IS_UPDATED = IS_UPDATED,
            after = self.staged(Side::After)
        ))
    }
}
