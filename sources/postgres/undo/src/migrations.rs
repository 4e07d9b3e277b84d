//! Finds the migrations among the undone transactions, and other transactions that may belong to them.
//!
//! An ORM *records* a migration in a table such as `django_migrations`, usually in the transaction that
//! changes the schema. The record gets a separate transaction if the migration has `CREATE INDEX
//! CONCURRENTLY`, and in Django also if it has a foreign key.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::transaction_test::is_in_period;
use holdfast_postgres_history::walk::{HistoryPart, Visitor};
use holdfast_postgres_log::summary::{OtherTransactions, has_orm_record, is_orm_record};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::changes::{Alteration, TransactionSummary};
use holdfast_types::{Fault, Millis, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::moves::Commits;

/// The longest time between a part of a migration and the migration's record. An index may take minutes to build, and
/// two deploys are seldom closer.
pub(crate) const MAX_DISTANCE: Millis = Millis(5 * 60_000);

/// How long after the last part of a migration an ORM records it. That is its next statement, so this only allows for
/// a slow server.
const MAX_RECORD_DELAY: Millis = Millis(10_000);

/// The undone transactions that changed definitions or an ORM's record, and those around them.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    /// The undone ones that changed definitions, oldest first.
    pub(crate) own: Vec<TransactionSummary>,
    /// Other transactions and stand-ins that changed definitions, and may belong to an undone record.
    pub(crate) related: Vec<TransactionSummary>,
    /// The transactions that are not undone, and have only recorded an undone migration.
    pub(crate) records: Vec<TransactionSummary>,
}

/// Collects the transactions and stand-ins of a period that changed definitions or an ORM's record.
struct DeploySteps {
    since: Timestamp,
    until: Timestamp,
    found: Vec<TransactionSummary>,
}

impl Visitor for DeploySteps {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.overlaps(self.since, self.until)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        _: &HistoryPart,
    ) -> bool {
        !others.maxima.keys().any(|table| is_orm_record(table))
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if !transaction.schema.is_empty() || has_orm_record(&transaction) {
            self.found.push(transaction);
        }
    }
}

/// Lists the transactions and stand-ins around a period that changed definitions or an ORM's record, oldest first.
pub(crate) async fn list_steps(
    history: &JoinedHistory<'_>,
    since: Timestamp,
    until: Timestamp,
) -> Result<Vec<TransactionSummary>, Fault> {
    let mut steps = DeploySteps {
        since,
        until,
        found: Vec::new(),
    };
    history.walk(&mut steps).await?;
    steps.found.sort_by_key(|step| (step.time, step.commit));
    Ok(steps.found)
}

pub(crate) async fn has_ddl_since(
    history: &JoinedHistory<'_>,
    since: Timestamp,
) -> Result<bool, Fault> {
    let steps = list_steps(history, since, history.last().kept_until()).await?;
    Ok(steps
        .iter()
        .any(|step| since < step.time && !step.schema.is_empty()))
}

/// Lists, by table, the columns that migrations have retyped in a period.
pub(crate) async fn list_retyped(
    history: &JoinedHistory<'_>,
    since: Timestamp,
    until: Timestamp,
) -> Result<BTreeMap<String, BTreeSet<String>>, Fault> {
    let mut tables: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for step in list_steps(history, since, until).await? {
        if !is_in_period(&step, since, until) {
            continue;
        }
        for (table, alterations) in step.alterations {
            for alteration in alterations {
                if let Alteration::RetypedColumn { column, .. } = alteration {
                    tables.entry(table.clone()).or_default().insert(column);
                }
            }
        }
    }
    Ok(tables)
}

impl Migrations {
    /// `commits` lie between `since` and `until`.
    pub(crate) async fn find(
        history: &JoinedHistory<'_>,
        commits: &Commits,
        since: Timestamp,
        until: Timestamp,
    ) -> Result<Self, Fault> {
        let is_undone = |step: &TransactionSummary| {
            step.commit
                .is_some_and(|commit| commits.has(WalPosition(commit)))
        };
        let inside = list_steps(history, since, until).await?;
        if !inside.iter().any(is_undone) {
            return Ok(Self::default());
        }
        let listing = list_steps(history, since.minus(MAX_DISTANCE), until.plus(MAX_DISTANCE));
        Ok(Self::relate(&listing.await?, is_undone))
    }

    fn relate(
        steps: &[TransactionSummary],
        is_undone: impl Fn(&TransactionSummary) -> bool,
    ) -> Self {
        let mut found = Self::default();
        for (place, step) in steps.iter().enumerate() {
            if !is_undone(step) {
                continue;
            }
            let earlier = &steps[..place];
            let later = &steps[place + 1..];
            if !step.schema.is_empty() {
                found.own.push(step.clone());
            }
            let mut related: Vec<&TransactionSummary> = later
                .iter()
                .filter(|other| may_be_by(other, step))
                .collect();
            let has_ddl = !step.schema.is_empty() || !related.is_empty();
            if !has_ddl && records_migration(step) {
                let unrecorded = earlier
                    .iter()
                    .rev()
                    .take_while(|other| !has_orm_record(other));
                if earlier
                    .last()
                    .is_some_and(|last| step.time.since(last.time) <= MAX_RECORD_DELAY)
                {
                    related.extend(unrecorded.filter(|other| is_near(other, step)));
                }
                // The catalogs name only the last writer of a column, so this migration's DDL may appear
                // under the next migration.
                if related.is_empty() && step.tables.len() == 1 {
                    related.extend(later.first().filter(|other| is_near(step, other)));
                }
            }
            for other in related {
                if !is_undone(other) && !other.schema.is_empty() && !found.related.contains(other) {
                    found.related.push(other.clone());
                }
            }
            if !has_orm_record(step) {
                let records = list_records(earlier, step, later).into_iter();
                found
                    .records
                    .extend(records.filter(|record| !is_undone(record)).cloned());
            }
        }
        found
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.related.is_empty()
    }
}

