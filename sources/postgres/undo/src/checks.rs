//! The statements that compare the staged rows with the live ones.
//!
//! They make one *target* table for each live table. It has a row's final values, and these columns:
//!
//! | column | |
//! |---|---|
//! | `holdfast_place` | the address of the live row, if there is one |
//! | `holdfast_action` | `insert`, `update` or `delete` |
//! | `holdfast_conflict` | what is in the way, or null |
//! | `holdfast_applies` | whether the action is taken |
//! | `holdfast_group` | see [`super::groups`] |
//! | `holdfast_wave` | the order of the updates |
//! | `holdfast_cause` | if a parent cannot come back, the [id](UndoTable::identify_row) of the topmost such row |
//!
//! The aliases are `b` and `a` for the rows before and after the changes, `l` for the live row, and
//! `t` for the target.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Column;
use holdfast_types::undo::OnConflict;

use super::constraint_checks::check_constraints;
use super::dropped_columns::StaleState;
use super::live_constraints::KeyEnd;
use super::live_tables::LiveColumn;
use super::staging::text_of;
use super::writes::{UndoAction, fail_if};
use super::{UndoTable, UndoWork, groups};
use crate::difference::Side;
use crate::planner::row_marks::{ColumnSet, OtherChange};

/// Takes the advisory lock that keeps two undos apart. Its number spells `holdfast`.
pub(crate) const LOCK_OUT_UNDOS: &str =
    "DO $$ BEGIN PERFORM pg_catalog.pg_advisory_xact_lock(7525352680829580148); END $$;\n";

/// Settings under which the server finds rows by index, unless they are a sixth of their table or more. It takes the
/// text of a row for much cheaper than it is, and would scan a table for one row in a hundred.
pub(crate) const INDEX_COSTS: [&str; 2] = ["random_page_cost = 1", "cpu_tuple_cost = 0.1"];

/// A larger table is not scanned for missing rows while the application waits.
const MAX_LOCKED_SCAN_BYTES: u64 = 64 << 20;

pub(crate) const KEY_TAKEN: &str = "another row has its key";

const MOVED_SINCE: &str = "it got another key or partition since";
const MAY_HAVE_MOVED: &str = "it may have got another key while the table had none";
const STALE: &str = "it was written after the backup that has its value";
const REPAIRED: &str = "it was changed since, and then got the same value again";
pub(crate) const OLD_VALUE: &str = "it was written since, and has its old value again";
const CHANGED_BETWEEN: &str = "other transactions changed it in between";

/// Wraps statements of PL/pgSQL, in quotes that no name in them can end.
pub(crate) fn make_block(body: &str) -> String {
    let mut tag = "$undo$".to_owned();
    while body.contains(&tag) {
        tag.insert(1, '_');
    }
    format!(
        "DO {tag}\n#variable_conflict use_column\nDECLARE\n  holdfast_count int8;\n  holdfast_again bool;\nBEGIN\n{body}END {tag};\n"
    )
}

/// Builds the statement that fills the target tables.
pub(crate) fn compare_rows(work: &UndoWork, locks: bool) -> String {
    let mut body = Vec::new();
    if locks {
        let locked = work.tables.iter().filter(|table| table.needs_lock(work));
        body.extend(locked.map(|table| {
            format!(
                "LOCK TABLE ONLY {} IN SHARE ROW EXCLUSIVE MODE;\n",
                table.live.quoted
            )
        }));
        body.extend(
            work.tables
                .iter()
                .flat_map(|table| Side::BOTH.map(|side| table.lock_rows(side))),
        );
    }
    for table in &work.tables {
        body.extend(table.mark_old_values(&work.earlier_undos));
        body.extend(table.adopt_added_values());
        let rows = if table.columns.has_key() {
            table.compare_by_key(work.on_conflict)
        } else {
            table.compare_by_content()
        };
        let applies = match work.on_conflict {
            OnConflict::Overwrite => format!(
                "holdfast_action IS NOT NULL AND (holdfast_place IS NOT NULL OR coalesce(holdfast_conflict, '') NOT IN ('{MOVED_SINCE}', '{MAY_HAVE_MOVED}'))"
            ),
            OnConflict::Merge => {
                format!("holdfast_conflict IS NULL OR holdfast_conflict = '{STALE}'")
            }
            OnConflict::Stop | OnConflict::Skip => "holdfast_conflict IS NULL".to_owned(),
        };
        body.push(format!(
            "CREATE TEMPORARY TABLE {0} ON COMMIT DROP AS SELECT *, {applies} AS holdfast_applies, 0 AS holdfast_wave, NULL::int8 AS holdfast_cause FROM (\n{rows}) AS compared;\nANALYZE {0};\n",
            table.target()
        ));
        body.extend(table.check_missing_rows(locks));
    }
    body.push(groups::check_live_rows(work));
    body.push(check_constraints(work, locks));
    body.extend(work.tables.iter().filter_map(|table| table.fill_kept(work)));
    make_block(&work.hide_from_event_triggers(&body.concat()))
}

