//! Chooses the transactions that deleted a customer's rows. All that the customer has done besides stays.

use holdfast_postgres_customer::LinkMap;
use holdfast_postgres_history::customers::CommitOwners;
use holdfast_postgres_history::live_database::LiveDatabase;
use holdfast_postgres_history::transaction_test::TransactionTest;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::changes::{ChangeFilter, ChangeScope, TransactionSummary};
use holdfast_types::undo::TransactionChoice;
use holdfast_types::{Fault, Timestamp, count_of};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::transaction_set::ChosenTransactions;
use crate::undone_changes::{UndoneChanges, list};

/// The transactions of a period, by what they did to the customer.
#[derive(Default)]
struct SortedTransactions {
    /// Those of its deletions.
    own: ChosenTransactions,
    /// Those, and all that deleted rows of an unknown owner. Such a row comes back only if it turns out to be the
    /// customer's, or a parent of its rows.
    needed: BTreeSet<u64>,
    /// The times of those among the latter whose rows may be the customer's.
    unjudged: BTreeSet<Timestamp>,
    /// The ids of those whose deletions are no losses.
    edits: Vec<String>,
    /// The number of all that changed its rows, and stay.
    staying: u64,
}

impl SortedTransactions {
    fn add(&mut self, map: &LinkMap, judged: &CommitOwners, transaction: TransactionSummary) {
        let Some(commit) = transaction.commit else {
            return;
        };
        let is_loss = judged.losses.commits.contains(&commit);
        let is_deploy = !transaction.schema.is_empty();
        if is_loss && !is_deploy {
            self.needed.insert(commit);
            self.own.add(commit, transaction);
        } else if judged
            .owners
            .get(&commit)
            .is_some_and(|owner| owner.has_customer())
        {
            self.staying += 1;
            if is_loss || judged.losses.edits.contains(&commit) {
                self.edits.extend(transaction.id().map(|id| id.to_string()));
            }
        } else if !is_deploy {
            for (name, counts) in &transaction.tables {
                if counts.deleted + counts.truncations == 0 || counts.inserted > 0 {
                    continue;
                }
                let mut readings = QualifiedName::list_readings(name);
                let Some(table) = readings.find_map(|name| map.find_named(&name)) else {
                    continue;
                };
                let is_unjudged =
                    judged.unread_tables.contains(name) || map.find_forgotten_path(table).is_some();
                if is_unjudged || !map.has_path(table) || judged.untyped.contains(&commit) {
                    self.needed.insert(commit);
                    let is_open = is_unjudged || judged.untyped.contains(&commit);
                    self.unjudged.extend(is_open.then_some(transaction.time));
                }
            }
        }
    }

    fn describe_staying(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let first = self.own.listed.values().next();
        if let Some(last) = first.and_then(|first| self.unjudged.range(..first.time).next_back()) {
            notes.push(format!(
                "before the customer's deletions, other rows were deleted whose owner the log does not show, which may stop this undo; if they were not its own, begin the period at {last}"
            ));
        }
        if !self.edits.is_empty() {
            notes.push(format!(
                "these transactions ended an access, used up or replaced rows, or were a deploy, and stay unless --transaction names them: {}",
                list(self.edits.iter())
            ));
        }
        if self.staying > 0 {
            let count = count_of(self.staying, "other transaction");
            notes.push(format!(
                "the customer keeps the writes of {count}; --kind all undoes those too"
            ));
        }
        notes
    }
}

impl UndoneChanges<'_> {
    pub(crate) async fn choose_deletions(
        &mut self,
        scope: &ChangeScope,
        live: LiveDatabase<'_>,
    ) -> Result<(), Fault> {
        let map = self
            .links
            .clone()
            .ok_or_else(|| Fault::internal("an undo of deletions has no customer"))?;
        self.check_period(scope.since, scope.until)?;
        let mut filter = ChangeFilter::of(scope.clone());
        filter.scope.tables.clear();
        let test = TransactionTest::new(&self.history, &filter)?;
        let judged = Box::pin(self.history.judge_commits(&map, &test)).await?;
        map.refuse_missing(
            &judged.missing_keys.iter().map(String::as_str).collect(),
            "in that time",
        )?;
        let mut sorted = SortedTransactions::default();
        test.pass_all(&self.history, &mut |transaction| {
            sorted.add(&map, &judged, transaction)
        })
        .await?;
        let notes = sorted.describe_staying();
        if sorted.own.count == 0 && sorted.unjudged.is_empty() {
            let holes = self.history.describe_holes(scope.since, scope.until);
            let mut parts = vec![format!(
                "the customer has deleted nothing from {} to {}",
                scope.since, scope.until
            )];
            parts.extend(holes.into_iter().chain(judged.unread).chain(notes));
            return Err(Fault::not_found(parts.join("; "))
                .hint("list what it has done with `holdfast changes --for`"));
        }
        Box::pin(self.choose_set(
            scope,
            &TransactionChoice::default(),
            Some(&sorted.needed),
            live,
        ))
        .await?;
        if sorted.own.count > 0
            && let Some(chosen) = &mut self.chosen
        {
            chosen.count = sorted.own.count;
            chosen.listed = sorted.own.listed;
        }
        self.notes.extend(notes);
        self.judged = Some(Arc::new(judged));
        Ok(())
    }
}
