//! Chooses, for each table, the two states between which its changes are undone.
//!
//! If the log has the table's rows, the states lie exactly before and after the transaction or the period.
//! Any other table is only known in whole states. The undo of a period then uses the nearest whole states,
//! and the plan says so. The undo of a transaction uses them only for the rows that no other transaction has
//! changed in between.

use holdfast_postgres_history::availability::Availability::Available;
use holdfast_postgres_history::listing;
use holdfast_postgres_history::states::{Cut, WholeState};
use holdfast_postgres_history::transaction_test::is_in_period;
use holdfast_postgres_history::walk::{HistoryPart, Visitor};
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::lineage::broken;
use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_state::moment::TableStates;
use holdfast_postgres_state::{DatabaseState, SelectedRelation};
use holdfast_types::changes::{ChangeFilter, RowCounts, TransactionId, TransactionSummary};
use holdfast_types::undo::Undo;
use holdfast_types::{Fault, Millis, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::migrations::list_retyped;
use super::moves::Commits;
use super::own_keys::OwnKeys;
use super::shortfalls::ShortfallKind;
use super::table_names::SHARED_COUNTS;
use super::transaction_set::{TableSteps, join_renamed};
use super::undone_changes::{TableChanges, UndoneChanges, list, list_absent};
use super::unlogged_tables::{enclose_period, list_unlogged};
use crate::planner::count_rules::{CountsBetweenStates, explains_difference};

/// By how much whole states may widen a period at either end. A wider one would surprise who typed its minutes.
const MAX_WIDENING: Millis = Millis(5 * 60_000);

/// How long a commit may stay invisible, for example while it waits for a standby.
pub(crate) const MAX_COMMIT_DELAY: Millis = Millis(60_000);

/// A state, and the chain that it is of.
pub(crate) struct ChainState<'a> {
    pub(crate) history: &'a DatabaseHistory<'a>,
    pub(crate) state: DatabaseState,
}

/// A table, and the states to compare.
pub(crate) struct TablePair<'a> {
    pub(crate) name: QualifiedName,
    pub(crate) oid: Oid,
    pub(crate) states: Arc<[ChainState<'a>; 2]>,
    /// The only rows to compare, if others were changed by other transactions.
    pub(crate) own_keys: Option<Arc<OwnKeys>>,
    /// Whether the later state counts as empty.
    pub(crate) is_emptied: bool,
    /// Whether only deletions are undone, because other transactions inserted all new rows.
    pub(crate) only_deleted: bool,
    /// What the log says that the transaction did.
    pub(crate) expected: Option<RowCounts>,
    /// Whether the states lie exactly around the changes.
    is_exact: bool,
    /// The columns that a migration has given another type or computed anew between the states.
    pub(crate) retyped: BTreeSet<String>,
}

impl TablePair<'_> {
    /// Says why a difference cannot be that of the transaction alone, if so.
    pub(crate) fn check_counts(&self, found: RowCounts) -> Option<String> {
        if explains_difference(self.expected?, found, self.only_deleted) {
            return None;
        }
        let why = if self.is_exact {
            "its stored rows do not match the numbers that the log has for the transaction"
        } else {
            "the log lacks its rows, and other changes at about that time hide which they were"
        };
        Some(why.to_owned())
    }

    /// Lists the numbers of the columns whose values a rewrite may have changed between the states.
    pub(crate) fn list_rewritten(&self) -> Result<Vec<i16>, Fault> {
        let [before, after] = self.relations()?.map(|relation| &relation.layout);
        if before.file_node == after.file_node {
            return Ok(Vec::new());
        }
        let is_rewritten = |old: &&Column| {
            let new = after.column(old.attnum);
            self.retyped.contains(&old.name)
                || new.is_some_and(|(_, new)| new.type_name != old.type_name)
        };
        Ok(before
            .columns
            .iter()
            .filter(is_rewritten)
            .map(|old| old.attnum)
            .collect())
    }

    /// Returns the position from which the later state has no commit.
    pub(crate) fn end(&self) -> Result<WalPosition, Fault> {
        let later = &self.states[1].state;
        Ok(later.upto.unwrap_or(later.newest()?.catalog.end))
    }

    /// Returns the table in both states.
    pub(crate) fn relations(&self) -> Result<[&SelectedRelation; 2], Fault> {
        let [before, after] = self
            .states
            .each_ref()
            .map(|side| side.state.relation(self.oid));
        before
            .zip(after)
            .map(Into::into)
            .ok_or_else(|| broken("a table is missing"))
    }
}