pub(crate) fn join_all(conditions: impl IntoIterator<Item = String>) -> String {
    conditions.into_iter().collect::<Vec<_>>().join("\n  AND ")
}

/// Returns the condition that a staged row has such a mark.
pub(crate) fn has_other_change(other_change: OtherChange) -> String {
    format!(
        "coalesce(a.holdfast_other_change, b.holdfast_other_change) = {}",
        other_change as u8
    )
}

pub(crate) fn is_same(left: &str, right: &str, name: &String) -> String {
    format!("{} = {}", text_of(left, [name]), text_of(right, [name]))
}

/// Returns the condition that the staged row `a` has a column among its repaired ones.
pub(crate) fn is_marked_repaired(column: &Column) -> String {
    let bit = ColumnSet::of([column.attnum]).0;
    format!("a.holdfast_repaired & {bit} <> 0")
}

/// Returns the condition that a column of an updated row gets its earlier value.
fn is_set_back(name: &String, merges: bool) -> String {
    let was_set = format!("NOT {}", is_same("b.", "a.", name));
    if merges {
        format!("{was_set} AND {}", is_same("l.", "a.", name))
    } else {
        was_set
    }
}

impl UndoTable {
    pub(crate) fn is_at(&self, end: &KeyEnd) -> bool {
        self.live.ancestors.contains(&end.oid)
    }

    /// Whether any row is inserted or updated.
    pub(crate) fn writes_values(&self, work: &UndoWork) -> bool {
        self.may(UndoAction::Insert, work) || self.may(UndoAction::Update, work)
    }

    /// Lists the columns that can be written, and that the backup lacks.
    pub(crate) fn newer_columns(&self) -> impl Iterator<Item = &LiveColumn> {
        let columns = self.live.columns.iter();
        columns
            .filter(|live| !live.is_generated && self.columns.place_of(&live.column.name).is_none())
    }

    /// Whether the undo must lock out other writers. The server does not check a deferrable constraint while
    /// triggers are silenced.
    pub(crate) fn needs_lock(&self, work: &UndoWork) -> bool {
        work.silences_triggers() && self.affected_indexes(work).any(|index| index.is_deferrable)
    }

    /// Matches the live row by its key. Equal keys can differ, as in `citext`, and the log tells them apart.
    pub(crate) fn match_key(&self, value_of: impl Fn(&str) -> String) -> String {
        let columns = self
            .key_names()
            .map(|name| quote(name))
            .zip(&self.columns.operators);
        join_all(columns.map(|(name, operator)| {
            let live = format!("l.{name}");
            let staged = value_of(&name);
            format!(
                "{} AND ROW({live})::text = ROW({staged})::text",
                operator.compare(&live, &staged)
            )
        }))
    }

    fn lock_rows(&self, side: Side) -> String {
        let is_match = if self.columns.has_key() {
            self.match_key(|name| format!("s.{name}"))
        } else {
            format!("{} = {}", self.text_of_live(), text_of("s.", self.names()))
        };
        format!(
            "PERFORM FROM ONLY {} l WHERE EXISTS (SELECT FROM {} s WHERE {is_match}) FOR UPDATE OF l;\n",
            self.live.quoted,
            self.staged(side)
        )
    }

    fn join_sides(&self) -> String {
        format!(
            "{} b FULL JOIN {} a USING (holdfast_row)",
            self.staged(Side::Before),
            self.staged(Side::After)
        )
    }

    /// Lists the columns that the changes have set in any row.
    pub(crate) fn updated_columns(&self) -> impl Iterator<Item = &Column> {
        let places = self.difference.updated_columns.iter();
        places.map(|place| &self.columns.columns[*place])
    }

    fn updated_names(&self) -> impl Iterator<Item = &String> {
        self.updated_columns().map(|column| &column.name)
    }

    /// Returns the condition that each column which the changes have set is as on one side.
    pub(crate) fn are_set_as(&self, side: &str) -> String {
        let is_as = |name: &String| {
            format!(
                "({} OR {})",
                is_same("b.", "a.", name),
                is_same("l.", side, name)
            )
        };
        join_all(self.updated_names().map(is_as).chain(["true".to_owned()]))
    }

