//! The SQL with which a merge treats the columns that were written again, by the
//! [rules](crate::planner::merge_rules). The aliases are those of [`super::checks`].
//!
//! A merge makes one *kept* table for each live table with a key. It has the keys of the rows in which
//! a later value stays that may have built on a wrong one, and these columns:
//!
//! | column | |
//! |---|---|
//! | `holdfast_columns` | the names of the columns with such values |
//! | `holdfast_parts` | the same as text, with the keys of a `jsonb`, which only a plan may show |

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::layout::Column;
use holdfast_types::Millis;
use holdfast_types::undo::OnConflict;

use super::checks::{is_marked_repaired, is_same};
use super::live_tables::LiveTable;
use super::staging::list_columns;
use super::{UndoTable, UndoWork};
use crate::planner::merge_rules::{
    AccidentPeriod, CLOCK_SKEW, LONGEST_TRANSACTION, MergeRule, ZONE_STEP, ZONES,
};
use crate::planner::row_marks::ColumnSet;

/// The condition that a part `p` of a `jsonb` is compared key by key.
const IS_OPENED: &str = "(coalesce(jsonb_typeof(p.earlier), 'object') = 'object' AND jsonb_typeof(p.wrong) = 'object' AND jsonb_typeof(p.live) = 'object' AND p.live::text <> p.wrong::text)";

/// The condition that such a part is as the changes left it.
const IS_WRONG: &str = "p.live::text IS NOT DISTINCT FROM p.wrong::text";

/// The number of keys of one `jsonb` that a conflict names.
const MAX_NAMED_KEYS: usize = 5;

/// Returns the condition that the changes have set a column, and that it has a third value now.
pub(crate) fn has_third_value(name: &String) -> String {
    format!(
        "b.holdfast_copies IS NOT NULL AND a.holdfast_copies IS NOT NULL AND l.ctid IS NOT NULL AND NOT ({} OR {} OR {})",
        is_same("b.", "a.", name),
        is_same("l.", "a.", name),
        is_same("l.", "b.", name)
    )
}

/// Begins a query with the parts of a `jsonb` column that the changes have set.
fn list_parts(name: &str) -> String {
    let column = quote(name);
    format!(
        include_str!("merge_statements/list_parts.sql"),
        column = column,
        IS_OPENED = IS_OPENED
    )
}

/// Returns the live value of a `jsonb` column with its wrong keys set back, one object after another.
fn merge_keys(name: &str) -> String {
    format!(
        include_str!("merge_statements/merge_keys.sql"),
        with_parts = list_parts(name),
        IS_WRONG = IS_WRONG,
        column = quote(name)
    )
}

/// Returns the text that names the keys of a `jsonb` column that were written again, or null if it has none. A key
/// with its old value only counts in a [marked](super::old_values) column.
fn name_rewritten_keys(column: &Column) -> String {
    let name = &column.name;
    let is_marked = is_marked_repaired(column);
    format!(
        "({} SELECT string_agg(array_to_string({}::text || r.path, '.'), ', ' ORDER BY r.path) FROM (SELECT p.path FROM holdfast_parts p
    WHERE {IS_OPENED} IS NOT true AND NOT {IS_WRONG} AND ({is_marked} OR p.live::text IS DISTINCT FROM p.earlier::text) ORDER BY 1 LIMIT {MAX_NAMED_KEYS}) r)",
        list_parts(name),
        literal(name)
    )
}

/// Returns the condition that the changes and then a later write have each set a timestamp to their own
/// time.
fn has_clock_readings(name: &str, has_zone: bool, period: AccidentPeriod) -> String {
    let column = quote(name);
    let to_interval = |length: Millis| format!("interval '{} ms'", length.0);
    let [skew, longest, step] = [CLOCK_SKEW, LONGEST_TRANSACTION, ZONE_STEP].map(to_interval);
    let (zones, cast) = if has_zone {
        (0..=0, "")
    } else {
        (ZONES, " AT TIME ZONE 'UTC'")
    };
    let to_zone = |time: String| format!("({time}{cast}) + z.number * {step}");
    let [since, until] =
        [period.since, period.until].map(|time| to_zone(format!("timestamptz '{time}'")));
    format!(
        "(b.{column} IS NULL OR b.{column} < least(a.{column}, l.{column})) AND EXISTS (SELECT FROM generate_series({}, {}) z (number)
    WHERE CASE WHEN a.{column} BETWEEN {since} - CASE z.number WHEN 0 THEN {longest} ELSE {skew} END AND {until} + {skew}
      THEN l.{column} BETWEEN a.{column} - {skew} AND {} + {skew} END)",
        zones.start(),
        zones.end(),
        to_zone("clock_timestamp()".to_owned())
    )
}

