//! Lets the log check a customer's links.
//!
//! A transaction that changed no other customer's rows was probably a request of this one. If it also changed a table
//! without a path, a link may be missing, and the undo would bring back half a customer.

use holdfast_postgres_customer::{LinkMap, Owner, TableId};
use holdfast_postgres_history::patterns::TablePatterns;
use holdfast_postgres_history::transaction_test::TransactionTest;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::changes::{ChangeFilter, RowCounts, TransactionSummary};
use holdfast_types::undo::{Undo, UndoPart, UndoPlan};
use holdfast_types::{Fault, count_of};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::add_link_problems;
use crate::shortfalls::ShortfallKind;
use crate::undone_changes::{UndoneChanges, list};

/// What some transactions did to one table.
#[derive(Default)]
struct TableTally {
    transactions: u64,
    counts: RowCounts,
}

/// Describes the changed tables without a path. `parents` counts the rows that come back to each.
pub(super) async fn describe(
    changes: &UndoneChanges<'_>,
    undo: &Undo,
    parents: &BTreeMap<TableId, u64>,
    changes_root: bool,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let Some(map) = &changes.links else {
        return Ok(());
    };
    let excluded = TablePatterns::new(&changes.history, &undo.exclude_tables)?;
    let mut unlinked = BTreeMap::new();
    for name in &changes.changed {
        if let Some(table) = map.find_named(name)
            && !map.has_path(table)
            && !map.is_shared(table)
            && changes.included.selects(name)
            && !excluded.has(name)
        {
            unlinked.insert(name.to_string(), table);
        }
    }
    if unlinked.is_empty() {
        return Ok(());
    }
    let mut tallies = Box::pin(count_own_changes(changes, map, undo, &unlinked)).await?;
    let mut others = Vec::new();
    for table in map
        .list_tables()
        .into_iter()
        .filter(|table| unlinked.values().any(|own| own == table))
    {
        let put_back = parents.get(&table).copied().unwrap_or_default();
        let is_explained = |tally: &TableTally| {
            let counts = tally.counts;
            let spared = if undo.part == UndoPart::Deletions {
                counts.inserted
            } else {
                0
            };
            counts.weight() == counts.deleted + spared && counts.deleted <= put_back
        };
        let name = map.show_table(table);
        // Users with a `current_organization_id` may have gone with the organisation, but not with a project.
        let may_be_part = put_back == 0 && (changes_root || undo.part != UndoPart::Deletions);
        let pointer = map.find_pointer(table).filter(|_| may_be_part);
        let doubt = map.find_forgotten_path(table).or(pointer);
        let undone = if put_back == 0 {
            "undone"
        } else {
            "wholly undone"
        };
        match (
            tallies.remove(&table).filter(|tally| !is_explained(tally)),
            doubt,
        ) {
            (Some(tally), _) => {
                let what = format!(
                    "{name} is not {undone}, because it has no path to the customer, but {} changed it together with this customer alone",
                    count_of(tally.transactions, "transaction")
                );
                plan.shortfalls
                    .push(ShortfallKind::Links.of(name, what, map.offer_path(table)));
            }
            (None, Some(problem)) => add_link_problems(plan, [problem]),
            (None, None) if put_back == 0 => others.push(name),
            (None, None) => {}
        }
    }
    if !others.is_empty() {
        let others = list(others.into_iter());
        plan.notes.push(format!(
            "these tables have no path to the customer, and keep their changes: {others}"
        ));
    }
    Ok(())
}

/// Counts what the transactions of this customer alone did to the `unlinked` tables, which have their printed names.
async fn count_own_changes(
    changes: &UndoneChanges<'_>,
    map: &Arc<LinkMap>,
    undo: &Undo,
    unlinked: &BTreeMap<String, TableId>,
) -> Result<BTreeMap<TableId, TableTally>, Fault> {
    let history = &changes.history;
    let mut filter = ChangeFilter::of(undo.scope.clone());
    filter.scope.tables.clear();
    let mut test = TransactionTest::new(history, &filter)?;
    let mut mixed: BTreeMap<u64, Vec<(TableId, RowCounts)>> = BTreeMap::new();
    let mut look = |transaction: TransactionSummary| {
        let tables = transaction.tables.iter();
        let own: Vec<_> = tables
            .filter_map(|(name, counts)| Some((*unlinked.get(name)?, *counts)))
            .collect();
        if let Some(commit) = transaction.commit
            && changes.commits.has(WalPosition(commit))
            && (1..transaction.tables.len()).contains(&own.len())
        {
            mixed.insert(commit, own);
        }
    };
    test.pass_all(history, &mut look).await?;
    let mut tallies: BTreeMap<TableId, TableTally> = BTreeMap::new();
    if mixed.is_empty() {
        return Ok(tallies);
    }
    test.narrow_to(&mixed.keys().copied().collect());
    let owners = history.judge_commits(map, &test).await?.owners;
    mixed.retain(|commit, _| owners.get(commit) == Some(&Owner::Customer));
    for (table, counts) in mixed.into_values().flatten() {
        let tally = tallies.entry(table).or_default();
        tally.transactions += 1;
        tally.counts.add(counts);
    }
    Ok(tallies)
}