    /// Returns the condition that a column to set back has its value from a later write.
    fn has_repaired_value(&self) -> String {
        let was_set_back = has_other_change(OtherChange::SetBackSince);
        let conditions = self.updated_columns().map(|column| {
            format!(
                " OR ({} OR {was_set_back}) AND {}",
                is_marked_repaired(column),
                is_set_back(&column.name, true)
            )
        });
        format!(
            "b.holdfast_copies IS NOT NULL AND (false{})",
            conditions.collect::<String>()
        )
    }

    /// Returns the final value of a column.
    fn choose_value(&self, column: &LiveColumn, merges: bool) -> String {
        let name = &column.column.name;
        let quoted = quote(name);
        if self.columns.place_of(name).is_none() {
            return match column.first_value() {
                Some(default) => format!(
                    "CASE WHEN l.ctid IS NULL THEN {default} ELSE l.{quoted} END AS {quoted}"
                ),
                None => format!("l.{quoted}"),
            };
        }
        let is_set = if self.updated_names().any(|updated| updated == name) {
            format!(" OR {}", is_set_back(name, merges))
        } else {
            String::new()
        };
        let merged_keys = if merges && !is_set.is_empty() {
            self.choose_merged_keys(name)
        } else {
            String::new()
        };
        format!(
            "CASE WHEN b.holdfast_copies IS NULL THEN CASE WHEN l.ctid IS NULL THEN a.{quoted} ELSE l.{quoted} END WHEN l.ctid IS NULL OR a.holdfast_copies IS NULL{is_set} THEN b.{quoted}{merged_keys} ELSE l.{quoted} END AS {quoted}"
        )
    }

    /// Joins both sides with the live rows.
    pub(crate) fn join_live(&self) -> String {
        format!(
            "{} LEFT JOIN ONLY {} l ON {}",
            self.join_sides(),
            self.live.quoted,
            self.match_key(|name| format!("coalesce(b.{name}, a.{name})"))
        )
    }

    fn compare_by_key(&self, on_conflict: OnConflict) -> String {
        let merges = on_conflict == OnConflict::Merge;
        let values: Vec<_> = self
            .live
            .columns
            .iter()
            .map(|column| self.choose_value(column, merges))
            .collect();
        let live = self.text_of_live();
        let [before, after] = ["b.", "a."].map(|alias| text_of(alias, self.names()));
        // A merge keeps such a value, and lists the row in its kept table.
        let has_old_value = if merges {
            "false".to_owned()
        } else {
            self.has_any_old_value_again()
        };
        // For a row that the changes have updated: whether there is anything to do.
        let is_due = if merges {
            let whole = self.updated_names().map(|name| is_set_back(name, merges));
            let keys = self
                .updated_names()
                .filter_map(|name| self.has_wrong_keys(name));
            let set: String = whole
                .chain(keys)
                .map(|is_set| format!(" OR {is_set}"))
                .collect();
            format!("l.ctid IS NOT NULL AND (false{set})")
        } else {
            let is_missing = if self.has_whole_rows {
                "l.ctid IS NULL OR"
            } else {
                "l.ctid IS NOT NULL AND"
            };
            format!(
                "{is_missing} NOT ({}) OR {has_old_value}",
                self.are_set_as("b.")
            )
        };
        let was_deleted = has_other_change(OtherChange::DeletedSince);
        let is_back = self.lacks_only_returned_values();
        let was_repaired = self.has_repaired_value();
        let is_other_row = if self.has_whole_rows {
            format!("{live} <> {after} OR b.holdfast_copies IS NULL")
        } else {
            "true".to_owned()
        };
        let is_stale = self
            .stale
            .as_ref()
            .map_or("false".to_owned(), StaleState::is_written_since);
        // The log cannot tell such a row from another one that has taken its key. A group has its own check.
        let may_have_moved = if self.has_key_change {
            format!(
                "a.holdfast_group = 0 AND NOT {was_deleted}
  AND (l.ctid IS NULL OR {live} <> {after} AND (b.holdfast_copies IS NULL OR {live} <> {before}))"
            )
        } else {
            "false".to_owned()
        };
        let [was_moved, was_changed] =
            [OtherChange::MovedSince, OtherChange::ChangedBetween].map(has_other_change);
        format!(
            include_str!("checks/compare_by_key.sql"),
            was_moved = was_moved,
            MOVED_SINCE = MOVED_SINCE,
            may_have_moved = may_have_moved,
            MAY_HAVE_MOVED = MAY_HAVE_MOVED,
            was_deleted = was_deleted,
            is_other_row = is_other_row,
            was_changed = was_changed,
            CHANGED_BETWEEN = CHANGED_BETWEEN,
            is_stale = is_stale,
            merges = merges,
            live = live,
            after = after,
            STALE = STALE,
            is_back = is_back,
            KEY_TAKEN = KEY_TAKEN,
            was_repaired = was_repaired,
            REPAIRED = REPAIRED,
            has_old_value = has_old_value,
            OLD_VALUE = OLD_VALUE,
            has_wrong_values = self.are_set_as("a."),
            final_values = values.join(",\n  "),
            joined_rows = self.join_live(),
            before = before,
            is_due = is_due
        )
    }

