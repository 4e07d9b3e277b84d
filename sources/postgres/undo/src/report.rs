//! Tells the user what an undo does. Only a plan has values, because more people may see a job.

use holdfast_postgres_history::values::{MAX_SHOWN, shorten};
use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, TextRow, ask_within};
use holdfast_source::Notes;
use holdfast_types::changes::{ChangeKind, ColumnChange, RowCounts, RowDifference};
use holdfast_types::undo::{OnConflict, TableUndo, UndoPlan};
use holdfast_types::{ErrorCode, Fault, RowCount, Shortfall, count_of};

use super::conflict_list::add_conflicts;
use super::constraint_checks::VALUE_TAKEN;
use super::dropped_tables::ReturningTable;
use super::live_constraints::RuleIndex;
use super::shortfalls::{Remarks, ShortfallKind};
use super::staging::text_of;
use super::triggers::TriggerMode;
use super::undone_changes::list;
use super::writes::UndoAction;
use super::{CONTEXT, UndoTable, UndoWork};
use crate::planner::newer_columns::{ColumnFill, NewerColumn, follows_dropped_column};
use crate::planner::thresholds::count_most;

/// What the user can do about rows that were written again.
const CONFLICT_REMEDY: &str = "the plan lists these rows; `--on-conflict overwrite` sets them back where the constraints allow it, and loses the later writes";

/// What the user can do about rows whose unique value a newer row has.
const TAKEN_REMEDY: &str =
    "give the newer row another value, as by renaming it in the application, and undo again";

/// The number of sample rows for each action on a table, and for a whole plan.
const SAMPLES_PER_ACTION: usize = 3;
const MAX_SAMPLES: usize = 60;

/// Adds what follows from the definitions of the tables alone.
pub(crate) fn describe_tables(work: &UndoWork, plan: &mut UndoPlan) {
    for table in &work.tables {
        let live = &table.live;
        let mut absent = table.columns.dropped.clone();
        absent.retain(|name| {
            table
                .returned_columns
                .iter()
                .all(|column| column.name != *name)
        });
        if !absent.is_empty() {
            plan.notes.push(format!(
                "{} no longer has these columns: {}; if you undo their drop later, repeat this undo afterwards",
                live.name,
                absent.join(", ")
            ));
        }
        if table.repair.has_statements() {
            plan.notes.push(format!(
                "all use of {} waits while the undo runs, because the undo alters that table; the undo gives way if a statement waits for half a second",
                live.name
            ));
        }
        for column in &table.repair.required {
            plan.notes.push(format!(
                "column {column} of {} loses the migration's default, so insertions without a value for it may fail: first deploy code that fills it",
                live.name
            ));
        }
        if !table.has_whole_rows && table.repair.is_empty() {
            plan.notes.push(format!(
                "only the values of {} come back: afterwards, give their column its default, constraints and indexes again",
                live.name
            ));
        }
        if live.has_triggers() {
            let fire = if work.fires_triggers() {
                "fire"
            } else {
                "do not fire, because what they wrote is undone too"
            };
            plan.notes
                .push(format!("the triggers and rules of {} {fire}", live.name));
        }
        if live.has_replica_triggers && !work.fires_triggers() {
            plan.notes.push(format!(
                "{} has triggers or rules that are enabled ALWAYS or for REPLICA, and may fire",
                live.name
            ));
        }
        if live.has_triggers() && work.triggers == TriggerMode::Disabled {
            plan.notes.push(format!(
                "all writes to {} wait while the undo runs, because the role must disable its triggers; the undo gives way if a write waits for half a second",
                live.name
            ));
        }
        if table.needs_lock(work) {
            plan.notes.push(format!(
                "all writes to {} wait while the undo runs, because it has a deferrable constraint and triggers do not fire",
                live.name
            ));
        }
        if table.may(UndoAction::Insert, work) {
            describe_new_columns(table, work, plan);
            describe_unseen_drops(table, plan);
        }
    }
    if work.silences_triggers() {
        for key in work.foreign_keys.iter().filter(|key| key.has_period) {
            plan.blockers.push(format!(
                "the foreign key of {} has a period, and can only be checked if triggers fire: let them",
                key.child.name
            ));
        }
    }
}

