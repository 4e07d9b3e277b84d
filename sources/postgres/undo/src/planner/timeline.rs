//! The migrations that ran after the undone changes, as the log shows them.

use holdfast_postgres_log::summary::{has_orm_record, is_orm_record};
use holdfast_types::Timestamp;
use holdfast_types::changes::{Alteration, RowCounts, SchemaChange, TransactionSummary};
use std::collections::BTreeMap;

use super::deploys::{DeployStep, MigrationKind, RecordChange, classify_migrations};

/// The later transactions that changed definitions or an ORM's record, as they concern one table. Those that only
/// wrote rows are too many to list, so `later_writes` looks for them by a filter.
#[derive(Debug, Clone)]
pub(crate) struct Timeline<'a> {
    /// As `schema.table`.
    pub(crate) table: String,
    /// Oldest first.
    all: &'a [TransactionSummary],
    /// Those after the last one that took a migration of the table back.
    pub(crate) lasting: &'a [TransactionSummary],
    /// The lasting ones in which an ORM has recorded a migration.
    pub(crate) recorded: Vec<(&'a TransactionSummary, MigrationKind)>,
}

/// What a migration has done to another table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Touch {
    Created,
    AddedColumn,
}

impl Touch {
    /// Whether the touched table may have got its rows from this one. `is_linked` is `None` if it has no foreign key.
    pub(crate) fn may_derive(self, is_linked: Option<bool>) -> bool {
        is_linked.unwrap_or(self == Self::Created)
    }
}

fn list_touches(migration: &TransactionSummary) -> impl Iterator<Item = (&String, Touch)> {
    let schema = migration.schema.iter();
    let created = schema.filter(|(_, change)| **change == SchemaChange::Created);
    let is_addition =
        |alteration: &Alteration| matches!(alteration, Alteration::AddedColumn { .. });
    let widened = migration
        .alterations
        .iter()
        .filter(move |(_, all)| all.iter().any(is_addition));
    created
        .map(|(name, _)| (name, Touch::Created))
        .chain(widened.map(|(name, _)| (name, Touch::AddedColumn)))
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

fn count_updates(transaction: &TransactionSummary, table: &str) -> u64 {
    let counts = transaction.tables.get(table);
    counts.map_or(0, |counts| counts.updated)
}

impl<'a> Timeline<'a> {
    pub(crate) fn new(table: String, all: &'a [TransactionSummary]) -> Self {
        let is_reversal = |step| count_records(step).deleted > 0 && count_updates(step, &table) > 0;
        let lasting = &all[all
            .iter()
            .rposition(is_reversal)
            .map_or(0, |place| place + 1)..];
        let steps: Vec<_> = lasting.iter().map(describe_step).collect();
        let kinds = classify_migrations(&steps).into_iter();
        Self {
            recorded: kinds.map(|(place, kind)| (&lasting[place], kind)).collect(),
            table,
            all,
            lasting,
        }
    }

    pub(crate) fn count_updates(&self, transaction: &TransactionSummary) -> u64 {
        count_updates(transaction, &self.table)
    }

    /// Lists the recorded migrations that have updated rows of the table.
    pub(crate) fn list_updating(&self) -> impl Iterator<Item = &'a TransactionSummary> {
        self.lasting.iter().filter(|step| {
            let records = count_records(step);
            records.inserted + records.updated > 0 && self.count_updates(step) > 0
        })
    }

    /// Returns the record of the last migration that may have written rows in transactions of their own.
    pub(crate) fn find_last_record(&self) -> Option<&'a TransactionSummary> {
        let mut recorded = self.recorded.iter();
        let last = recorded.rfind(|(_, kind)| *kind != MigrationKind::Schema);
        last.map(|(record, _)| *record)
    }

    /// Whether a migration may have made a commit. One that has written rows beside its record ran in one transaction,
    /// so what precedes that is the application's.
    pub(crate) fn may_have_made(&self, commit: u64) -> bool {
        let mut recorded = self.recorded.iter();
        self.lasting.iter().any(|step| step.commit == Some(commit))
            || recorded.any(|(record, kind)| {
                let is_apart = *kind != MigrationKind::Schema && !describe_step(record).has_rows;
                is_apart && Some(commit) < record.commit
            })
    }

    /// Whether a commit lies between a migration's DDL and its record, where its other statements are.
    pub(crate) fn is_within_migration(&self, commit: u64) -> bool {
        self.lasting.windows(2).any(|pair| {
            let [ddl, record] = [&pair[0], &pair[1]];
            let is_loose =
                !has_orm_record(ddl) && has_orm_record(record) && record.schema.is_empty();
            is_loose && (ddl.commit..record.commit).contains(&Some(commit))
        })
    }

    /// Whether an ORM has recorded a migration in the transaction with a commit.
    pub(crate) fn has_record_at(&self, commit: u64) -> bool {
        let mut steps = self.all.iter();
        steps.any(|step| step.commit == Some(commit) && has_orm_record(step))
    }

    /// Whether the table's definition was changed by some time.
    pub(crate) fn has_ddl_by(&self, time: Timestamp) -> bool {
        let mut steps = self.all.iter();
        steps.any(|step| step.time <= time && step.schema.contains_key(&self.table))
    }

    /// Lists the other tables that were created or got a column, each with the first migration that did so.
    pub(crate) fn list_touched(&self) -> BTreeMap<&'a String, (Touch, &'a TransactionSummary)> {
        let mut touched = BTreeMap::new();
        for step in self.lasting {
            for (name, touch) in list_touches(step) {
                touched.entry(name).or_insert((touch, step));
            }
        }
        touched.retain(|name, _| !is_orm_record(name) && **name != self.table);
        touched
    }

    /// Lists the migrations that dropped one of some columns, and wrote rows that may have taken its values.
    pub(crate) fn list_moves(&self, dropped: &[String]) -> Vec<ColumnMove> {
        let find_move = |step: &TransactionSummary| {
            let mut alterations = step.alterations.get(&self.table)?.iter();
            let column = alterations.find_map(|alteration| match alteration {
                Alteration::DroppedColumn { column } if dropped.contains(column) => Some(column),
                _ => None,
            })?;
            let written = step.tables.iter().filter(|(table, counts)| {
                !is_orm_record(table) && counts.inserted + counts.updated > 0
            });
            let written: Vec<_> = written.map(|(table, _)| table.clone()).collect();
            (!written.is_empty()).then(|| ColumnMove {
                column: column.clone(),
                written,
            })
        };
        self.lasting.iter().filter_map(find_move).collect()
    }
}

/// A dropped column, and the tables that its migration has written.
#[derive(Debug, Clone)]
pub(crate) struct ColumnMove {
    pub(crate) column: String,
    pub(crate) written: Vec<String>,
}
