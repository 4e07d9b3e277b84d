//! Finds the later migrations that the rows of an undo have missed, or that have read their wrong values.
//!
//! A migration that fills a new column does not fill it in those rows. One that moves a column to another table does
//! not move their values. The undo cannot repeat a migration, so it names the column.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_log::summary::is_orm_record;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_types::changes::{Alteration, RowCounts, TransactionSummary};
use holdfast_types::{Fault, Timestamp, count_of};

use super::UndoTable;
use super::comparison::UndoComparison;
use super::live_tables::LiveColumn;
use super::migrations::list_steps;
use super::moves::Commits;
use super::report::{Remarks, ask};
use super::undone_changes::list;
use crate::planner::deploys::{DeployStep, MigrationKind, RecordChange, classify_migrations};
use crate::planner::newer_columns::follows_dropped_column;

/// How much of a table is searched for values in a new column.
const SAMPLE_BYTES: u64 = 64 << 20;

/// This many live rows without a value in a new column speak for any number of deleted rows.
const ENOUGH_ROWS: u64 = 100;

/// Lists the transactions after `commits` that changed definitions or an ORM's record, oldest first.
pub(crate) async fn list_later_migrations(
    history: &JoinedHistory<'_>,
    commits: &Commits,
    since: Timestamp,
) -> Result<Vec<TransactionSummary>, Fault> {
    let mut steps = list_steps(history, since, history.last().kept_until()).await?;
    steps.retain(|step| {
        step.commit
            .is_some_and(|commit| commits.range.end.0 <= commit)
    });
    Ok(steps)
}

/// Returns what a transaction has done to an ORM's record.
fn count_records(transaction: &TransactionSummary) -> RowCounts {
    let records = transaction
        .tables
        .iter()
        .filter(|(table, _)| is_orm_record(table));
    records.fold(RowCounts::default(), |sum, (_, counts)| {
        sum.zip(*counts, u64::saturating_add)
    })
}

fn describe_step(transaction: &TransactionSummary) -> DeployStep {
    let records = count_records(transaction);
    let mut tables = transaction.tables.keys();
    DeployStep {
        has_ddl: !transaction.schema.is_empty(),
        has_rows: tables.any(|table| !is_orm_record(table)),
        record: match (records.inserted, records.updated, records.deleted) {
            (1.., _, _) => RecordChange::Added,
            (_, 1.., _) => RecordChange::Updated,
            (_, _, 1..) => RecordChange::Removed,
            _ => RecordChange::None,
        },
    }
}

impl UndoComparison<'_> {
    /// Lists the later migrations that nobody has taken back in a table.
    pub(crate) fn list_lasting(
        &self,
        table: &UndoTable,
    ) -> impl Iterator<Item = &TransactionSummary> {
        let mut all = self.later_migrations.iter();
        let last_reversal = all.rposition(|other| table.is_reverted_by(other));
        self.later_migrations[last_reversal.map_or(0, |place| place + 1)..].iter()
    }

    /// Lists the transactions in which an ORM has recorded later migrations.
    fn list_recorded(&self, table: &UndoTable) -> Vec<(&TransactionSummary, MigrationKind)> {
        let lasting: Vec<_> = self.list_lasting(table).collect();
        let steps: Vec<_> = lasting.iter().map(|step| describe_step(step)).collect();
        let kinds = classify_migrations(&steps).into_iter();
        kinds.map(|(place, kind)| (lasting[place], kind)).collect()
    }

    /// Returns the record of the last migration that may have written rows in transactions of their own.
    pub(crate) fn find_last_record(&self, table: &UndoTable) -> Option<&TransactionSummary> {
        let mut recorded = self.list_recorded(table).into_iter();
        let last = recorded.rfind(|(_, kind)| *kind != MigrationKind::Schema);
        last.map(|(record, _)| record)
    }

    /// Names the recorded migrations. The same words serve every table, so that a plan has them once.
    pub(crate) fn name_deploys(&self, table: &mut UndoTable) {
        let recorded = self.list_recorded(table);
        if recorded.is_empty()
            || !table.writes_old_rows()
            || is_orm_record(&table.live.name.to_string())
        {
            return;
        }
        let data = recorded
            .iter()
            .filter(|(_, kind)| *kind == MigrationKind::Data);
        let data = list(data.filter_map(|(record, _)| record.id()));
        let all = list(recorded.iter().filter_map(|(record, _)| record.id()));
        let remarks = &mut table.missed_migrations;
        if data.is_empty() {
            remarks.notes.push(format!(
                "a deploy has changed definitions since, in transaction {all}: if it also had a statement for only the undone rows, repeat that"
            ));
        } else {
            remarks.problems.push(format!(
                "a deploy has run data migrations while the undone rows were missing or wrong, and recorded them in transaction {data}: read them, and repeat those that concern these rows"
            ));
        }
    }

    /// Describes the migrations that may have copied    /// Describes the migrations that may have copied the table's
    /// wrong values to another table.
    pub(crate) fn describe_moved_columns(&self, table: &UndoTable) -> Vec<String> {
        let migrations = self.list_lasting(table);
        migrations
            .filter_map(|migration| table.describe_moved(migration))
            .collect()
    }

    /// Describes what the rows that are put or set back may lack.
    pub(crate) async fn describe_missed_migrations(
        &self,
        table: &UndoTable,
    ) -> Result<Vec<String>, Fault> {
        let mut problems = Vec::new();
        let counts = table.difference.counts;
        if !table.writes_old_rows() {
            return Ok(problems);
        }
        for column in table.newer_columns() {
            let mut returned = table.returned_columns.iter();
            if counts.deleted > 0 && !returned.any(|other| other.name == column.column.name) {
                problems.extend(table.check_new_column(self.session, column).await?);
            }
        }
        let migrations = self.list_lasting(table);
        problems.extend(migrations.filter_map(|migration| table.describe_updated(migration)));
        problems.extend(self.describe_derived_tables(table).await?);
        Ok(problems)
    }
}