/// Describes the columns for which the rows that come back have no values.
fn describe_new_columns(table: &UndoTable, work: &UndoWork, plan: &mut UndoPlan) {
    let own = &table.live.name;
    for new in table.newer_columns() {
        let name = &new.column.name;
        let mut keys = work
            .foreign_keys
            .iter()
            .filter(|key| table.is_at(&key.child));
        let is_deferred = |index: &RuleIndex| {
            index.is_deferrable
                && index
                    .parts
                    .iter()
                    .any(|part| [0, new.column.attnum].contains(&part.attnum))
        };
        let needs_triggers = keys.any(|key| key.child.columns.contains(name))
            || table.live.indexes.iter().any(is_deferred);
        let column = NewerColumn {
            not_null: new.column.not_null,
            has_default: new.has_default,
            has_added_value: new.added_value.is_some(),
            has_skipped_constraint: needs_triggers && work.silences_triggers(),
        };
        match column.choose_fill() {
            ColumnFill::AddedValue => plan.notes.push(format!(
                "column {name} of {own} is new: \
                 rows that come back get the value that it was added with"
            )),
            ColumnFill::Default => plan.notes.push(format!(
                "column {name} of {own} is new: rows that come back get its default"
            )),
            ColumnFill::NeedsTriggers => plan.blockers.push(format!(
                "a constraint on the new column {name} of {own} \
                 can only be checked if triggers fire: let them"
            )),
            ColumnFill::NeedsValue => {
                // A default is no remedy for a returned column: the undo of the drop would take the default for
                // a later write.
                let mut returned = table.returned_columns.iter();
                let remedy = if returned.any(|column| column.name == *name) {
                    "drop its NOT NULL until the rows have their values"
                } else {
                    "give it a default"
                };
                plan.blockers.push(format!(
                    "column {name} of {own} is new, and has neither a default nor nulls: {remedy}"
                ));
            }
        }
    }
}

/// Names the newer columns that may have been dropped and added again. If the drop precedes the chain's full
/// backup, the undo cannot tell such a column from a new one, so this is only a note.
fn describe_unseen_drops(table: &UndoTable, plan: &mut UndoPlan) {
    let live = &table.live;
    let attnums: Vec<i16> = live
        .columns
        .iter()
        .map(|present| present.column.attnum)
        .collect();
    for newer in table.newer_columns() {
        let name = &newer.column.name;
        let is_reported = table
            .returned_columns
            .iter()
            .any(|column| column.name == *name);
        if !is_reported && follows_dropped_column(newer.column.attnum, &attnums) {
            plan.notes.push(format!(
                "the rows that come back get no old values in column {name} of {}: \
                 if a migration dropped this column and it was added again, \
                 undo that migration afterwards, even if you have done so before",
                live.name
            ));
        }
    }
}

pub(crate) async fn ask(session: &Session, sql: &str) -> Result<Vec<TextRow>, Fault> {
    ask_within(LONG_DEADLINE, session, CONTEXT, sql).await
}

/// Counts the target rows of each table.
pub(crate) async fn count_rows(
    session: &Session,
    work: &UndoWork,
) -> Result<Vec<TableUndo>, Fault> {
    let mut tables = Vec::new();
    for table in &work.tables {
        let sql = format!(
            include_str!("report/counts.sql"),
            conflicts = table.select_conflicts(work),
            target = table.target()
        );
        for row in ask(session, &sql).await? {
            let rows = RowCounts {
                inserted: row.number("inserted")?,
                updated: row.number("updated")?,
                deleted: row.number("deleted")?,
                truncations: 0,
            };
            tables.push(TableUndo {
                table: table.live.name.to_string(),
                rows,
                conflicts: row.number("conflicts")?,
                samples: Vec::new(),
            });
        }
    }
    Ok(tables)
}

/// Whether an undo writes anything to a table, or has a conflict there.
pub(crate) fn has_rows(table: &TableUndo) -> bool {
    table.rows.weight() + table.conflicts > 0
}

/// Some conflicts of one table that have the same reason.
struct ConflictCount {
    text: String,
    is_overwritten: bool,
    remedy: &'static str,
}

impl UndoTable {
    /// Counts the conflicts that no other has caused.
    async fn count_conflicts(
        &self,
        session: &Session,
        work: &UndoWork,
    ) -> Result<Vec<ConflictCount>, Fault> {
        let sql = format!(
            include_str!("report/conflicts.sql"),
            target = self.target(),
            dependents = work.count_dependents(),
            row_id = self.identify_row("t")
        );
        let read = |row: TextRow| {
            let rows = count_of(row.number::<u64>("conflicts")?, "row");
            let reason = row.text("reason");
            let dependents = match row.number::<u64>("dependents")? {
                0 => String::new(),
                rows => format!(", and {}", count_of(rows, "dependent row")),
            };
            Ok(ConflictCount {
                text: format!("{rows} of {} ({reason}){dependents}", self.live.name),
                is_overwritten: row.flag("is_overwritten"),
                remedy: if reason.starts_with(VALUE_TAKEN) {
                    TAKEN_REMEDY
                } else {
                    CONFLICT_REMEDY
                },
            })
        };
        ask(session, &sql).await?.into_iter().map(read).collect()
    }

