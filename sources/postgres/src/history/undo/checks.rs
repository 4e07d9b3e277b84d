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
//!
//! The aliases are `b` and `a` for the rows before and after the changes, `l` for the live row, and
//! `t` for the target.

use holdfast_types::undo::OnConflict;

use super::live_tables::{ForeignKey, KeyEnd, UniqueIndex};
use super::staging::{list_columns, text_of};
use super::{UndoTable, UndoWork};
use crate::history::difference::Side;
use crate::server::identifier::{literal, quote};

/// The advisory lock that keeps two undos apart. It spells `holdfast`.
const UNDO_LOCK: i64 = 0x686f_6c64_6661_7374;

const KEY_TAKEN: &str = "another row has its key";

/// Wraps statements of PL/pgSQL, in quotes that no name in them can end.
pub(super) fn make_block(body: &str) -> String {
    let mut tag = "$undo$".to_owned();
    while body.contains(&tag) {
        tag.insert(1, '_');
    }
    format!(
        "DO {tag}\n#variable_conflict use_column\nDECLARE\n  holdfast_count int8;\n  holdfast_again bool;\nBEGIN\n{body}END {tag};\n"
    )
}

/// Builds the statement that fills the target tables.
pub(super) fn compare_rows(work: &UndoWork, locks: bool) -> String {
    let mut body = Vec::new();
    if locks {
        body.push(format!("PERFORM pg_advisory_xact_lock({UNDO_LOCK});\n"));
        body.extend(
            work.tables
                .iter()
                .flat_map(|table| Side::BOTH.map(|side| table.lock_rows(side))),
        );
    }
    for table in &work.tables {
        let rows = if table.columns.has_key() {
            table.compare_by_key()
        } else {
            table.compare_by_content()
        };
        let applies = if work.on_conflict == OnConflict::Overwrite {
            "holdfast_action IS NOT NULL"
        } else {
            "holdfast_conflict IS NULL"
        };
        body.push(format!(
            "CREATE TEMPORARY TABLE {0} ON COMMIT DROP AS SELECT *, {applies} AS holdfast_applies FROM (\n{rows}) AS compared;\nANALYZE {0};\n",
            table.target()
        ));
    }
    // A row that is left alone may keep a key, or be a parent that others need.
    let mut repeated = Vec::new();
    for table in &work.tables {
        body.extend(table.check_identities());
        let writes_values = table.difference.counts.inserted < table.difference.counts.weight();
        repeated.extend(
            table
                .live
                .unique_indexes
                .iter()
                .filter(|_| writes_values)
                .map(|index| table.check_unique(index)),
        );
        for key in work
            .foreign_keys
            .iter()
            .filter(|key| writes_values && table.is_at(&key.child))
        {
            if locks && work.silences_triggers() {
                body.push(table.lock_parents(key));
            }
            repeated.push(table.check_parents(key, work));
        }
        let to_table = work
            .foreign_keys
            .iter()
            .filter(|key| table.is_at(&key.parent));
        repeated.extend(to_table.map(|key| table.check_children(key, work)));
    }
    let repeated = repeated.join("holdfast_again := holdfast_again OR FOUND;\n");
    if !repeated.is_empty() {
        body.push(format!("LOOP\nholdfast_again := false;\n{repeated}EXIT WHEN NOT holdfast_again AND NOT FOUND;\nEND LOOP;\n"));
    }
    make_block(&body.concat())
}

fn join_all(conditions: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(conditions).join("\n  AND ")
}

impl ForeignKey {
    fn connect(&self, parent: &str, child: &str) -> String {
        let columns = self
            .parent
            .columns
            .iter()
            .zip(&self.child.columns)
            .zip(&self.equalities);
        join_all(columns.map(|((own, referring), it)| {
            it.compare(
                &format!("{parent}.{}", quote(own)),
                &format!("{child}.{}", quote(referring)),
            )
        }))
    }
}