impl LiveTable {
    pub(crate) fn find_merge_rule(&self, name: &str) -> MergeRule {
        let mut columns = self.columns.iter();
        let Some(live) = columns.find(|live| live.column.name == name) else {
            return MergeRule::Whole;
        };
        MergeRule::of_type(live.base_type.as_ref().unwrap_or(&live.column.type_name))
    }
}

impl UndoTable {
    /// Returns the condition that an updated column has a third value with keys to set back, unless its
    /// type has no keys.
    pub(crate) fn has_wrong_keys(&self, name: &String) -> Option<String> {
        (self.live.find_merge_rule(name) == MergeRule::ByKey).then(|| {
            format!(
                "CASE WHEN {} THEN EXISTS ({} SELECT FROM holdfast_parts p WHERE {IS_WRONG}) ELSE false END",
                has_third_value(name),
                list_parts(name)
            )
        })
    }

    /// Returns the branch of a `CASE` that merges such a column, or else nothing.
    pub(crate) fn choose_merged_keys(&self, name: &String) -> String {
        if self.live.find_merge_rule(name) != MergeRule::ByKey {
            return String::new();
        }
        format!(" WHEN {} THEN {}", has_third_value(name), merge_keys(name))
    }

    /// Returns the kept table, if there is one.
    pub(crate) fn find_kept(&self, work: &UndoWork) -> Option<String> {
        let has_doubts = self.difference.counts.updated > 0 || self.difference.rewritten.0 != 0;
        (work.on_conflict == OnConflict::Merge && self.columns.has_key() && has_doubts)
            .then(|| format!("pg_temp.holdfast_kept_{}", self.number))
    }

    /// Returns an SQL expression that names the column, or its `jsonb` keys, if a later value may have been
    /// computed from a wrong value. Returns `None` if no row can have such a value.
    fn name_doubt(&self, place: usize, name: &String, period: AccidentPeriod) -> Option<String> {
        let text = format!("{}::text", literal(name));
        let mut branches = Vec::new();
        let bit = ColumnSet::of_place(place).0;
        if self.difference.rewritten.0 & bit != 0 {
            branches.push(format!(
                "WHEN b.holdfast_rewritten & {bit} <> 0 THEN {text}"
            ));
        }
        if self.difference.updated_columns.contains(&place) {
            let parts = match self.live.find_merge_rule(name) {
                MergeRule::Whole => text,
                MergeRule::ByKey => name_rewritten_keys(&self.columns.columns[place]),
                MergeRule::Clock { has_zone } => format!(
                    "CASE WHEN {} THEN NULL ELSE {text} END",
                    has_clock_readings(name, has_zone, period)
                ),
            };
            branches.push(format!("WHEN {} THEN {parts}", has_third_value(name)));
            let has_old_value = self.has_old_value_again(&self.columns.columns[place]);
            branches.push(format!("WHEN {has_old_value} THEN {}::text", literal(name)));
        }
        (!branches.is_empty()).then(|| format!("CASE {} END", branches.join(" ")))
    }

    /// Builds the statement that fills the kept table. The target table must have all its conflicts,
    /// because a row gets only one.
    pub(crate) fn fill_kept(&self, work: &UndoWork) -> Option<String> {
        let kept = self.find_kept(work)?;
        let (names, doubts): (Vec<String>, Vec<String>) = self
            .names()
            .enumerate()
            .filter_map(|(place, name)| {
                Some((literal(name), self.name_doubt(place, name, work.period)?))
            })
            .unzip();
        // `OFFSET 0` keeps the server from evaluating the doubts once for each use.
        Some(format!(
            include_str!("merge_statements/fill_kept.sql"),
            kept = kept,
            key = list_columns("j.", self.key_names()),
            names = names.join(", "),
            staged_key = list_columns("b.", self.key_names()),
            doubts = doubts.join(",\n  "),
            joined_rows = self.join_live(),
            target = self.target()
        ))
    }
}