    /// Describes the conflicts that stay, unless the user has asked to stop at them or to skip them.
    async fn check_conflicts(
        &self,
        session: &Session,
        work: &UndoWork,
        remarks: &mut Remarks,
    ) -> Result<(), Fault> {
        if !work.must_settle_conflicts() {
            return Ok(());
        }
        let name = &self.live.name;
        let mut add = |what: String, remedy: &str| {
            let shortfall = ShortfallKind::Conflicts.of(name, what, remedy);
            remarks.shortfalls.push(shortfall);
        };
        for conflicts in self.count_conflicts(session, work).await? {
            if !conflicts.is_overwritten {
                add(format!("not undone: {}", conflicts.text), conflicts.remedy);
            }
        }
        let Some(kept) = self.find_kept(work) else {
            return Ok(());
        };
        let sql = format!(
            "SELECT count(*), (SELECT string_agg(DISTINCT n.name, ', ') FROM {kept} k, unnest(k.holdfast_columns) n (name)) FROM {kept}"
        );
        let why = if self.repair.may_lack_left_values() {
            "which may be the migration's own"
        } else {
            "which may have been computed from the wrong ones"
        };
        for row in ask(session, &sql).await? {
            if let rows @ 1.. = row.number::<u64>(0)? {
                add(
                    format!(
                        "{name}: later values of {} are kept in {}, {why}",
                        row.text(1),
                        count_of(rows, "row")
                    ),
                    CONFLICT_REMEDY,
                );
            }
        }
        Ok(())
    }

    /// Describes the later deletions that a merge keeps. If most rows are gone, their wrong values were probably why.
    async fn check_deleted_since(
        &self,
        session: &Session,
        work: &UndoWork,
        remarks: &mut Remarks,
    ) -> Result<(), Fault> {
        let updated = self.difference.counts.updated;
        if work.on_conflict != OnConflict::Merge || updated == 0 || !self.has_whole_rows {
            return Ok(());
        }
        let name = &self.live.name;
        for row in ask(session, &self.count_deleted_since()).await? {
            let deleted: u64 = row.number(0)?;
            let what = format!(
                "{name}: deleted since, and not put back: {}",
                count_of(deleted, "row")
            );
            if deleted >= count_most(updated) {
                let remedy =
                    "if they were deleted because of their wrong values, undo that deletion first";
                remarks
                    .shortfalls
                    .push(ShortfallKind::Deleted.of(name, what, remedy));
            } else if deleted > 0 {
                remarks.notes.push(what);
            }
        }
        Ok(())
    }
}

impl UndoWork {
    /// Whether a conflict that stays is a shortfall.
    pub(crate) fn must_settle_conflicts(&self) -> bool {
        matches!(self.on_conflict, OnConflict::Merge | OnConflict::Overwrite)
    }
}

/// Checks what the target rows lack or depend on. `counted` has all tables of `work`.
async fn check_target_rows(
    session: &Session,
    work: &UndoWork,
    counted: &[TableUndo],
) -> Result<Remarks, Fault> {
    let mut remarks = Remarks::default();
    for (
        table,
        TableUndo {
            rows, conflicts, ..
        },
    ) in work.tables.iter().zip(counted)
    {
        if *conflicts > 0 {
            table.check_conflicts(session, work, &mut remarks).await?;
        }
        table
            .check_deleted_since(session, work, &mut remarks)
            .await?;
        remarks.shortfalls.extend_from_slice(&table.verdict.always);
        if rows.inserted + rows.updated == 0 {
            continue;
        }
        if rows.inserted > 0 {
            let missing = table.describe_missing_values(rows.inserted);
            remarks.shortfalls.extend(missing);
        }
        remarks
            .shortfalls
            .extend_from_slice(&table.verdict.if_written.shortfalls);
        remarks
            .notes
            .extend_from_slice(&table.verdict.if_written.notes);
        table
            .check_sequences(session, work, rows.inserted, &mut remarks)
            .await?;
        table.check_derived_values(session, &mut remarks).await?;
        table
            .check_large_objects(session, work, &mut remarks)
            .await?;
    }
    remove_repeats(&mut remarks.notes);
    remove_repeats(&mut remarks.shortfalls);
    Ok(remarks)
}

