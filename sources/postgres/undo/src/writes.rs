//! The statement that writes the target rows to the live tables.
//!
//! All tables are written by one query. The server checks foreign keys when that has ended, so neither
//! their order nor a cycle matters.

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_types::{fail_point, undo::OnConflict};

use super::checks::make_block;
use super::constraint_checks::WRITTEN;
use super::staging::{list_columns, text_of};
use super::{UndoTable, UndoWork};
use crate::planner::actions::ActionFacts;

/// The planner settings that are turned off so that an update finds each live row by its address, in the
/// order of the target rows. `jit` is among them because the high cost of a disabled scan would trigger it.
const UNORDERED_PLANS: [&str; 4] = [
    "enable_hashjoin",
    "enable_mergejoin",
    "enable_seqscan",
    "jit",
];

/// What an undo may do to a row. Deletions come first, because they free keys for the other actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UndoAction {
    Delete,
    Update,
    Insert,
}

impl UndoAction {
    const ALL: [Self; 3] = [Self::Delete, Self::Update, Self::Insert];

    /// The privilege that it needs.
    pub(crate) fn privilege(self) -> &'static str {
        match self {
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Insert => "INSERT",
        }
    }
}

impl UndoTable {
    /// Whether any target row can have an action.
    pub(crate) fn may(&self, action: UndoAction, work: &UndoWork) -> bool {
        let facts = ActionFacts {
            counts: self.difference.counts,
            has_key: self.columns.has_key(),
            has_whole_rows: self.has_whole_rows,
            overwrites: work.on_conflict == OnConflict::Overwrite,
            replaces_rows: self.replaces_rows(work),
        };
        match action {
            UndoAction::Delete => facts.may_delete(),
            UndoAction::Update => facts.may_update(),
            UndoAction::Insert => facts.may_insert(),
        }
    }

    /// Whether an update may set any column.
    fn replaces_rows(&self, work: &UndoWork) -> bool {
        let may_replace =
            work.on_conflict == OnConflict::Overwrite || self.live.has_returned_columns();
        may_replace && self.difference.counts.deleted > 0 || self.pairs_keys(work)
    }

    /// Whether an update sets a column, which is given by its index.
    pub(crate) fn sets(&self, place: usize, work: &UndoWork) -> bool {
        self.difference.updated_columns.contains(&place) || self.replaces_rows(work)
    }

    /// Returns the statement for an action, which returns the addresses of the new rows.
    fn write(&self, action: UndoAction, work: &UndoWork) -> Option<String> {
        let table = &self.live.quoted;
        let target = self.target();
        let is_own = format!(
            "t.holdfast_applies AND t.holdfast_action = '{}'",
            action.privilege().to_lowercase()
        );
        Some(match action {
            UndoAction::Delete => format!(
                "DELETE FROM ONLY {table} l USING {target} t WHERE {is_own} AND l.ctid = t.holdfast_place RETURNING l.tableoid, NULL::tid"
            ),
            UndoAction::Update => {
                let is_fixed = |name: &String| {
                    self.live
                        .columns
                        .iter()
                        .any(|live| live.is_fixed && live.column.name == *name)
                };
                let set = self
                    .names()
                    .enumerate()
                    .filter(|(place, name)| self.sets(*place, work) && !is_fixed(name));
                let mut set: Vec<_> = set
                    .map(|(_, name)| format!("{0} = t.{0}", quote(name)))
                    .collect();
                if fail_point::is_active("undo-sets-one-column") {
                    set.truncate(1);
                }
                if set.is_empty() {
                    return None;
                }
                let set = set.join(", ");
                let order = if self.orders_updates(work) {
                    " ORDER BY holdfast_wave"
                } else {
                    ""
                };
                format!(
                    "UPDATE ONLY {table} l SET {set} FROM (SELECT * FROM {target} t WHERE {is_own}{order}) t WHERE l.ctid = t.holdfast_place RETURNING l.tableoid, l.ctid"
                )
            }
            UndoAction::Insert => {
                let added = self.newer_columns().filter(|new| new.added_value.is_some());
                let names: Vec<&String> = self
                    .names()
                    .chain(added.map(|new| &new.column.name))
                    .collect();
                format!(
                    "INSERT INTO {table} AS l ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {target} t WHERE {is_own} RETURNING l.tableoid, l.ctid",
                    list_columns("", names.iter().copied()),
                    list_columns("t.", names.iter().copied())
                )
            }
        })
    }

    fn orders_updates(&self, work: &UndoWork) -> bool {
        self.ordering_indexes(work).next().is_some()
    }

