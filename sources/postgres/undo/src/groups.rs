//! The statements that keep the rows of a [group](super::moves) together.
//!
//! The tables and aliases are those of [`super::checks`].

use holdfast_postgres_server::identifier::quote;
use holdfast_types::undo::OnConflict;

use super::checks::{has_other_change, join_all};
use super::staging::text_of;
use super::{UndoTable, UndoWork};
use crate::difference::Side;
use crate::planner::row_marks::OtherChange;

/// The groups that have a conflict.
const GROUPS: &str = "pg_temp.holdfast_groups";

const CHANGED: &str =
    "it got another key or partition, and it or a row that moved with it was changed since";
const LEFT: &str =
    "it got another key or partition, and a conflict keeps it or a row that moved with it there";

impl UndoWork {
    fn grouped_tables(&self) -> impl Iterator<Item = &UndoTable> + Clone {
        self.tables
            .iter()
            .filter(|table| table.difference.has_groups && table.columns.has_key())
    }
}

/// Builds the statements that make a conflict of each group whose live rows are not as the changes left
/// them. They need the target tables.
pub(crate) fn check_live_rows(work: &UndoWork) -> String {
    let tables = work.grouped_tables();
    if tables.clone().next().is_none() {
        return String::new();
    }
    let mut sql = vec![format!(
        "CREATE TEMPORARY TABLE {GROUPS} (number int8) ON COMMIT DROP;\n"
    )];
    sql.extend(tables.clone().map(|table| {
        format!(
            "INSERT INTO {GROUPS} {};\n",
            table.select_changed_groups(work)
        )
    }));
    sql.push(format!("ANALYZE {GROUPS};\n"));
    for table in tables {
        sql.push(format!(
            "UPDATE {} SET holdfast_conflict = '{CHANGED}', holdfast_applies = {} WHERE holdfast_conflict IS NULL AND holdfast_group IN (TABLE {GROUPS});\n",
            table.target(),
            work.on_conflict == OnConflict::Overwrite
        ));
        if table.pairs_keys(work) {
            sql.push(table.pair_keys());
        }
    }
    sql.concat()
}

/// Builds the statements that leave a whole group alone if one of its rows is. Each ends with the
/// update of one target table.
pub(crate) fn spread_conflicts(work: &UndoWork) -> Vec<String> {
    let selects = work.grouped_tables().map(|table| {
        format!(
            "SELECT holdfast_group FROM {} WHERE holdfast_group > 0 AND NOT holdfast_applies",
            table.target()
        )
    });
    let selects = selects.collect::<Vec<_>>().join("\nUNION ALL ");
    let filling =
        format!("TRUNCATE {GROUPS};\nINSERT INTO {GROUPS} {selects};\nANALYZE {GROUPS};\n");
    let has_conflict = format!("t.holdfast_group IN (TABLE {GROUPS})");
    let mut statements: Vec<String> = work
        .grouped_tables()
        .map(|table| table.block(LEFT, &has_conflict))
        .collect();
    if let Some(first) = statements.first_mut() {
        first.insert_str(0, &filling);
    }
    statements
}

impl UndoTable {
    pub(crate) fn is_key(&self, name: &String) -> bool {
        self.key_names().any(|key| key == name)
    }

    /// Selects the groups with a row that was changed or deleted since. It also selects those in which
    /// setting a key back would pass newer values or new children from one row to another.
    fn select_changed_groups(&self, work: &UndoWork) -> String {
        let keys = work.foreign_keys.iter();
        let keys = keys.filter(|key| {
            self.is_at(&key.parent) && key.parent.columns.iter().all(|name| self.is_key(name))
        });
        let has_new_child = keys.map(|key| {
            let children = work
                .tables_at(&key.child)
                .filter(|child| child.columns.has_key());
            let is_new = children.map(|child| {
                format!(
                    "NOT (l.tableoid = {} AND EXISTS (SELECT FROM {} s WHERE {}))",
                    child.live.regclass(),
                    child.staged(Side::After),
                    child.match_key(|name| format!("s.{name}"))
                )
            });
            let conditions = join_all([key.connect("a", "l")].into_iter().chain(is_new));
            format!(
                "EXISTS (SELECT FROM {} l WHERE {conditions})",
                key.child.rows
            )
        });
        let has_newer_value = self
            .newer_columns()
            .map(|column| format!("({})", self.has_written_value(column)));
        let would_pass_on: String = has_newer_value
            .chain(has_new_child)
            .map(|condition| format!(" OR {condition}"))
            .collect();
        format!(
            "SELECT a.holdfast_group FROM {} a LEFT JOIN {} b USING (holdfast_row) LEFT JOIN ONLY {} l ON {}
  WHERE a.holdfast_group > 0 AND (l.ctid IS NULL OR {} OR {} <> {} OR b.holdfast_copies IS NOT NULL AND (false{would_pass_on}))",
            self.staged(Side::After),
            self.staged(Side::Before),
            self.live.quoted,
            self.match_key(|name| format!("a.{name}")),
            has_other_change(OtherChange::ChangedBetween),
            self.text_of_live(),
            text_of("a.", self.names()),
        )
    }

    /// Whether a row whose key was changed must be updated. Removing it and putting it back would lose
    /// its newer columns, or the rows that refer to its other columns.
    pub(crate) fn pairs_keys(&self, work: &UndoWork) -> bool {
        let mut columns = self.live.columns.iter();
        let has_fixed_key = columns.any(|live| live.is_fixed && self.is_key(&live.column.name));
        let mut referred = work.foreign_keys.iter().map(|key| &key.parent);
        let is_referred = referred
            .any(|end| self.is_at(end) && !end.columns.iter().any(|name| self.is_key(name)));
        self.columns.has_key()
            && self.difference.has_groups
            && self.difference.counts.deleted > 0
            && !has_fixed_key
            && (is_referred || self.newer_columns().next().is_some())
    }

    /// Builds the statement that turns a group of one deletion and one insertion into an update.
    fn pair_keys(&self) -> String {
        let target = self.target();
        let newer = self
            .newer_columns()
            .map(|live| format!(", {0} = r.{0}", quote(&live.column.name)));
        format!(
            include_str!("groups/pair_keys.sql"),
            target = target,
            set_newer_columns = newer.collect::<String>()
        )
    }
}