fn remove_repeats<T: PartialEq>(items: &mut Vec<T>) {
    for item in std::mem::take(items) {
        if !items.contains(&item) {
            items.push(item);
        }
    }
}

/// Puts the shortfalls of a committed undo on the job's record.
pub(crate) fn note_accepted(shortfalls: &[Shortfall], notes: &Notes) {
    for shortfall in shortfalls {
        notes.add(format!(
            "accepted {}: {}",
            list(shortfall.names.iter()),
            shortfall.what
        ));
    }
}

/// How values are sent to a plan.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueTransfer {
    Plain,
    /// Bytes outside ASCII are escaped, because the connection's encoding may lack their characters.
    Escaped,
}

impl ValueTransfer {
    pub(crate) fn spell(self, text: &str) -> String {
        let text = format!("left({text}, {})", MAX_SHOWN + 1);
        match self {
            Self::Plain => text,
            Self::Escaped => format!("encode(convert_to({text}, getdatabaseencoding()), 'escape')"),
        }
    }
}

impl UndoTable {
    /// Returns the text that names the target row `t`.
    pub(crate) fn row_name(&self) -> String {
        let parts = self
            .key_names()
            .map(|name| format!("format('%s=%s', {}, t.{})", literal(name), quote(name)));
        if self.columns.has_key() {
            format!("concat_ws(', ', {})", parts.collect::<Vec<_>>().join(", "))
        } else {
            text_of("t.", self.names())
        }
    }

    async fn read_samples(
        &self,
        session: &Session,
        kind: ChangeKind,
        spelling: ValueTransfer,
    ) -> Result<Vec<RowDifference>, Fault> {
        let values = |alias: &str| {
            let value = |name: &String| {
                format!(
                    "CASE WHEN num_nulls({alias}.{0}) = 0 THEN format('%s', {alias}.{0}) END",
                    quote(name)
                )
            };
            format!(
                "to_json(ARRAY[{}])",
                self.names()
                    .map(|name| spelling.spell(&value(name)))
                    .collect::<Vec<_>>()
                    .join(", ")
            )
        };
        let sql = format!(
            include_str!("report/samples.sql"),
            row_name = spelling.spell(&self.row_name()),
            live_values = values("l"),
            target_values = values("t"),
            target = self.target(),
            action = kind.as_str(),
            SAMPLES_PER_ACTION = SAMPLES_PER_ACTION,
            table = self.live.quoted
        );
        let read = |row: TextRow| {
            let [live, target]: [Vec<Option<String>>; 2] = [
                from_json(row.text("live_values").as_bytes())?,
                from_json(row.text("target_values").as_bytes())?,
            ];
            let columns = self
                .names()
                .zip(live)
                .zip(target)
                .map(|((name, before), after)| ColumnChange {
                    name: name.clone(),
                    before: before.map(shorten),
                    after: if kind == ChangeKind::Delete {
                        None
                    } else {
                        after.map(shorten)
                    },
                });
            Ok(RowDifference {
                kind,
                key: shorten(row.text("row_name")),
                columns: columns
                    .filter(|change| change.before != change.after)
                    .collect(),
            })
        };
        ask(session, &sql).await?.into_iter().map(read).collect()
    }
}

/// Adds the tables to a plan, with their samples and conflicts.
pub(crate) async fn add_rows(
    session: &Session,
    work: &UndoWork,
    conflicts_after: Option<u64>,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    plan.tables = count_rows(session, work).await?;
    let remarks = check_target_rows(session, work, &plan.tables).await?;
    plan.notes.extend(remarks.notes);
    plan.shortfalls.extend(remarks.shortfalls);
    let is_encoded = session.info().server_encoding != "SQL_ASCII";
    let spellings: &[ValueTransfer] = if is_encoded {
        &[ValueTransfer::Plain, ValueTransfer::Escaped]
    } else {
        &[ValueTransfer::Escaped]
    };
    let mut is_listed = false;
    for &spelling in spellings {
        let mut with_values = plan.clone();
        let adding = async {
            add_samples(session, work, &mut with_values, spelling).await?;
            add_conflicts(session, work, conflicts_after, spelling, &mut with_values).await
        };
        match session.attempt(adding).await {
            Ok(Ok(())) => {
                *plan = with_values;
                is_listed = true;
                break;
            }
            Err(fault) if fault.code != ErrorCode::Corrupted => return Err(fault),
            _ => {}
        }
    }
    if !is_listed {
        plan.notes.push(
            "no rows are listed, because the server cannot print some of their values".to_owned(),
        );
    }
    plan.tables.retain(has_rows);
    plan.tables
        .extend(work.returning.iter().map(ReturningTable::count_rows));
    Ok(())
}

