//! Finds the later migrations that the rows of an undo have missed, or that have read their wrong values.
//!
//! A migration that fills a new column does not fill it in those rows. One that moves a column to another table does
//! not move their values. The undo cannot repeat a migration, so it names the column.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_log::summary::is_orm_record;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Column, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_types::changes::{Alteration, RowCounts, TransactionSummary};
use holdfast_types::{Fault, Shortfall, Timestamp, count_of};
use tokio_postgres::types::Type;

use super::UndoTable;
use super::comparison::UndoComparison;
use super::later_conversions::CONVERSION_REMEDY;
use super::live_tables::LiveColumn;
use super::migrations::list_steps;
use super::moves::Commits;
use super::report::{Remarks, ask};
use super::shortfalls::ShortfallKind;
use super::staging::text_of;
use super::undone_changes::list;
use crate::planner::conversions::BULK_SHARE;
use crate::planner::deploys::{DeployStep, MigrationKind, RecordChange, classify_migrations};
use crate::planner::newer_columns::follows_dropped_column;

/// How much of a table is searched for values in a new column.
const SAMPLE_BYTES: u64 = 64 << 20;

/// The types whose values are not sums or products of others.
const OPAQUE_TYPES: [Type; 4] = [Type::TEXT, Type::VARCHAR, Type::UUID, Type::BOOL];

/// This many live rows without a value in a new column speak for any number of deleted rows.
const ENOUGH_ROWS: u64 = 100;

