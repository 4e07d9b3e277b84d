//! The statement that writes the target rows to the live tables.
//!
//! All tables are written by one query. The server checks foreign keys when that has ended, so neither
//! their order nor a cycle matters.

use holdfast_types::{fail_point, undo::OnConflict};

use super::checks::make_block;
use super::live_tables::OwnedSequence;
use super::staging::list_columns;
use super::{UndoTable, UndoWork};
use crate::server::identifier::{literal, quote};

/// Up to this distance, a sequence is advanced by taking its values, which can never set it back.
const MAX_SEQUENCE_STEPS: u32 = 100_000;

/// What an undo may do to a table. The order frees keys before it takes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Delete,
    Update,
    Insert,
}

impl Action {
    const ALL: [Self; 3] = [Self::Delete, Self::Update, Self::Insert];

    /// The privilege that it needs.
    pub(super) fn privilege(self) -> &'static str {
        match self {
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Insert => "INSERT",
        }
    }
}

impl UndoTable {
    /// Whether a target row can have an action. No statement needs a privilege without a reason.
    pub(super) fn may(&self, action: Action, on_conflict: OnConflict) -> bool {
        let (counts, overwrites) = (self.difference.counts, on_conflict == OnConflict::Overwrite);
        match action {
            Action::Delete => counts.inserted > 0 || overwrites && !self.columns.has_key(),
            Action::Update => {
                self.columns.has_key() && (counts.updated > 0 || overwrites && counts.deleted > 0)
            }
            Action::Insert => {
                counts.deleted > 0 || overwrites && (counts.updated > 0 || !self.columns.has_key())
            }
        }
    }

    /// Returns the statement for an action, which returns the addresses of the new rows.
    fn write(&self, action: Action, on_conflict: OnConflict) -> Option<String> {
        let (table, target) = (&self.live.quoted, self.target());
        let is_own = format!(
            "t.holdfast_applies AND t.holdfast_action = '{}'",
            action.privilege().to_lowercase()
        );
        Some(match action {
            Action::Delete => format!(
                "DELETE FROM ONLY {table} l USING {target} t WHERE {is_own} AND l.ctid = t.holdfast_place RETURNING l.tableoid, NULL::tid"
            ),
            Action::Update => {
                let replaces_rows =
                    on_conflict == OnConflict::Overwrite && self.difference.counts.deleted > 0;
                let is_fixed = |name: &String| {
                    self.live
                        .columns
                        .iter()
                        .any(|it| it.is_fixed && it.column.name == *name)
                };
                let set = self.names().enumerate().filter(|(place, name)| {
                    (replaces_rows || self.difference.updated_columns.contains(place))
                        && !is_fixed(name)
                });
                let mut set =
                    Vec::from_iter(set.map(|(_, name)| format!("{0} = t.{0}", quote(name))));
                if fail_point::is_active("undo-sets-one-column") {
                    set.truncate(1);
                }
                let set = Some(set.join(", ")).filter(|it| !it.is_empty())?;
                format!(
                    "UPDATE ONLY {table} l SET {set} FROM {target} t WHERE {is_own} AND l.ctid = t.holdfast_place RETURNING l.tableoid, l.ctid"
                )
            }
            Action::Insert => format!(
                "INSERT INTO {table} AS l ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {target} t WHERE {is_own} RETURNING l.tableoid, l.ctid",
                list_columns("", self.names()),
                list_columns("t.", self.names())
            ),
        })
    }

    /// Fails if the action of a foreign key has changed a row after it was written.
    fn check_written(&self) -> String {
        format!(
            "IF EXISTS (SELECT FROM pg_temp.holdfast_written w WHERE w.relation = {} AND w.place IS NOT NULL
  AND NOT EXISTS (SELECT FROM ONLY {} l WHERE l.ctid = w.place)) THEN
  RAISE EXCEPTION USING ERRCODE = '23503', MESSAGE = {};\nEND IF;\n",
            self.live.regclass(),
            self.live.quoted,
            literal(&format!("a cascade would change rows of {} that the undo has written", self.live.name))
        )
    }

    /// Moves a sequence past the rows that come back, because `TRUNCATE` may have restarted it.
    fn advance(&self, sequence: &OwnedSequence) -> String {
        let (name, increment) = (
            format!("{}::regclass", literal(&sequence.name)),
            sequence.increment,
        );
        let (furthest, is_past) = if increment > 0 {
            ("max", ">=")
        } else {
            ("min", "<=")
        };
        format!(
            "SELECT {furthest}({}) INTO holdfast_count FROM {} WHERE holdfast_applies AND holdfast_action = 'insert';
IF holdfast_count IS NOT NULL AND (pg_sequence_last_value({name}) {is_past} holdfast_count) IS NOT TRUE THEN
  IF (holdfast_count - nextval({name})) / {increment} > {MAX_SEQUENCE_STEPS} THEN PERFORM setval({name}, holdfast_count);
  ELSE PERFORM nextval({name}) FROM generate_series(1, (holdfast_count - currval({name})) / {increment}); END IF;
END IF;\n",
            quote(&sequence.column),
            self.target()
        )
    }
}

/// Builds the statement. It fails unless every row was written as planned.
pub(super) fn write_rows(work: &UndoWork) -> String {
    let actions = Action::ALL
        .into_iter()
        .flat_map(|action| work.tables.iter().map(move |table| (action, table)));
    let writes = actions.filter(|(action, table)| table.may(*action, work.on_conflict));
    let writes =
        Vec::from_iter(writes.filter_map(|(action, table)| table.write(action, work.on_conflict)));
    if writes.is_empty() {
        return String::new();
    }
    let steps = writes
        .iter()
        .enumerate()
        .map(|(number, write)| format!("step_{number} AS ({write})"));
    let results = (0..writes.len()).map(|number| format!("TABLE step_{number}"));
    let mut body = vec![format!(
        "CREATE TEMPORARY TABLE holdfast_written (relation oid, place tid) ON COMMIT DROP;\nWITH {}\nINSERT INTO pg_temp.holdfast_written {};\n",
        Vec::from_iter(steps).join(",\n"),
        Vec::from_iter(results).join(" UNION ALL ")
    )];
    // A trigger may skip a row, or write it again.
    if !work.fires_triggers {
        let planned = work.tables.iter().map(|table| {
            format!(
                "(SELECT count(*) FROM {} WHERE holdfast_applies)",
                table.target()
            )
        });
        body.push(format!(
            "GET DIAGNOSTICS holdfast_count = ROW_COUNT;\nIF holdfast_count <> {} THEN
  RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'some rows were changed during the undo';\nEND IF;\nANALYZE pg_temp.holdfast_written;\n",
            Vec::from_iter(planned).join(" + ")
        ));
        let children = work
            .tables
            .iter()
            .filter(|table| work.foreign_keys.iter().any(|key| table.is_at(&key.child)));
        body.extend(children.map(UndoTable::check_written));
    }
    // A sequence stays advanced, so nothing may fail after it.
    body.push("SET CONSTRAINTS ALL IMMEDIATE;\n".to_owned());
    for table in work
        .tables
        .iter()
        .filter(|table| table.difference.has_new_base)
    {
        body.extend(
            table
                .live
                .sequences
                .iter()
                .map(|sequence| table.advance(sequence)),
        );
    }
    make_block(&body.concat())
}