impl<'a> UndoneChanges<'a> {
    /// Pairs the tables in `names` that both states have. The other tables are refused, until the caller
    /// finds another way to undo them.
    fn pair_states(
        &mut self,
        histories: [&'a DatabaseHistory<'a>; 2],
        [before, after]: [TableStates; 2],
        names: &BTreeSet<QualifiedName>,
    ) -> Vec<TablePair<'a>> {
        let find_oids = |states: &TableStates| {
            let layouts = states
                .state
                .relations
                .iter()
                .map(|relation| &relation.layout);
            layouts
                .map(|layout| (layout.qualified_name(), layout.oid))
                .collect::<BTreeMap<_, _>>()
        };
        let [earlier, later] = [&before, &after].map(find_oids);
        let mut gaps = after.gaps;
        gaps.extend(before.gaps);
        let sides = [(histories[0], before.state), (histories[1], after.state)];
        let states = Arc::new(sides.map(|(history, state)| ChainState { history, state }));
        let mut pairs = Vec::new();
        self.refused.clear();
        for name in names {
            let why = match (earlier.get(name), later.get(name)) {
                (Some(oid), Some(same)) if oid == same && !gaps.contains_key(name) => {
                    pairs.push(TablePair {
                        name: name.clone(),
                        oid: *oid,
                        states: Arc::clone(&states),
                        own_keys: None,
                        is_emptied: false,
                        only_deleted: false,
                        expected: None,
                        is_exact: false,
                        retyped: BTreeSet::new(),
                    });
                    continue;
                }
                (Some(_), Some(_)) => "another table has taken its name",
                (Some(_), None) => "it was dropped or renamed at about that time",
                (None, Some(_)) => "it was created or renamed at about that time",
                (None, None) => "the backup does not have it",
            };
            let why = gaps.get(name).map_or(why, String::as_str);
            self.refused.insert(name.clone(), why.to_owned());
        }
        pairs
    }

    /// Pairs the tables whose rows are known at both cuts.
    async fn pair_exactly(
        &mut self,
        histories: [&'a DatabaseHistory<'a>; 2],
        cuts: [Cut; 2],
        names: &BTreeSet<QualifiedName>,
    ) -> Result<Vec<TablePair<'a>>, Fault> {
        let is_wanted = |layout: &Layout| names.contains(&layout.qualified_name());
        let before = histories[0].select_at(cuts[0], &is_wanted).await?;
        let after = histories[1].select_at(cuts[1], &is_wanted).await?;
        let Some(states) = before.zip(after) else {
            let why = "the chain has not kept its changes of that time";
            self.refused = names
                .iter()
                .map(|name| (name.clone(), why.to_owned()))
                .collect();
            return Ok(Vec::new());
        };
        Ok(self.pair_states(histories, states.into(), names))
    }

    /// Pairs the refused tables that two whole states have.
    async fn pair_whole(
        &mut self,
        histories: [&'a DatabaseHistory<'a>; 2],
        states: [&WholeState; 2],
    ) -> Result<Vec<TablePair<'a>>, Fault> {
        let names: BTreeSet<_> = self.refused.keys().cloned().collect();
        let is_wanted = |layout: &Layout| names.contains(&layout.qualified_name());
        let before = histories[0].select_whole(states[0], &is_wanted).await?;
        let after = histories[1].select_whole(states[1], &is_wanted).await?;
        self.too_new.extend(list_absent(&before, &names));
        let mut pairs = self.pair_states(histories, [before, after], &names);
        let listing = list_retyped(&self.history, states[0].time, states[1].time);
        let mut retyped = Box::pin(listing).await?;
        for pair in &mut pairs {
            pair.retyped = retyped.remove(&pair.name.to_string()).unwrap_or_default();
        }
        Ok(pairs)
    }

    pub(crate) async fn pair_transaction(&mut self, undo: &Undo, commit: u64) -> Result<(), Fault> {
        let history = self.history.first();
        let transaction = find_transaction(history, undo, commit).await?;
        let names = self.choose(self.names.resolve_all(transaction.tables.keys()));
        self.commits = Commits::of(Arc::new([commit].into()));
        self.ends = Some(Box::new([transaction.clone(), transaction.clone()]));
        Box::pin(self.find_unlogged_changes(&transaction, &transaction)).await?;
        let mut objects = transaction.schema.keys();
        if names.is_empty() && !objects.any(|name| self.included.may_select(name)) {
            return Err(self.describe_no_change(&transaction));
        }
        let cuts = [commit, commit + 1].map(|at| Cut::Position(WalPosition(at)));
        let mut pairs = self.pair_exactly([history; 2], cuts, &names).await?;
        // The layers of release 0.2.0 have no numbers, and count insertions as updates.
        if transaction.number.is_some() {
            for pair in &mut pairs {
                pair.expected = self.names.find_counts(&transaction, &pair.name);
                pair.is_exact = true;
            }
        }
        self.tables
            .extend(pairs.into_iter().map(TableChanges::States));
        let mut found = Vec::new();
        for name in self.refused.keys() {
            let steps = self.find_steps(name, &transaction).await?;
            found.extend(steps.filter(|steps| steps.layout().is_tracked()));
        }
        self.add_steps(found);
        if self.refused.is_empty() {
            return Ok(());
        }
        Box::pin(self.pair_around(&transaction)).await
    }

    /// Says that the log has no change of the chosen tables by a transaction.
    fn describe_no_change(&self, transaction: &TransactionSummary) -> Fault {
        let changed = list(transaction.tables.keys().chain(transaction.schema.keys()));
        let unlogged = self.unlogged.iter();
        let unseen = list(unlogged.filter(|table| self.included.selects(table)));
        Fault::not_found(if unseen.is_empty() {
            format!("the transaction changed none of the chosen tables, but only {changed}")
        } else {
            format!(
                "the log lacks the changes of {unseen} at that time; as far as it shows, the transaction changed none of the chosen tables"
            )
        })
    }

    /// Finds a transaction's changes of a table that lacks the states around it, as it does after DDL.
    async fn find_steps(
        &self,
        name: &QualifiedName,
        transaction: &TransactionSummary,
    ) -> Result<Option<TableSteps<'a>>, Fault> {
        let finding = TableSteps::find(self, name, &self.commits.range);
        let Available(mut steps) = Box::pin(finding).await? else {
            return Ok(None);
        };
        steps.expect(transaction);
        Ok(Some(steps))
    }

    fn add_steps(&mut self, tables: Vec<TableSteps<'a>>) {
        for steps in &tables {
            self.refused.remove(&steps.name);
        }
        let joined = join_renamed(tables).into_iter();
        self.tables.extend(joined.map(TableChanges::Steps));
    }

    /// Finds the refused tables without a key whose lines can tell a transaction's rows from those of others.
    async fn add_keyless_steps(&mut self, transaction: &TransactionSummary) -> Result<(), Fault> {
        let mut found = Vec::new();
        for name in self.refused.keys() {
            found.extend(self.find_steps(name, transaction).await?);
        }
        self.add_steps(found);
        Ok(())
    }

    /// Pairs the refused tables in the whole states around a transaction.
    async fn pair_around(&mut self, transaction: &TransactionSummary) -> Result<(), Fault> {
        let history = self.history.first();
        let [before, after] = history
            .find_whole_states(&|state| state.has(transaction))
            .await?;
        let (Some(before), Some(after)) = (before, after) else {
            self.awaits_point = true;
            for why in self.refused.values_mut() {
                why.push_str("; no complete point or backup follows the transaction yet");
            }
            return Ok(());
        };
        self.around = Some([before.time, after.time]);
        let mut others = OtherChanges {
            transaction,
            states: [&before, &after],
            tables: self
                .refused
                .keys()
                .map(|name| (name.to_string(), [RowCounts::default(); 2]))
                .collect(),
        };
        let is_known = history.walk(&mut others).await?.is_empty()
            && history.describe_holes(before.time, after.time).is_empty();
        let has_all_lines = is_known && history.has_all_lines(&self.commits.range);
        for mut pair in self.pair_whole([history; 2], [&before, &after]).await? {
            let Some(own) = self.names.find_counts(transaction, &pair.name) else {
                self.refused.insert(pair.name, SHARED_COUNTS.to_owned());
                continue;
            };
            let around = others.tables.get(&pair.name.to_string());
            let [earlier, later] = around.copied().unwrap_or_default();
            let counts = CountsBetweenStates {
                earlier,
                undone: own,
                later,
                has_lines: has_all_lines && pair.relations()?[0].layout.is_multiset(),
            };
            pair.expected = Some(own);
            pair.is_emptied = counts.is_emptied();
            pair.only_deleted = counts.is_only_deletion();
            let mut is_clear = is_known && counts.are_states_enough();
            if is_known && !is_clear {
                let finding = OwnKeys::find(
                    history,
                    pair.relations()?.map(|relation| &relation.layout),
                    [&before, &after],
                    transaction,
                    [own, counts.sum_others()],
                );
                if let Some(keys) = Box::pin(finding).await? {
                    if keys.shared > 0 {
                        pair.expected = None;
                        let what = format!(
                            "{} was altered at about that time, and other transactions changed {} of the same rows, whose values in between are unknown: those rows are not undone",
                            pair.name, keys.shared
                        );
                        let remedy = format!(
                            "to see their old values, run `holdfast query` with --as-of '{}'",
                            before.time
                        );
                        let lack = ShortfallKind::Rows.of(&pair.name, what, remedy);
                        self.shared_rows.insert(pair.name.clone(), lack);
                    }
                    pair.own_keys = Some(Arc::new(keys));
                    is_clear = true;
                }
            }
            if is_clear {
                self.tables.push(TableChanges::States(pair));
            } else {
                let why =
                    "the log lacks its rows, and other transactions changed it at about that time";
                self.refused.insert(pair.name, why.to_owned());
            }
        }
        if has_all_lines {
            self.add_keyless_steps(transaction).await?;
        }
        Ok(())
    }

    pub(crate) async fn pair_period(
        &mut self,
        since: Timestamp,
        until: Timestamp,
    ) -> Result<(), Fault> {
        self.check_period(since, until)?;
        let histories = [self.history.first(), self.history.reaching(until)];
        let mut changed = ChangedTables {
            since,
            until,
            names: BTreeSet::new(),
        };
        let is_known = self.history.walk(&mut changed).await?.is_empty()
            && self.history.describe_holes(since, until).is_empty();
        let mut names = self.names.resolve_all(&changed.names);
        for catalog in self
            .history
            .list_catalogs()
            .filter(|catalog| catalog.ended_at <= until)
        {
            let all = catalog
                .relations
                .iter()
                .map(|entry| &entry.layout)
                .filter(|layout| !is_known && layout.handling.has_rows());
            names.extend(
                all.chain(catalog.unlogged_tables())
                    .map(Layout::qualified_name),
            );
        }
        let positions = enclose_period(&self.history, since, until);
        names.extend(Box::pin(list_unlogged(&self.history, &positions)).await?);
        let names = self.choose(names);
        let pairs = self
            .pair_exactly(histories, [since, until].map(Cut::Time), &names)
            .await?;
        self.tables
            .extend(pairs.into_iter().map(TableChanges::States));
        self.commits = Commits::of_period(&self.history, since, until).await?;
        let mut found = Vec::new();
        for name in self.refused.keys() {
            if let Available(mut steps) =
                Box::pin(TableSteps::find(self, name, &self.commits.range)).await?
                && is_known
                && steps.layout().is_tracked()
                && steps.stretches.cover(&self.commits.range)
            {
                steps.expected = None;
                found.push(steps);
            }
        }
        self.add_steps(found);
        if self.refused.is_empty() {
            return Ok(());
        }
        self.pair_widened(histories, since, until).await
    }

    /// Pairs the refused tables in the whole states around a period, if those states are near enough.
    async fn pair_widened(
        &mut self,
        histories: [&'a DatabaseHistory<'a>; 2],
        since: Timestamp,
        until: Timestamp,
    ) -> Result<(), Fault> {
        let [before, _] = histories[0]
            .find_whole_states(&|state| state.time > since)
            .await?;
        let [_, after] = histories[1]
            .find_whole_states(&|state| state.time >= until)
            .await?;
        let Some((before, after)) = before.zip(after) else {
            self.awaits_point = true;
            for why in self.refused.values_mut() {
                why.push_str("; no complete point or backup follows the period yet");
            }
            return Ok(());
        };
        let start = histories[0].date_state(&before, since).await?;
        let end = histories[1].date_state(&after, until).await?;
        self.around = Some([start, end]);
        if since.since(start).max(end.since(until)) > MAX_WIDENING {
            return Ok(());
        }
        self.around = None;
        let pairs = self.pair_whole(histories, [&before, &after]).await?;
        let mut outside = BTreeSet::new();
        for (since, until) in [(start, since), (until, end)] {
            let mut changed = ChangedTables {
                since,
                until,
                names: BTreeSet::new(),
            };
            if since < until {
                self.history.walk(&mut changed).await?;
            }
            outside.append(&mut changed.names);
        }
        for pair in pairs {
            let name = &pair.name;
            if outside.contains(&name.to_string()) {
                let what = format!(
                    "the log lacks the rows of {name}, so all its changes from {start} to {end} are undone, also some just outside your period"
                );
                let remedy = "give that period, or exclude the table; REPLICA IDENTITY FULL makes the next undo exact";
                self.widened
                    .insert(name.clone(), ShortfallKind::Period.of(name, what, remedy));
            }
            self.tables.push(TableChanges::States(pair));
        }
        Ok(())
    }
}