    /// Returns the statements that fail if the rows are not as planned at the end.
    fn check_result(&self, work: &UndoWork) -> Vec<String> {
        let live = &self.live;
        let target = self.target();
        let written = format!(
            "pg_temp.holdfast_written w WHERE w.relation = {}",
            live.regclass()
        );
        let fail_on = |rows: &str, message: &str| fail_if(&format!("EXISTS ({rows})"), message);
        let unplanned = format!(
            "rows of {} would not be as planned, because a cascade or a trigger changes them",
            live.name
        );
        if !work.fires_triggers() && !live.has_replica_triggers {
            let differing = format!(
                "SELECT {} FROM {target} t WHERE {WRITTEN}\n  EXCEPT ALL SELECT {} FROM ONLY {} l, {written} AND l.ctid = w.place",
                text_of("t.", self.names()),
                text_of("l.", self.names()),
                live.quoted
            );
            return vec![fail_on(&differing, &unplanned)];
        }
        // The table's own triggers may set columns or write a row again, so only check that the row exists.
        let mut checks = Vec::new();
        if self.columns.has_key() {
            let is_own = self.match_key(|name| format!("t.{name}"));
            let missing = format!(
                "SELECT FROM {target} t WHERE {WRITTEN} AND NOT EXISTS (SELECT FROM ONLY {} l WHERE {is_own})",
                live.quoted
            );
            checks.push(fail_on(&missing, &unplanned));
        }
        let mut others = work
            .tables
            .iter()
            .filter(|other| other.number != self.number);
        if others.any(|other| {
            work.fires_triggers() && other.live.has_triggers() || other.live.has_replica_triggers
        }) {
            let rewritten = format!(
                "SELECT FROM {written} AND w.place IS NOT NULL AND NOT EXISTS (SELECT FROM ONLY {} l WHERE l.ctid = w.place)",
                live.quoted
            );
            let message = format!(
                "a trigger writes rows of {} that the undo sets back too, which would count twice: exclude that table",
                live.name
            );
            checks.push(fail_on(&rewritten, &message));
        }
        checks
    }
}

/// Returns a statement of PL/pgSQL that fails if a condition holds.
pub(crate) fn fail_if(condition: &str, message: &str) -> String {
    format!(
        "IF {condition} THEN\n  RAISE EXCEPTION USING ERRCODE = '55000', MESSAGE = {};\nEND IF;\n",
        literal(message)
    )
}

/// Builds the statement, which begins with `guards`. It fails unless every row was written as planned.
pub(crate) fn write_rows(work: &UndoWork, guards: &str) -> String {
    let actions = UndoAction::ALL
        .into_iter()
        .flat_map(|action| work.tables.iter().map(move |table| (action, table)));
    let writes = actions.filter(|(action, table)| table.may(*action, work));
    let writes: Vec<_> = writes
        .filter_map(|(action, table)| table.write(action, work))
        .collect();
    if writes.is_empty() {
        return String::new();
    }
    let steps = writes
        .iter()
        .enumerate()
        .map(|(number, write)| format!("step_{number} AS ({write})"));
    let results = (0..writes.len()).map(|number| format!("TABLE step_{number}"));
    let mut body = vec![guards.to_owned()];
    let keeps_order = work.tables.iter().any(|table| table.orders_updates(work));
    let set_joins = |value: &str| {
        let settings = UNORDERED_PLANS.map(|name| format!("SET LOCAL {name} TO {value};"));
        settings.join(" ") + "\n"
    };
    if keeps_order {
        body.push(set_joins("off"));
    }
    body.push(work.hide_from_event_triggers(
        "CREATE TEMPORARY TABLE holdfast_written (relation oid, place tid) ON COMMIT DROP;\n",
    ));
    body.push(format!(
        "WITH {}\nINSERT INTO pg_temp.holdfast_written {};\n",
        steps.collect::<Vec<_>>().join(",\n"),
        results.collect::<Vec<_>>().join(" UNION ALL ")
    ));
    // The rows are only counted if no trigger fires, because a trigger may skip a row or write it again.
    if !work.fires_triggers() {
        let planned = work.tables.iter().map(|table| {
            format!(
                "(SELECT count(*) FROM {} WHERE holdfast_applies)",
                table.target()
            )
        });
        body.push(format!(
            "GET DIAGNOSTICS holdfast_count = ROW_COUNT;\nIF holdfast_count <> {} THEN
  RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'some rows were changed during the undo';\nEND IF;\n",
            planned.collect::<Vec<_>>().join(" + ")
        ));
    }
    if keeps_order {
        body.push(set_joins("DEFAULT"));
    }
    // Deferred triggers fire here.
    body.push("SET CONSTRAINTS ALL IMMEDIATE;\nANALYZE pg_temp.holdfast_written;\n".to_owned());
    body.extend(
        work.tables
            .iter()
            .flat_map(|table| table.check_result(work)),
    );
    // Sequences come last, because a rollback does not set a sequence back.
    body.extend(
        work.tables
            .iter()
            .map(|table| table.advance_sequences(work)),
    );
    make_block(&body.concat())
}