/// Lists the other transactions after the first of `commits` that changed definitions or an ORM's record, oldest first.
pub(crate) async fn list_later_migrations(
    history: &JoinedHistory<'_>,
    commits: &Commits,
    since: Timestamp,
) -> Result<Vec<TransactionSummary>, Fault> {
    let mut steps = list_steps(history, since, history.last().kept_until()).await?;
    steps.retain(|step| {
        let commit = step.commit.map(WalPosition);
        commit.is_some_and(|commit| commits.range.start < commit && !commits.has(commit))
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

pub(crate) fn describe_step(transaction: &TransactionSummary) -> DeployStep {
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
    pub(crate) async fn name_deploys(&self, table: &mut UndoTable) -> Result<(), Fault> {
        let recorded = self.list_recorded(table);
        let own = table.live.name.to_string();
        if recorded.is_empty() || !table.writes_old_rows() || is_orm_record(&own) {
            return Ok(());
        }
        // A statement for this table would have met some of its other rows, if enough of them were left.
        let counts = table.difference.counts;
        let has_other_rows =
            self.estimate_rows(table).await? >= counts.deleted + 2 * counts.updated;
        let links = self.read_links(table).await?;
        let is_of_others = |record: &TransactionSummary| {
            let is_near = |name: &String| *name == own || links.get(name) == Some(&true);
            has_other_rows && describe_step(record).has_rows && !record.tables.keys().any(is_near)
        };
        let mut harmless = Vec::new();
        let mut shortfalls = Vec::new();
        for (record, kind) in recorded {
            let Some(id) = record.id() else { continue };
            if kind != MigrationKind::Data || is_of_others(record) {
                harmless.push(id);
            } else if table.count_updates(record) == 0 {
                let what = format!(
                    "a deploy has run a data migration while the undone rows were missing or wrong, and recorded it in transaction {id}"
                );
                shortfalls.push(ShortfallKind::Migration.of(id, what, CONVERSION_REMEDY));
            }
        }
        let remarks = &mut table.missed_migrations;
        remarks.shortfalls.append(&mut shortfalls);
        if !harmless.is_empty() {
            remarks.notes.push(format!(
                "a deploy has changed definitions or other tables since, in transaction {}: if it also had a statement for only the undone rows, repeat that",
                list(harmless.into_iter())
            ));
        }
        Ok(())
    }

    /// Describes the migrations that may have copied the table's wrong values to another table.
    pub(crate) fn describe_moved_columns(&self, table: &UndoTable) -> Vec<Shortfall> {
        let migrations = self.list_lasting(table);
        migrations
            .filter_map(|migration| table.describe_moved(migration))
            .collect()
    }

    /// Describes what the rows that are put or set back may lack.
    pub(crate) async fn describe_missed_migrations(
        &self,
        table: &UndoTable,
    ) -> Result<Vec<Shortfall>, Fault> {
        let mut shortfalls = Vec::new();
        let counts = table.difference.counts;
        if !table.writes_old_rows() {
            return Ok(shortfalls);
        }
        for column in table.newer_columns() {
            let mut returned = table.returned_columns.iter();
            if counts.deleted > 0 && !returned.any(|other| other.name == column.column.name) {
                shortfalls.extend(table.check_new_column(self.session, column).await?);
            }
        }
        let migrations = self.list_lasting(table);
        shortfalls.extend(migrations.filter_map(|migration| table.describe_updated(migration)));
        shortfalls.extend(self.describe_derived_tables(table).await?);
        Ok(shortfalls)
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

    /// Counts the sampled rows with a later value in a new column, and all sampled rows. Returns `None` if the column
    /// cannot show that.
    pub(crate) async fn count_filled(
        &self,
        session: &Session,
        column: &LiveColumn,
    ) -> Result<Option<(u64, u64)>, Fault> {
        let Some(is_filled) = write_filled_condition(column) else {
            return Ok(None);
        };
        let sql = format!(
            include_str!("later_migrations/count_filled.sql"),
            sample = self.write_sample(SAMPLE_BYTES),
            is_filled = is_filled
        );
        match ask(session, &sql).await?.first() {
            Some(row) => Ok(Some((row.number("filled")?, row.number("seen")?))),
            None => Ok(None),
        }
    }

    /// Describes a new column, unless enough live rows show that no migration has filled it.
    async fn check_new_column(
        &self,
        session: &Session,
        column: &LiveColumn,
    ) -> Result<Option<Shortfall>, Fault> {
        let Some((filled, seen)) = self.count_filled(session, column).await? else {
            return Ok(None);
        };
        if self.may_be_backfilled(filled, seen) {
            return Ok(Some(self.describe_filled(column)));
        }
        Ok((seen < self.difference.counts.deleted.min(ENOUGH_ROWS)).then(|| {
            let what = format!(
                "too few rows of {} are left to show whether a migration filled the new column {}",
                self.live.name, column.column.name
            );
            ShortfallKind::Unconverted.of(&self.live.name, what, CONVERSION_REMEDY)
        }))
    }

    /// Whether a migration may have given `filled` of some `rows` their values in a new column. Otherwise the
    /// application has written those few rows one by one.
    fn may_be_backfilled(&self, filled: u64, rows: u64) -> bool {
        filled > 0 && (self.has_bulk_update || filled * BULK_SHARE as u64 >= rows)
    }

    fn describe_filled(&self, column: &LiveColumn) -> Shortfall {
        let columns = self.live.columns.iter();
        let attnums: Vec<i16> = columns.map(|live| live.column.attnum).collect();
        let of_dropped = if follows_dropped_column(column.column.attnum, &attnums) {
            "; if it was dropped and added again, undo the drop afterwards, even if you have done so before"
        } else {
            ""
        };
        let what = format!(
            "other rows of {} have values in the new column {}, and the rows that come back do not",
            self.live.name, column.column.name
        );
        ShortfallKind::Unconverted.of(
            &self.live.name,
            what,
            format!("{CONVERSION_REMEDY}{of_dropped}"),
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
                "SELECT count(*) FILTER (WHERE {is_filled}), count(*) FROM {} l WHERE holdfast_applies AND holdfast_action = 'update'",
                self.target()
            );
            for row in ask(session, &sql).await? {
                let filled = row.number(0)?;
                if self.may_be_backfilled(filled, row.number(1)?)
                    && !self.is_independent(session, column).await?
                {
                    let what = format!(
                        "the new column {} of {} keeps its value in {}, which a migration may have computed from the wrong values",
                        column.column.name,
                        self.live.name,
                        count_of(filled, "row")
                    );
                    let remedy = "if so, compute it again after the undo";
                    remarks.shortfalls.push(ShortfallKind::Unconverted.of(
                        &self.live.name,
                        what,
                        remedy,
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether the rows show that a new column was not computed from the wrong values: it differs between rows with
    /// the same wrong values, and does not contain them. A number or a time proves nothing, as in `price * amount`.
    async fn is_independent(&self, session: &Session, column: &LiveColumn) -> Result<bool, Fault> {
        let is_opaque = |column: &Column| {
            OPAQUE_TYPES
                .iter()
                .any(|own| own.oid() == column.type_oid.0)
        };
        let has_no_arithmetic = is_opaque(&column.column) || self.updated_columns().all(is_opaque);
        if !has_no_arithmetic
            || !self.columns.has_key()
            || self.difference.updated_columns.is_empty()
        {
            return Ok(false);
        }
        let new = format!("l.{}::text", quote(&column.column.name));
        let wrong: Vec<&String> = self.updated_columns().map(|own| &own.name).collect();
        let contains = wrong.iter().map(|name| {
            format!(
                "coalesce(bool_and(strpos(lower({new}), lower(a.{}::text)) > 0), false)",
                quote(name)
            )
        });
        let sql = format!(
            "SELECT bool_or(is_varied) AND NOT bool_and(has_wrong_value) FROM (
               SELECT count(DISTINCT {new}) > 1 AS is_varied, {} AS has_wrong_value
               FROM {} WHERE a.holdfast_copies IS NOT NULL AND l.ctid IS NOT NULL GROUP BY {}) g",
            contains.collect::<Vec<_>>().join(" OR "),
            self.join_live(),
            text_of("a.", wrong.iter().copied())
        );
        Ok(ask(session, &sql).await?.iter().any(|row| row.flag(0)))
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
    fn describe_updated(&self, migration: &TransactionSummary) -> Option<Shortfall> {
        let records = count_records(migration);
        let updated = self.count_updates(migration);
        let id = migration.id()?;
        (records.inserted + records.updated > 0 && updated > 0).then(|| {
            let what = format!(
                "the migration in transaction {id} updated {} of {} while the undone rows were missing or wrong",
                count_of(updated, "row"),
                self.live.name
            );
            ShortfallKind::Migration.of(id, what, CONVERSION_REMEDY)
        })
    }

    /// Describes a migration that has dropped a column, and has written rows that may have taken its values.
    fn describe_moved(&self, migration: &TransactionSummary) -> Option<Shortfall> {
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
            ShortfallKind::Unconverted.of(
                &own_name,
                format!(
                    "a later migration dropped column {column} of {own_name}, and wrote {written}"
                ),
                "if it moved the values there, correct them from a restore beside the live table",
            )
        })
    }
}
