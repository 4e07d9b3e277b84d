//! Lets the undo of earlier changes use a column that was dropped since, and then added again.
//!
//! The undo of a migration adds such a column under a new number, so only its name and type connect the two.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Layout;
use holdfast_types::{Shortfall, count_of};
use std::collections::BTreeSet;

use super::UndoTable;
use super::checks::{is_same, join_all};
use super::columns::ColumnMatch;
use super::live_tables::{LiveColumn, LiveTable};
use super::shortfalls::ShortfallKind;

/// Whether a new column continues the dropped column of the same name. `presence` says for each layout of the
/// table, oldest first, whether it has the old and the new column.
///
/// The table must have had neither column for some time. A column that took the name at once is a replacement,
/// and may have another meaning.
fn is_added_again(presence: impl Iterator<Item = [bool; 2]>) -> bool {
    presence
        .skip_while(|[has_old, _]| !has_old)
        .any(|[has_old, has_new]| !has_old && !has_new)
}

impl LiveTable {
    /// Lets each column that was added again take the values of the dropped one. `stored` is the table after the
    /// undone changes.
    pub(crate) fn claim_returned_columns(&mut self, history: &JoinedHistory<'_>, stored: &Layout) {
        if !self.is_original || !stored.is_tracked() {
            return;
        }
        for old in &stored.columns {
            let namesake = self
                .columns
                .iter_mut()
                .find(|own| own.column.name == old.name && own.column.type_name == old.type_name);
            let Some(own) = namesake else {
                continue;
            };
            let attnums = [old.attnum, own.column.attnum];
            let presence = history
                .list_layouts()
                .filter(|layout| layout.oid == stored.oid)
                .map(|layout| attnums.map(|attnum| layout.column(attnum).is_some()));
            let is_stored = stored.column(own.column.attnum).is_some();
            if is_added_again(presence) && !is_stored && !own.is_generated {
                own.stored_attnum = old.attnum;
                own.has_returned = true;
            }
        }
    }

    pub(crate) fn has_returned_columns(&self) -> bool {
        self.columns.iter().any(|column| column.has_returned)
    }
}

/// A live column that has the name of a dropped one, and for which the rows that come back have no values.
pub(crate) struct ReturnedColumn {
    pub(crate) name: String,
    /// Whether the drop precedes the undone changes.
    was_dropped_first: bool,
}

impl ReturnedColumn {
    /// `stored` is the table before the undone changes.
    pub(crate) fn list(
        history: &JoinedHistory<'_>,
        stored: &Layout,
        live: &LiveTable,
        matched: &ColumnMatch,
    ) -> Vec<Self> {
        let layers = history.histories().iter().flat_map(|chain| &chain.layers);
        let dropped: BTreeSet<&String> = layers
            .filter_map(|layer| Some(&layer.relation(stored.oid)?.layout))
            .chain(
                history
                    .list_layouts()
                    .filter(|layout| layout.oid == stored.oid),
            )
            .flat_map(|layout| &layout.columns)
            .filter(|old| {
                live.columns
                    .iter()
                    .all(|own| own.column.attnum != old.attnum)
            })
            .map(|old| &old.name)
            .collect();
        let written = live.columns.iter().filter(|own| !own.is_generated);
        written
            .map(|own| &own.column.name)
            .filter(|name| {
                live.is_original && dropped.contains(name) && matched.place_of(name).is_none()
            })
            .map(|name| Self {
                name: name.clone(),
                was_dropped_first: !matched.dropped.contains(name),
            })
            .collect()
    }
}

impl UndoTable {
    /// Returns the condition that a deleted row is back already, and lacks only the values of returned columns.
    pub(crate) fn lacks_only_returned_values(&self) -> String {
        if !self.live.has_returned_columns() {
            return "false".to_owned();
        }
        let compare = |column: &LiveColumn| {
            let name = &column.column.name;
            let is_as_before = is_same("l.", "b.", name);
            if !column.has_returned {
                return is_as_before;
            }
            let first_value = column.first_value().unwrap_or_else(|| "NULL".to_owned());
            format!(
                "({is_as_before} OR ROW(l.{})::text = ROW({first_value})::text)",
                quote(name)
            )
        };
        let columns = self.live.columns.iter();
        let stored = columns.filter(|own| self.columns.place_of(&own.column.name).is_some());
        join_all(stored.map(compare))
    }

    /// Describes the values that `count` rows lack when they come back.
    pub(crate) fn describe_missing_values(&self, count: u64) -> Vec<Shortfall> {
        let describe = |column: &ReturnedColumn| {
            let remedy = if column.was_dropped_first {
                "afterwards, undo the migration that dropped it, also if you have done so before"
            } else {
                "restore the table beside the live one as of before the deletion, and copy the values"
            };
            let what = format!(
                "column {} of {} was dropped and added again, so this undo puts {} back without its old values",
                column.name,
                self.live.name,
                count_of(count, "row")
            );
            ShortfallKind::Values.of(&self.live.name, what, remedy)
        };
        self.returned_columns.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_that_takes_the_name_at_once_is_a_replacement() {
        for (layouts, expected) in [
            ("old - new", true),
            ("old -", true),
            ("old new", false),
            ("old old+new new", false),
            ("- old new", false),
        ] {
            let presence = layouts
                .split(' ')
                .map(|layout| ["old", "new"].map(|column| layout.contains(column)));
            assert_eq!(is_added_again(presence), expected, "{layouts}");
        }
    }
}