/// Returns the condition that the row `l` has another value in a new column than it got when the column was added.
/// A default that differs for each row, as that of a sequence or `gen_random_uuid()` does, never meets it.
fn write_filled_condition(column: &LiveColumn) -> Option<String> {
    if column.future_value.is_some() {
        return None;
    }
    let first_value = column.first_value();
    let first_value = first_value.or_else(|| (!column.has_default).then(|| "NULL".to_owned()))?;
    Some(format!(
        "ROW(l.{0})::text <> ROW({first_value})::text AND ROW({first_value})::text = ROW({first_value})::text",
        quote(&column.column.name)
    ))
}

impl UndoTable {
    /// Whether the undo puts or sets rows back, which a later migration may have missed.
    pub(crate) fn writes_old_rows(&self) -> bool {
        let counts = self.difference.counts;
        self.has_whole_rows && counts.deleted + counts.updated > 0
    }

    /// Describes a new column, unless enough live rows show that no migration has filled it.
    async fn check_new_column(
        &self,
        session: &Session,
        column: &LiveColumn,
    ) -> Result<Option<String>, Fault> {
        let Some(is_filled) = write_filled_condition(column) else {
            return Ok(None);
        };
        let sql = format!(
            include_str!("later_migrations/count_filled.sql"),
            sample = self.write_sample(SAMPLE_BYTES),
            is_filled = is_filled
        );
        for row in ask(session, &sql).await? {
            if row.number::<u64>("filled")? > 0 {
                return Ok(Some(self.describe_filled(column)));
            }
            if row.number::<u64>("seen")? < self.difference.counts.deleted.min(ENOUGH_ROWS) {
                return Ok(Some(format!(
                    "too few rows of {} are left to show whether a migration filled the new column {}: if one did, fill it for the rows that come back",
                    self.live.name, column.column.name
                )));
            }
        }
        Ok(None)
    }

    fn describe_filled(&self, column: &LiveColumn) -> String {
        let columns = self.live.columns.iter();
        let attnums: Vec<i16> = columns.map(|live| live.column.attnum).collect();
        let of_dropped = if follows_dropped_column(column.column.attnum, &attnums) {
            "; if it was dropped and added again, undo the drop afterwards, even if you have done so before"
        } else {
            ""
        };
        format!(
            "other rows of {} have values in the new column {}, and the rows that come back do not: if a migration filled it, fill it for them too{of_dropped}",
            self.live.name, column.column.name
        )
    }

    /// Describes the updated rows that have a value in a new column, which a migration may have computed from a wrong
    /// value.
    pub(crate) async fn check_derived_values(
        &self,
        session: &Session,
        remarks: &mut Remarks,
    ) -> Result<(), Fault> {
        if !self.has_whole_rows || !self.repair.is_empty() {
            return Ok(());
        }
        for column in self
            .newer_columns()
            .filter(|column| column.stored_attnum != 0)
        {
            let Some(is_filled) = write_filled_condition(column) else {
                continue;
            };
            let sql = format!(
                "SELECT count(*) FROM {} l WHERE holdfast_applies AND holdfast_action = 'update' AND {is_filled}",
                self.target()
            );
            for row in ask(session, &sql).await? {
                if let filled @ 1.. = row.number(0)? {
                    remarks.problems.push(format!(
                        "the new column {} of {} keeps its value in {}: if a migration computed it from the wrong values, compute it again",
                        column.column.name,
                        self.live.name,
                        count_of(filled, "row")
                    ));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn count_updates(&self, transaction: &TransactionSummary) -> u64 {
        let counts = transaction.tables.get(&self.live.name.to_string());
        counts.map_or(0, |counts| counts.updated)
    }

    /// Whether a transaction has taken a migration of this table back.
    fn is_reverted_by(&self, transaction: &TransactionSummary) -> bool {
        count_records(transaction).deleted > 0 && self.count_updates(transaction) > 0
    }

    /// Describes a migration that has updated the other rows.
    fn describe_updated(&self, migration: &TransactionSummary) -> Option<String> {
        let records = count_records(migration);
        let updated = self.count_updates(migration);
        let id = migration.id()?;
        (records.inserted + records.updated > 0 && updated > 0).then(|| {
            format!(
                "the migration in transaction {id} updated {} of {} while the undone rows were missing or wrong: if it concerns them, repeat it for them",
                count_of(updated, "row"),
                self.live.name
            )
        })
    }

    /// Describes a migration that has dropped a column, and has written rows that may have taken its values.
    fn describe_moved(&self, migration: &TransactionSummary) -> Option<String> {
        let own_name = self.live.name.to_string();
        let mut alterations = migration.alterations.get(&own_name)?.iter();
        let column = alterations.find_map(|alteration| match alteration {
            Alteration::DroppedColumn { column } if self.columns.dropped.contains(column) => {
                Some(column)
            }
            _ => None,
        })?;
        let written = migration.tables.iter().filter(|(table, counts)| {
            !is_orm_record(table) && counts.inserted + counts.updated > 0
        });
        let written = list(written.map(|(table, _)| table));
        (!written.is_empty()).then(|| {
            format!(
                "a later migration dropped column {column} of {own_name}, and wrote {written}: if it moved the values there, correct them from a restore beside the live table"
            )
        })
    }
}
