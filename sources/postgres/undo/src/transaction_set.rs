//! Chooses the transactions of an undo by a list or by filters.

use holdfast_postgres_history::availability::Availability::{self, Available, Unavailable};
use holdfast_postgres_history::live_database::LiveDatabase;
use holdfast_postgres_history::row_filter::find_matches;
use holdfast_postgres_history::stretches::TableStretches;
use holdfast_postgres_history::transaction_test::{
    ChangedRanges, TransactionTally, TransactionTest,
};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::changes::{ChangeScope, RowCounts, TransactionSummary};
use holdfast_types::undo::TransactionChoice;
use holdfast_types::{Fault, count_of};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::moves::Commits;
use super::schema_work::is_destructive;
use super::table_names::SHARED_COUNTS;
use super::undone_changes::{TableChanges, UndoneChanges};

/// The number of the first transactions that a plan lists, and of the last.
const LISTED: usize = 3;

/// A table whose changes are undone one by one.
pub(crate) struct TableSteps<'a> {
    pub(crate) name: QualifiedName,
    /// The stretches with the changes. There is at least one.
    pub(crate) stretches: TableStretches<'a>,
    /// What the log has counted, if its counts can be compared.
    pub(crate) expected: Option<RowCounts>,
    /// The first and the last of the transactions that changed it.
    pub(crate) ends: Option<Box<[TransactionSummary; 2]>>,
}

impl<'a> TableSteps<'a> {
    /// Finds the stretches of `commits` in which a table had this name.
    pub(crate) async fn find(
        changes: &UndoneChanges<'a>,
        name: &QualifiedName,
        commits: &Range<WalPosition>,
    ) -> Result<Availability<Self>, Fault> {
        if !changes.names.has_own_counts(name) {
            return Ok(Unavailable(SHARED_COUNTS.to_owned()));
        }
        let history = &changes.history;
        let oids: BTreeSet<Oid> = history
            .list_layouts()
            .filter(|layout| layout.qualified_name() == *name)
            .map(|layout| layout.oid)
            .collect();
        let mut found = Vec::new();
        for oid in oids {
            let mut stretches = TableStretches::find(history, oid, commits).await?;
            stretches.0.retain(|stretch| stretch.has_name(name));
            if !stretches.0.is_empty() {
                found.push(stretches);
            }
        }
        let Some(stretches) = found.pop() else {
            return Ok(Unavailable(
                "the log lacks its rows of that time".to_owned(),
            ));
        };
        if !found.is_empty() {
            return Ok(Unavailable("several tables had its name".to_owned()));
        }
        Ok(Available(Self {
            name: name.clone(),
            stretches,
            expected: Some(RowCounts::default()),
            ends: None,
        }))
    }

    /// Returns the table at the start of its changes.
    pub(crate) fn layout(&self) -> &Layout {
        self.stretches.0[0].layout()
    }

    /// Adds the changes that the same table had under a later name.
    fn append(&mut self, mut later: Self) {
        self.stretches.append(&mut later.stretches);
        for end in later.ends.into_iter().flat_map(|ends| *ends) {
            self.add_end(&end);
        }
        let both = self.expected.zip(later.expected);
        self.expected = both.map(|(earlier, later)| earlier.zip(later, u64::saturating_add));
    }

    fn add_end(&mut self, transaction: &TransactionSummary) {
        let begin = || Box::new([transaction.clone(), transaction.clone()]);
        let [first, last] = &mut **self.ends.get_or_insert_with(begin);
        if transaction.commit < first.commit {
            first.clone_from(transaction);
        } else if last.commit < transaction.commit {
            last.clone_from(transaction);
        }
    }

    /// Adds what a transaction did to the table.
    pub(crate) fn expect(&mut self, transaction: &TransactionSummary) {
        self.add_end(transaction);
        // The layers of release 0.2.0 have no numbers, and count insertions as updates.
        if transaction.number.is_none() {
            self.expected = None;
        }
        if let Some((sum, own)) = self
            .expected
            .as_mut()
            .zip(transaction.tables.get(&self.name.to_string()))
        {
            sum.add(*own);
        }
    }
}