async fn find_transaction(
    history: &DatabaseHistory<'_>,
    undo: &Undo,
    commit: u64,
) -> Result<TransactionSummary, Fault> {
    let id = TransactionId::Commit(commit);
    let mut filter = ChangeFilter {
        transaction: Some(id),
        ..ChangeFilter::of(undo.scope.clone())
    };
    filter.scope.tables.clear();
    let found = listing::list(std::slice::from_ref(history), &filter, None)
        .await?
        .transactions
        .pop();
    found
        .map(|listed| listed.summary)
        .ok_or_else(|| Fault::not_found(format!("the chain has no transaction {id}")))
}

/// Counts what other transactions did to some tables between two whole states.
struct OtherChanges<'a> {
    transaction: &'a TransactionSummary,
    states: [&'a WholeState; 2],
    /// Before the transaction and after it, by the names in summaries.
    tables: BTreeMap<String, [RowCounts; 2]>,
}

impl Visitor for OtherChanges<'_> {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.overlaps(
            self.states[0].time.minus(MAX_COMMIT_DELAY),
            self.states[1].time,
        )
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        _: &HistoryPart,
    ) -> bool {
        !self
            .tables
            .keys()
            .any(|table| others.maxima.contains_key(table))
    }

    fn take(&mut self, other: TransactionSummary) {
        if other.commit == self.transaction.commit
            || self.states[0].has(&other)
            || !self.states[1].has(&other)
        {
            return;
        }
        for (table, counts) in other.tables {
            if let Some(sides) = self.tables.get_mut(&table) {
                sides[usize::from(other.commit > self.transaction.commit)].add(counts);
            }
        }
    }
}

/// Finds the tables that the log shows to have changed in a period.
struct ChangedTables {
    since: Timestamp,
    until: Timestamp,
    /// As summaries have them.
    names: BTreeSet<String>,
}

impl Visitor for ChangedTables {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.overlaps(self.since, self.until)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool {
        let is_inside = self.since <= part.since && part.until <= self.until;
        if is_inside {
            self.names.extend(others.maxima.keys().cloned());
        }
        is_inside
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if is_in_period(&transaction, self.since, self.until) {
            self.names.extend(transaction.tables.into_keys());
        }
    }
}