impl UndoWork {
    fn tables_at<'a>(&'a self, end: &'a KeyEnd) -> impl Iterator<Item = &'a UndoTable> {
        self.tables.iter().filter(|table| table.is_at(end))
    }
}

impl UndoTable {
    pub(super) fn is_at(&self, end: &KeyEnd) -> bool {
        self.live.ancestors.contains(&end.oid)
    }

    /// Matches the live row by its key. Equal keys can differ, as in `citext`, and the log tells them apart.
    fn match_key(&self, value_of: impl Fn(&str) -> String) -> String {
        let columns = self
            .key_names()
            .map(|name| quote(name))
            .zip(&self.columns.equalities);
        join_all(columns.map(|(name, equality)| {
            let (live, staged) = (format!("l.{name}"), value_of(&name));
            format!(
                "{} AND ROW({live})::text = ROW({staged})::text",
                equality.compare(&live, &staged)
            )
        }))
    }

    fn lock_rows(&self, side: Side) -> String {
        let is_match = if self.columns.has_key() {
            self.match_key(|name| format!("s.{name}"))
        } else {
            format!(
                "{} = {}",
                text_of("l.", self.names()),
                text_of("s.", self.names())
            )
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

    fn compare_by_key(&self) -> String {
        let is_same = |left: &str, right: &str, name: &String| {
            format!("{} = {}", text_of(left, [name]), text_of(right, [name]))
        };
        let is_updated = |name: &String| {
            self.columns
                .place_of(name)
                .is_some_and(|it| self.difference.updated_columns.contains(&it))
        };
        let values = self.live.columns.iter().map(|it| &it.column.name).map(|name| {
            let quoted = quote(name);
            let is_set = if is_updated(name) { format!(" OR NOT {}", is_same("b.", "a.", name)) } else { String::new() };
            match self.columns.place_of(name) {
                None => format!("l.{quoted}"),
                Some(_) => format!("CASE WHEN b.holdfast_copies IS NULL THEN l.{quoted} WHEN l.ctid IS NULL OR a.holdfast_copies IS NULL{is_set} THEN b.{quoted} ELSE l.{quoted} END AS {quoted}"),
            }
        });
        // Whether the columns that the changes have set are as on one side.
        let set_are_as = |side: &str| {
            let set = self.names().filter(|name| is_updated(name));
            join_all(
                set.map(|name| {
                    format!(
                        "({} OR {})",
                        is_same("b.", "a.", name),
                        is_same("l.", side, name)
                    )
                })
                .chain(["true".to_owned()]),
            )
        };
        let [live, before, after] = ["l.", "b.", "a."].map(|alias| text_of(alias, self.names()));
        format!(
            "SELECT holdfast_row, l.ctid AS holdfast_place,
  CASE WHEN b.holdfast_copies IS NULL THEN 'delete' WHEN l.ctid IS NULL THEN 'insert' ELSE 'update' END AS holdfast_action,
  CASE WHEN l.ctid IS NULL THEN CASE WHEN a.holdfast_copies IS NOT NULL THEN 'it was deleted since' END
    WHEN a.holdfast_copies IS NULL THEN '{KEY_TAKEN}'
    WHEN {live} = {after} THEN NULL
    WHEN b.holdfast_copies IS NOT NULL AND {} THEN 'other columns were changed since'
    ELSE 'it was changed again' END AS holdfast_conflict,
  {}
FROM {} LEFT JOIN ONLY {} l ON {}
WHERE CASE WHEN b.holdfast_copies IS NULL THEN l.ctid IS NOT NULL WHEN l.ctid IS NULL THEN true
  WHEN a.holdfast_copies IS NULL THEN {live} <> {before} ELSE NOT ({}) END",
            set_are_as("a."),
            Vec::from_iter(values).join(",\n  "),
            self.join_sides(),
            self.live.quoted,
            self.match_key(|name| format!("coalesce(b.{name}, a.{name})")),
            set_are_as("b."),
        )
    }

    /// Equal rows are counted. An update is a deletion and an insertion that nothing connects, so a row
    /// that is already as before is a conflict too, unless all are.
    fn compare_by_content(&self) -> String {
        let table = &self.live.quoted;
        let either = self
            .names()
            .map(|name| format!("coalesce(b.{0}, a.{0}) AS {0}", quote(name)));
        let values = self
            .live
            .columns
            .iter()
            .map(|it| &it.column.name)
            .map(|name| match self.columns.place_of(name) {
                Some(_) => format!("c.{}", quote(name)),
                None => format!("(NULL::{table}).{}", quote(name)),
            });
        format!(
            "WITH staged AS (SELECT holdfast_row, coalesce(b.holdfast_copies, 0) AS holdfast_before, coalesce(a.holdfast_copies, 0) AS holdfast_after, {} FROM {}),
live AS (SELECT s.holdfast_row, l.ctid AS holdfast_place, row_number() OVER (PARTITION BY s.holdfast_row) AS holdfast_copy
  FROM ONLY {table} l JOIN staged s ON {} = {}),
counted AS (SELECT s.*, coalesce(n.copies, 0) AS holdfast_live FROM staged s
  LEFT JOIN (SELECT holdfast_row, count(*) AS copies FROM live GROUP BY 1) n USING (holdfast_row))
SELECT c.holdfast_row, l.holdfast_place,
  CASE WHEN holdfast_live < holdfast_before THEN 'insert' WHEN holdfast_live > holdfast_before THEN 'delete' END AS holdfast_action,
  CASE WHEN holdfast_live <> holdfast_after THEN 'such rows were added or removed since' END AS holdfast_conflict,
  {}
FROM counted c CROSS JOIN generate_series(least(holdfast_live, holdfast_before) + 1,
  greatest(holdfast_live, holdfast_before) + (holdfast_live = holdfast_before)::int) AS holdfast_number
LEFT JOIN live l ON (l.holdfast_row, l.holdfast_copy) = (c.holdfast_row, holdfast_number)
WHERE EXISTS (SELECT FROM counted WHERE holdfast_live <> holdfast_before)",
            Vec::from_iter(either).join(", "),
            self.join_sides(),
            text_of("l.", self.names()),
            text_of("s.", self.names()),
            Vec::from_iter(values).join(", "),
        )
    }

    /// Makes the rows that meet a condition conflicts that nothing overwrites.
    fn block(&self, reason: &str, condition: &str) -> String {
        format!(
            "UPDATE {} t SET holdfast_applies = false, holdfast_conflict = {}\n  WHERE t.holdfast_applies AND {condition};\n",
            self.target(),
            literal(reason)
        )
    }

    /// Returns the condition that the undo leaves some columns of a live row as they are.
    fn keeps(&self, columns: &[String]) -> String {
        format!(
            "EXISTS (SELECT FROM ONLY {} l WHERE l.ctid = t.holdfast_place AND {} = {})",
            self.live.quoted,
            text_of("l.", columns),
            text_of("t.", columns)
        )
    }

    fn check_identities(&self) -> Option<String> {
        let fixed = self
            .live
            .columns
            .iter()
            .filter(|it| it.is_fixed && !self.key_names().any(|key| *key == it.column.name));
        let fixed = Vec::from_iter(fixed.map(|it| it.column.name.clone()));
        let condition = format!(
            "t.holdfast_action = 'update' AND NOT {}",
            self.keeps(&fixed)
        );
        (!fixed.is_empty()).then(|| self.block("an identity column cannot be set back", &condition))
    }

    fn check_unique(&self, index: &UniqueIndex) -> String {
        let parts = index.parts.iter().enumerate();
        let values = Vec::from_iter(
            parts
                .clone()
                .map(|(number, (value, ..))| format!("{value} AS part_{number}")),
        )
        .join(", ");
        let is_equal = join_all(parts.map(|(number, (.., it))| {
            it.compare(
                &format!("other.part_{number}"),
                &format!("own.part_{number}"),
            )
        }));
        let (target, predicate) = (self.target(), index.predicate.as_deref().unwrap_or("true"));
        let condition = format!(
            "t.holdfast_action <> 'delete' AND t.holdfast_row IN (SELECT own.holdfast_row
  FROM (SELECT holdfast_row, {values} FROM {target} WHERE holdfast_applies AND holdfast_action <> 'delete' AND {predicate}) own
  JOIN (SELECT ctid AS place, {values} FROM ONLY {} WHERE {predicate}) other ON {is_equal}
  WHERE NOT EXISTS (SELECT FROM {target} x WHERE x.holdfast_applies AND x.holdfast_place = other.place))",
            self.live.quoted
        );
        self.block(
            &format!("another row has its value in index {}", index.name),
            &condition,
        )
    }

    fn lock_parents(&self, key: &ForeignKey) -> String {
        format!(
            "PERFORM FROM {} p WHERE EXISTS (SELECT FROM {} t WHERE {}) FOR KEY SHARE OF p;\n",
            key.parent.rows,
            self.target(),
            key.connect("p", "t")
        )
    }

    /// Returns the condition that a live row of this table has a target row `x` that meets another.
    fn has_target(&self, alias: &str, condition: &str) -> String {
        format!(
            "EXISTS (SELECT FROM {} x WHERE x.holdfast_place = {alias}.ctid AND {alias}.tableoid = {} AND ({condition}))",
            self.target(),
            self.live.regclass()
        )
    }

    /// Finds the rows that would refer to no parent, or to another one that has taken its key.
    fn check_parents(&self, key: &ForeignKey, work: &UndoWork) -> String {
        let is_replaced = format!("x.holdfast_applies OR x.holdfast_conflict = '{KEY_TAKEN}'");
        let stays = work
            .tables_at(&key.parent)
            .map(|parent| format!("NOT {}", parent.has_target("p", &is_replaced)));
        let is_parent = join_all([key.connect("p", "t")].into_iter().chain(stays));
        let lacks_new_parent = work.tables_at(&key.parent).map(|parent| {
            format!("NOT EXISTS (SELECT FROM {} p WHERE p.holdfast_applies AND p.holdfast_action <> 'delete' AND {})", parent.target(), key.connect("p", "t"))
        });
        let conditions = [
            format!(
                "t.holdfast_action <> 'delete' AND num_nulls({}) = 0",
                list_columns("t.", &key.child.columns)
            ),
            format!("NOT {}", self.keeps(&key.child.columns)),
            format!(
                "NOT EXISTS (SELECT FROM {} p WHERE {is_parent})",
                key.parent.rows
            ),
        ];
        self.block(
            &format!("its parent in {} is gone", key.parent.name),
            &join_all(conditions.into_iter().chain(lacks_new_parent)),
        )
    }

    /// Finds the rows whose key would go although others still refer to it.
    fn check_children(&self, key: &ForeignKey, work: &UndoWork) -> String {
        let differs = |left: &str, right: &str, end: &KeyEnd| {
            format!(
                "{} <> {}",
                text_of(left, &end.columns),
                text_of(right, &end.columns)
            )
        };
        let lets_go = format!(
            "x.holdfast_applies AND (x.holdfast_action = 'delete' OR {})",
            differs("x.", "c.", &key.child)
        );
        let stays = work
            .tables_at(&key.child)
            .map(|child| format!("NOT {}", child.has_target("c", &lets_go)));
        let is_child = join_all([key.connect("p", "c")].into_iter().chain(stays));
        let condition = format!(
            "t.holdfast_place IN (SELECT p.ctid FROM {} y JOIN ONLY {} p ON p.ctid = y.holdfast_place
  WHERE y.holdfast_applies AND (y.holdfast_action = 'delete' OR {})
  AND EXISTS (SELECT FROM {} c WHERE {is_child}))",
            self.target(),
            self.live.quoted,
            differs("y.", "p.", &key.parent),
            key.child.rows
        );
        self.block(
            &format!("rows of {} refer to it", key.child.name),
            &condition,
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
