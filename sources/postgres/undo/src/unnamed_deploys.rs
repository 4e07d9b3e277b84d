//! Keeps an undo of a period, or by filters, from taking back a deploy that merely lies among its changes.

use holdfast_postgres_customer::Owner;
use holdfast_postgres_log::summary::has_orm_record;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::Fault;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::undo::{Undo, UndoPart, UndoPlan};
use std::collections::BTreeSet;

use super::UndoWork;
use super::later_writes::WriteFilter;
use super::migrations::{MAX_DISTANCE, list_steps};
use super::schema_work::{is_destructive, name_transaction};
use super::shortfalls::ShortfallKind;
use super::undone_changes::{UndoneChanges, list};
use crate::planner::deploys::{MigrationKind, classify_migrations};
use crate::planner::thresholds::BULK_ROWS;
use crate::planner::timeline::describe_step;

/// Whether the user has named each transaction of an undo.
pub(crate) fn names_transactions(undo: &Undo) -> bool {
    undo.commit.is_some()
        || matches!(&undo.part, UndoPart::Transactions(choice) if !choice.commits.is_empty())
}

/// Adds a shortfall for each deploy whose rows or columns the undo would set back.
pub(crate) async fn check(
    changes: &UndoneChanges<'_>,
    undo: &Undo,
    work: &UndoWork,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    if names_transactions(undo) || matches!(undo.part, UndoPart::DroppedColumns(_)) {
        return Ok(());
    }
    let tables = work.tables.iter();
    let undone: BTreeSet<String> = tables
        .flat_map(|table| {
            [
                table.stored.qualified_name().to_string(),
                table.live.name.to_string(),
            ]
        })
        .collect();
    let steps = list_steps(&changes.history, undo.scope.since, undo.scope.until).await?;
    let is_undone = |commit: u64| changes.commits.has(WalPosition(commit));
    // A statement of a migration knows no customers.
    let is_of_one_customer = |commit: u64| {
        let judged = changes.judged.as_ref();
        judged.is_some_and(|judged| judged.owners.get(&commit) == Some(&Owner::Customer))
    };
    let kinds = classify_migrations(&steps.iter().map(describe_step).collect::<Vec<_>>());
    for (place, step) in steps.iter().enumerate() {
        let Some(id) = step.id() else { continue };
        let mut written = Vec::new();
        if step.commit.is_some_and(is_undone) {
            written.extend(
                undone
                    .iter()
                    .filter(|table| has_set_values(step, table, undo)),
            );
        }
        // Some migrations write their rows in other transactions than their record.
        let kind = kinds
            .iter()
            .find(|(own, _)| *own == place)
            .map(|(_, kind)| *kind);
        if kind.is_some_and(|kind| kind != MigrationKind::Schema) && !describe_step(step).has_rows {
            // A data migration may go row by row. Beside DDL, only statements for many rows count.
            let min_rows = if kind == Some(MigrationKind::Data) {
                1
            } else {
                BULK_ROWS
            };
            let previous = steps[..place].iter().rfind(|other| has_orm_record(other));
            let commits = previous.and_then(|other| other.commit)..step.commit;
            for table in undone
                .iter()
                .filter(|table| !step.tables.contains_key(*table))
            {
                let filter = WriteFilter {
                    table: table.clone(),
                    count: |counts| counts.weight(),
                    min_rows,
                    since: step.time.minus(MAX_DISTANCE),
                    until: step.time,
                };
                let mut writes = filter.list_writes(&changes.history).await?.into_iter();
                if writes.any(|write| {
                    filter.since <= write.time
                        && is_undone(write.commit)
                        && (kind == Some(MigrationKind::Data) || !is_of_one_customer(write.commit))
                        && commits.contains(&Some(write.commit))
                }) {
                    written.push(table);
                }
            }
        }
        if !written.is_empty() {
            let what = format!(
                "these changes include a deploy's migration in {}, which the undo would take back in {}",
                name_transaction(step),
                list(written.into_iter())
            );
            let remedy = format!(
                "it ended at {}: choose a period before or after it, or exclude those tables",
                step.time
            );
            plan.shortfalls
                .push(ShortfallKind::Deploy.of(id, what, remedy));
        }
    }
    Ok(())
}

/// Whether a step has written rows of a table, or has dropped or rewritten a column that the undo would notice.
fn has_set_values(step: &TransactionSummary, table: &str, undo: &Undo) -> bool {
    let mut alterations = step.alterations.get(table).into_iter().flatten();
    // A period brings no column back, but its rows miss a move of the column to another table.
    let is_noticed = undo.part != UndoPart::Whole || describe_step(step).has_rows;
    step.tables.contains_key(table) || is_noticed && alterations.any(is_destructive)
}