/// Joins the changes that a table had under several names.
pub(crate) fn join_renamed(mut tables: Vec<TableSteps<'_>>) -> Vec<TableSteps<'_>> {
    let identify = |steps: &TableSteps<'_>| steps.layout().oid;
    tables.sort_by_key(|steps| (identify(steps), steps.stretches.0[0].commits.start));
    let mut joined: Vec<TableSteps<'_>> = Vec::new();
    for steps in tables {
        match joined.last_mut() {
            Some(earlier) if identify(earlier) == identify(&steps) => earlier.append(steps),
            _ => joined.push(steps),
        }
    }
    joined.sort_by(|left, right| left.name.cmp(&right.name));
    joined
}

/// Warns if the chosen transactions have more changes than the `matching` ones, which meet the condition.
fn describe_unmatched(tables: &[TableSteps<'_>], matching: u64) -> Option<String> {
    let counts = tables.iter().filter_map(|steps| steps.expected);
    let all: u64 = counts
        .map(|own| own.inserted + own.updated + own.deleted)
        .sum();
    let others = all.checked_sub(matching).filter(|others| *others > 0)?;
    Some(format!(
        "the condition chooses whole transactions, so this also undoes {} that it does not match; \
         to change only the rows of one customer, name it with --for",
        count_of(others, "change")
    ))
}

/// The transactions that an undo has chosen.
#[derive(Default)]
pub(crate) struct ChosenTransactions {
    commits: BTreeSet<u64>,
    pub(crate) numbers: Vec<u32>,
    pub(crate) count: u64,
    /// The first and the last few, by their commits.
    pub(crate) listed: BTreeMap<u64, TransactionSummary>,
}

impl ChosenTransactions {
    pub(crate) fn add(&mut self, commit: u64, transaction: TransactionSummary) {
        self.commits.insert(commit);
        self.numbers.extend(transaction.number);
        self.count += 1;
        self.listed.insert(commit, transaction);
        if self.listed.len() > 2 * LISTED
            && let Some(middle) = self.listed.keys().nth(LISTED).copied()
        {
            self.listed.remove(&middle);
        }
    }
}

impl UndoneChanges<'_> {
    /// `only` narrows the choice to some commits.
    pub(crate) async fn choose_set(
        &mut self,
        scope: &ChangeScope,
        choice: &TransactionChoice,
        only: Option<&BTreeSet<u64>>,
        live: LiveDatabase<'_>,
    ) -> Result<(), Fault> {
        let history = self.history.clone();
        self.included.follow_renames(&history);
        self.excluded.follow_renames(&history);
        let filter = choice.filter(scope);
        let mut test = TransactionTest::new(&history, &filter)?;
        if choice.commits.is_empty() {
            let first = history.first().catalog(0).ended_at;
            self.check_period(scope.since.max(first), scope.until)?;
            self.lacks = history.describe_holes(scope.since, scope.until);
            if scope.since < first {
                self.lacks.push(format!(
                    "the collection has no changes before {first}, where the period should begin"
                ));
            }
        }
        if let Some(commits) = only {
            test.narrow_to(commits);
        }
        let mut matching = None;
        if !choice.rows.is_empty() {
            let found = Box::pin(find_matches(&history, &test, Some(live))).await?;
            if let Some(misfit) = found.misfit {
                return Err(Fault::invalid(misfit).hint("check the names in the filter"));
            }
            test.narrow_to(&found.commits);
            self.lacks.extend(found.unread);
            matching = (!choice.rows.condition.is_empty()).then_some(found.changes);
        }
        let mut ranges = ChangedRanges::default();
        let mut count = 0;
        let mut add = |transaction: TransactionSummary| {
            ranges.add(&transaction);
            count += 1;
        };
        if choice.commits.is_empty() {
            test.pass_all(&history, &mut add).await?;
        } else {
            let mut unnarrowed = filter.clone();
            unnarrowed.scope.tables.clear();
            TransactionTest::new(&history, &unnarrowed)?
                .pass_all(&history, &mut add)
                .await?;
        }
        if count < choice.commits.len() {
            let message =
                "the named transactions are not all of one database that was backed up throughout";
            return Err(
                Fault::precondition(message).hint("undo them one after another, the latest first")
            );
        }
        let mut tables = Vec::new();
        for (printed, commits) in &ranges.0 {
            for name in self.names.resolve(printed) {
                self.changed_commits.insert(name, commits.clone());
            }
        }
        for name in self.choose(self.changed_commits.keys().cloned().collect()) {
            let finding = TableSteps::find(self, &name, &self.changed_commits[&name]);
            match Box::pin(finding).await? {
                Available(steps) => tables.push(steps),
                Unavailable(why) => {
                    self.refused.insert(name, why);
                }
            }
        }
        let mut chosen = self.keep_known(&test, &mut tables).await?;
        let Some((first, last)) = chosen
            .listed
            .values()
            .next()
            .zip(chosen.listed.values().next_back())
        else {
            let advice = "exclude them, or undo each transaction by itself, the latest first";
            self.refuse(&self.refused)
                .map_err(|fault| fault.hint(advice))?;
            let lacks: String = self.lacks.iter().map(|lack| format!("; {lack}")).collect();
            return Err(Fault::not_found(format!(
                "no transaction that changed the chosen tables matches{lacks}"
            ))
            .hint("try the filters with `holdfast changes`"));
        };
        self.ends = Some(Box::new([first.clone(), last.clone()]));
        Box::pin(self.find_unlogged_changes(first, last)).await?;
        if let Some(matching) = matching.filter(|_| self.links.is_none()) {
            self.notes.extend(describe_unmatched(&tables, matching));
        }
        self.commits = Commits::of(Arc::new(std::mem::take(&mut chosen.commits)));
        self.chosen = Some(chosen);
        self.tables = join_renamed(tables)
            .into_iter()
            .map(TableChanges::Steps)
            .collect();
        Ok(())
    }

    /// Chooses the transactions that pass a test, and whose rows are known in all the tables that are not
    /// refused.
    async fn keep_known(
        &mut self,
        test: &TransactionTest<'_>,
        tables: &mut [TableSteps<'_>],
    ) -> Result<ChosenTransactions, Fault> {
        let places: BTreeMap<_, _> = tables
            .iter()
            .map(|steps| steps.name.to_string())
            .zip(0..)
            .collect();
        let mut chosen = ChosenTransactions::default();
        let mut unknown: BTreeMap<usize, TransactionTally> = BTreeMap::new();
        let mut take = |transaction: TransactionSummary| {
            let own: Vec<_> = transaction
                .tables
                .keys()
                .filter_map(|name| places.get(name).copied())
                .collect();
            let Some(commit) = transaction.commit else {
                return;
            };
            if own.is_empty() && transaction.schema.is_empty() {
                return;
            }
            // If a migration has destroyed values of the table, `lost_columns` finds its rows, and needs no
            // stretch.
            let is_unknown = |steps: &TableSteps<'_>| {
                let alterations = transaction.alterations.get(&steps.name.to_string());
                !steps.stretches.has(commit)
                    && !alterations.into_iter().flatten().any(is_destructive)
            };
            if let Some(place) = own.iter().find(|place| is_unknown(&tables[**place])) {
                unknown.entry(*place).or_default().add(&transaction);
                return;
            }
            for place in own {
                tables[place].expect(&transaction);
            }
            chosen.add(commit, transaction);
        };
        test.pass_all(&self.history, &mut take).await?;
        self.lacks.extend(unknown.into_iter().map(|(place, tally)| {
            let name = &tables[place].name;
            format!("{name} was altered at about the time of {tally}: undo each of those by itself afterwards")
        }));
        Ok(chosen)
    }
}