/// Lists the transactions that have only recorded a migration.
fn list_records<'a>(
    earlier: &'a [TransactionSummary],
    migration: &TransactionSummary,
    later: &'a [TransactionSummary],
) -> Vec<&'a TransactionSummary> {
    let later = later.iter().filter(|step| step.commit.is_some());
    let mut later = later
        .take_while(|step| is_only_record(step) && is_near(migration, step))
        .peekable();
    // Prisma inserts its record before the migration, and updates it afterwards.
    let is_update = |step: &&TransactionSummary| {
        let mut tables = step.tables.iter();
        tables.all(|(table, counts)| table.ends_with("._prisma_migrations") && counts.inserted == 0)
    };
    if !later.peek().is_some_and(is_update) {
        return later.take(1).collect();
    }
    let insertion = earlier.iter().rfind(|step| has_orm_record(step));
    let insertion = insertion.filter(|step| is_only_record(step) && !is_update(step));
    insertion
        .into_iter()
        .chain(later.take_while(is_update))
        .collect()
}

/// Whether a transaction lies in the time of a stand-in.
fn may_be_by(stand_in: &TransactionSummary, transaction: &TransactionSummary) -> bool {
    stand_in.commit.is_none()
        && stand_in
            .since
            .is_some_and(|since| since <= transaction.time)
}

fn is_near(earlier: &TransactionSummary, later: &TransactionSummary) -> bool {
    later.time.since(earlier.time) <= MAX_DISTANCE
}

/// Whether a transaction has added to an ORM's record, or has moved it on.
fn records_migration(transaction: &TransactionSummary) -> bool {
    let mut tables = transaction.tables.iter();
    tables.any(|(table, counts)| is_orm_record(table) && counts.inserted + counts.updated > 0)
}

fn is_only_record(transaction: &TransactionSummary) -> bool {
    records_migration(transaction) && transaction.tables.len() == 1 && transaction.schema.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::changes::{RowCounts, SchemaChange};

    /// Transaction `number` commits at that second. It may alter a table, and may record a migration.
    fn make_step(number: u32, alters: bool, records: bool) -> TransactionSummary {
        let mut step = TransactionSummary {
            commit: Some(number.into()),
            number: Some(number),
            time: Timestamp::from_micros(u64::from(number) * 1_000_000),
            ..TransactionSummary::default()
        };
        if alters {
            step.schema
                .insert("public.t".to_owned(), SchemaChange::Altered);
        }
        if records {
            let counts = RowCounts {
                inserted: 1,
                ..RowCounts::default()
            };
            step.tables
                .insert("public.django_migrations".to_owned(), counts);
        }
        step
    }

    fn undo(steps: &[TransactionSummary], number: u32) -> Migrations {
        Migrations::relate(steps, |step| step.number == Some(number))
    }

    #[test]
    fn a_migration_with_its_record_has_nothing_to_do_with_its_neighbours() {
        let steps = [1, 2, 3].map(|number| make_step(number, true, true));
        let found = undo(&steps, 2);
        assert_eq!(found.own, [steps[1].clone()]);
        assert_eq!(found.related, []);
        assert_eq!(found.records, []);
    }

    #[test]
    fn a_record_of_its_own_belongs_to_the_change_before_it() {
        let steps = [
            make_step(1, true, true),
            make_step(2, true, false),
            make_step(3, false, true),
        ];
        assert_eq!(undo(&steps, 3).related, [steps[1].clone()]);
        assert_eq!(undo(&steps, 2).records, [steps[2].clone()]);
        let both = Migrations::relate(&steps, |step| step.number > Some(1));
        assert_eq!(both.related, []);
        assert_eq!(both.records, []);
    }

    #[test]
    fn ddl_long_before_a_record_is_no_part_of_its_migration() {
        let steps = [make_step(1, true, false), make_step(60, false, true)];
        assert_eq!(undo(&steps, 60).related, []);
    }

    #[test]
    fn a_stand_in_may_be_any_transaction_of_its_time() {
        let stand_in = TransactionSummary {
            commit: None,
            number: None,
            since: Some(Timestamp::from_micros(1_500_000)),
            ..make_step(3, true, false)
        };
        let steps = [make_step(1, true, true), make_step(2, true, true), stand_in];
        assert_eq!(undo(&steps, 1).related, []);
        assert_eq!(undo(&steps, 2).related, [steps[2].clone()]);
    }
}