    /// Returns the statement that fails if a row was not found by its key, and is there all the same. That
    /// happens after a change of collation, or with a type whose order is inconsistent. It scans the table
    /// only if a row is missing whose deletion the log does not show.
    fn check_missing_rows(&self, locks: bool) -> Option<String> {
        if !self.columns.may_misorder_keys() {
            return None;
        }
        let live = &self.live;
        let missing = format!(
            "SELECT {} FROM {} WHERE a.holdfast_copies IS NOT NULL AND {}
  AND NOT EXISTS (SELECT FROM {} t WHERE t.holdfast_row = a.holdfast_row AND t.holdfast_place IS NOT NULL)
  AND (b.holdfast_copies IS NULL OR NOT EXISTS (SELECT FROM ONLY {} l WHERE {}))",
            text_of("a.", self.key_names()),
            self.join_sides(),
            has_other_change(OtherChange::None),
            self.target(),
            live.quoted,
            self.match_key(|name| format!("a.{name}"))
        );
        let is_there = format!(
            "EXISTS (SELECT {} FROM ONLY {} l INTERSECT {missing})",
            text_of("l.", self.key_names()),
            live.quoted
        );
        let message = format!(
            "the server does not find some rows of {} by their keys: REINDEX that table, or exclude it",
            live.name
        );
        Some(format!(
            "IF (NOT {locks} OR pg_relation_size({}) <= {MAX_LOCKED_SCAN_BYTES}) AND (SELECT count(*) > 0 FROM ({missing}) m) THEN\n{}END IF;\n",
            live.regclass(),
            fail_if(&is_there, &message)
        ))
    }

    /// Returns the query for the number of updated rows that were deleted since.
    pub(crate) fn count_deleted_since(&self) -> String {
        format!(
            "SELECT count(*) FROM {} WHERE b.holdfast_copies IS NOT NULL AND a.holdfast_copies IS NOT NULL AND l.ctid IS NULL",
            self.join_live()
        )
    }

    /// Builds the query for the target rows of a table without a key, by counting equal rows.
    ///
    /// An update is a deletion and an insertion that nothing connects. So a row that is already as before is
    /// a conflict, unless all rows are as before. Copies that may be newer than the changes are never
    /// removed.
    ///
    /// The new row of an update is also inserted again when a later update is undone. Such an insertion
    /// therefore only proves an earlier repair if an old row was inserted too.
    fn compare_by_content(&self) -> String {
        let table = &self.live.quoted;
        let either = self
            .names()
            .map(|name| format!("coalesce(b.{0}, a.{0}) AS {0}", quote(name)));
        let values = self.live.columns.iter().map(|live| {
            let name = quote(&live.column.name);
            match (self.columns.place_of(&live.column.name), live.first_value()) {
                (Some(_), _) => format!("c.{name}"),
                (None, Some(default)) => format!("{default} AS {name}"),
                (None, None) => format!("(NULL::{table}).{name}"),
            }
        });
        format!(
            include_str!("checks/compare_by_content.sql"),
            was_changed = has_other_change(OtherChange::ChangedBetween),
            staged_values = either.collect::<Vec<_>>().join(", "),
            both_sides = self.join_sides(),
            table = table,
            live_text = self.text_of_live(),
            staged_text = text_of("s.", self.names()),
            CHANGED_BETWEEN = CHANGED_BETWEEN,
            final_values = values.collect::<Vec<_>>().join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_ends_a_block() {
        let block = make_block("SELECT \"$undo$ $_undo$\";\n");
        assert!(
            block.starts_with("DO $__undo$\n") && block.ends_with("END $__undo$;\n"),
            "{block}"
        );
    }
}