async fn add_samples(
    session: &Session,
    work: &UndoWork,
    plan: &mut UndoPlan,
    spelling: ValueTransfer,
) -> Result<(), Fault> {
    let mut samples = 0;
    for (counted, table) in plan.tables.iter_mut().zip(&work.tables) {
        let kinds = [
            (ChangeKind::Insert, counted.rows.inserted),
            (ChangeKind::Update, counted.rows.updated),
            (ChangeKind::Delete, counted.rows.deleted),
        ];
        for (kind, _) in kinds
            .into_iter()
            .filter(|(_, rows)| *rows > 0 && samples < MAX_SAMPLES)
        {
            counted
                .samples
                .extend(table.read_samples(session, kind, spelling).await?);
        }
        samples += counted.samples.len();
    }
    Ok(())
}

/// What one attempt of a job is about to write.
pub(crate) struct AttemptPlan {
    tables: Vec<TableUndo>,
    conflicts: Vec<ConflictCount>,
    pub(crate) remarks: Remarks,
    /// Whether some rows need nothing.
    is_partly_done: bool,
    skips_conflicts: bool,
}

impl AttemptPlan {
    pub(crate) async fn read(session: &Session, work: &UndoWork) -> Result<Self, Fault> {
        let mut tables = count_rows(session, work).await?;
        let remarks = check_target_rows(session, work, &tables).await?;
        let mut conflicts = Vec::new();
        for (table, _) in work
            .tables
            .iter()
            .zip(&tables)
            .filter(|(_, own)| own.conflicts > 0)
        {
            conflicts.extend(table.count_conflicts(session, work).await?);
        }
        tables.retain(has_rows);
        let changed: u64 = work
            .tables
            .iter()
            .map(|table| table.difference.counts.weight())
            .sum();
        let is_partly_done = tables
            .iter()
            .map(|table| table.rows.weight() + table.conflicts)
            .sum::<u64>()
            < changed;
        tables.extend(work.returning.iter().map(ReturningTable::count_rows));
        Ok(Self {
            tables,
            conflicts,
            remarks,
            is_partly_done,
            skips_conflicts: work.on_conflict == OnConflict::Skip,
        })
    }

    pub(crate) fn refuse_conflicts(&self) -> Result<(), Fault> {
        if self.conflicts.is_empty() {
            return Ok(());
        }
        let conflicts = self
            .conflicts
            .iter()
            .take(20)
            .map(|conflicts| conflicts.text.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        let done = if self.is_partly_done {
            "; other rows were already as before, perhaps by an earlier attempt"
        } else {
            ""
        };
        Err(Fault::precondition(format!(
            "conflicts have stopped the undo: {conflicts}{done}"
        ))
        .hint("the undo's plan lists the conflicts; merge, skip or overwrite them"))
    }

    /// Reports what was committed, and returns the number of rows.
    pub(crate) fn note(self, notes: &Notes) -> RowCount {
        for TableUndo { table, rows, .. } in
            self.tables.iter().filter(|table| table.rows.weight() > 0)
        {
            let parts = [
                (rows.inserted, "put back"),
                (rows.updated, "set back"),
                (rows.deleted, "removed"),
            ];
            let parts = parts
                .into_iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, what)| format!("{} {what}", count_of(count, "row")));
            notes.add(format!("{table}: {}", parts.collect::<Vec<_>>().join(", ")));
        }
        for note in &self.remarks.notes {
            notes.add(note);
        }
        if self.tables.is_empty() && self.remarks.notes.is_empty() {
            notes.add("every row is already as it was before the changes");
        }
        note_accepted(&self.remarks.shortfalls, notes);
        for ConflictCount {
            text,
            is_overwritten,
            ..
        } in self.conflicts
        {
            if is_overwritten {
                notes.add(format!("overwritten: {text}"));
            } else if self.skips_conflicts {
                notes.add(format!("not undone: {text}"));
            }
        }
        RowCount(self.tables.iter().map(|table| table.rows.weight()).sum())
    }
}
