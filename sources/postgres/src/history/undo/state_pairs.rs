//! Chooses, for each table, the two states between which its changes are undone.
//!
//! Where the log has the table's rows, those lie exactly around the transaction or the period. Other
//! tables are only known in whole states. For a period, the nearest ones serve, and the plan says so.
//! For a transaction, they only serve if nothing else in between can be mistaken for it.

use holdfast_types::changes::{ChangeFilter, RowCounts, TransactionId, TransactionSummary};
use holdfast_types::undo::Undo;
use holdfast_types::{ErrorCode, Fault, Millis, RowSum, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::history::listing;
use crate::history::patterns::TablePatterns;
use crate::history::states::{Cut, WholeState};
use crate::history::walk::{Part, Visitor};
use crate::history::windows::DatabaseHistory;
use crate::layer::fingerprint::RowForms;
use crate::layer::lineage::broken;
use crate::log::summary::OtherTransactions;
use crate::server::layout::{Layout, Oid, WalPosition};
use crate::server::value_shape::ValueShape;
use crate::state::moment::TableStates;
use crate::state::{DatabaseState, SelectedRelation, TableReader};

/// By how much whole states may widen a period at either end.
const MAX_WIDENING: Millis = Millis(5 * 60_000);

/// How long a commit may stay invisible, for example while it waits for a standby.
const MAX_COMMIT_DELAY: Millis = Millis(60_000);

/// The number of tables that a message names.
const MAX_NAMED: usize = 20;

/// A table, and the states to compare.
pub(super) struct TablePair {
    pub(super) name: String,
    oid: Oid,
    /// The index of its states.
    states: usize,
    /// Whether the later state counts as empty.
    pub(super) is_emptied: bool,
    /// Whether the rows that it gained are those of other transactions.
    pub(super) only_deleted: bool,
    /// What the log says that the transaction did.
    expected: Option<RowCounts>,
    /// Whether the states lie exactly around the changes.
    is_exact: bool,
}

impl TablePair {
    /// Says why a difference cannot be that of the transaction alone, if so.
    pub(super) fn check_counts(&self, found: RowCounts) -> Option<String> {
        let own = self.expected?;
        let fits = match own.truncations {
            0 if self.only_deleted => found.deleted == own.deleted && found.updated == 0,
            0 => {
                found.updated + found.deleted <= own.updated + own.deleted
                    && found.inserted + own.deleted == found.deleted + own.inserted
            }
            _ => true,
        };
        let why = if self.is_exact {
            "its stored rows do not match the numbers that the log has for the transaction"
        } else {
            "the log lacks its rows, and other changes at about that time hide which they were"
        };
        (!fits).then(|| why.to_owned())
    }

    pub(super) fn has_only_updates(&self) -> bool {
        self.expected.is_some_and(|it| it.weight() == it.updated)
    }

    /// Whether the changes may have updated any of its rows.
    pub(super) fn may_have_updates(&self) -> bool {
        self.expected.is_none_or(|it| it.updated > 0)
    }
}

/// The changes to undo in one database.
pub(super) struct UndoneChanges<'a, 'b> {
    pub(super) history: &'a DatabaseHistory<'b>,
    states: Vec<[DatabaseState; 2]>,
    pub(super) pairs: Vec<TablePair>,
    /// The tables that cannot be undone, each with the reason.
    pub(super) refused: BTreeMap<String, String>,
    pub(super) notes: Vec<String>,
    pub(super) included: TablePatterns,
    excluded: TablePatterns,
    /// All tables that were or may have been changed.
    pub(super) changed: BTreeSet<String>,
    /// Those of them that the request neither chooses nor excludes.
    pub(super) left_out: BTreeSet<String>,
    /// For a transaction, the tables that the log cannot show and that it may have changed, unless they
    /// are excluded.
    pub(super) unlogged: BTreeSet<String>,
    /// The times of the whole states around a transaction.
    around: Option<[Timestamp; 2]>,
}

impl<'a, 'b> UndoneChanges<'a, 'b> {
    pub(super) async fn find(
        databases: &'a [DatabaseHistory<'b>],
        undo: &Undo,
    ) -> Result<Self, Fault> {
        let history = choose_database(databases, undo)?;
        let mut own = Self {
            history,
            states: Vec::new(),
            pairs: Vec::new(),
            refused: BTreeMap::new(),
            notes: Vec::new(),
            included: TablePatterns::new(history, &undo.scope.tables)?,
            excluded: TablePatterns::new(history, &undo.exclude_tables)?,
            changed: BTreeSet::new(),
            left_out: BTreeSet::new(),
            unlogged: BTreeSet::new(),
            around: None,
        };
        match undo.commit {
            Some(commit) => Box::pin(own.pair_transaction(undo, commit)).await?,
            None => Box::pin(own.pair_period(undo.scope.since, undo.scope.until)).await?,
        }
        Ok(own)
    }

    /// Records the tables that were changed, and returns those to undo.
    fn choose(&mut self, mut changed: BTreeSet<String>) -> BTreeSet<String> {
        // The truncation of a partitioned table names it too, but only its partitions have rows.
        let layouts = self.history.list_layouts();
        let (stored, empty): (Vec<_>, Vec<_>) = layouts.partition(|it| it.handling.has_rows());
        let stored = BTreeSet::from_iter(stored.into_iter().map(Layout::display_name));
        for name in empty
            .into_iter()
            .map(Layout::display_name)
            .filter(|it| !stored.contains(it))
        {
            changed.remove(&name);
        }
        let names = changed.iter().filter(|it| !self.excluded.has(it)).cloned();
        let (chosen, left_out) = names.partition(|it| self.included.selects(it));
        self.left_out = left_out;
        self.changed = changed;
        chosen
    }

    /// Returns a table in both its states.
    pub(super) fn relations_of(
        &self,
        pair: &TablePair,
    ) -> Result<[(&DatabaseState, &SelectedRelation); 2], Fault> {
        let [before, after] = &self.states[pair.states];
        let both = before.relation(pair.oid).zip(after.relation(pair.oid));
        both.map(|(earlier, later)| [(before, earlier), (after, later)])
            .ok_or_else(|| broken("a table is missing"))
    }

    /// Fails with one error that names the tables that cannot be undone.
    pub(super) fn refuse(&self, refused: &BTreeMap<String, String>) -> Result<(), Fault> {
        if refused.is_empty() {
            return Ok(());
        }
        let named = list(
            refused
                .iter()
                .map(|(table, why)| format!("{table} ({why})")),
        );
        let period = self.around.map_or(String::new(), |[since, until]| {
            format!(", or undo all their changes since {since} and until {until}")
        });
        Err(Fault::new(
            ErrorCode::NotCovered,
            format!("cannot undo the changes of these tables exactly: {named}"),
        )
        .hint(format!(
            "exclude them and restore them beside the live ones{period}"
        )))
    }

    /// Adds the tables that both states have. Returns the others, each with the reason.
    fn add_states(
        &mut self,
        [before, after]: [TableStates; 2],
        names: &BTreeSet<String>,
    ) -> BTreeMap<String, String> {
        // A dot in a name can make two tables print alike.
        let find_oids = |states: &TableStates| {
            let mut oids: BTreeMap<String, Vec<Oid>> = BTreeMap::new();
            for layout in states.state.relations.iter().map(|it| &it.layout) {
                oids.entry(layout.display_name())
                    .or_default()
                    .push(layout.oid);
            }
            oids
        };
        let [earlier, later] = [&before, &after].map(find_oids);
        let mut missing = BTreeMap::new();
        for name in names {
            let has_gap = before.gaps.contains_key(name) || after.gaps.contains_key(name);
            let why = match (earlier.get(name), later.get(name)) {
                (Some(oids), Some(same)) if oids == same && !has_gap => {
                    self.pairs.extend(oids.iter().map(|oid| TablePair {
                        name: name.clone(),
                        oid: *oid,
                        states: self.states.len(),
                        is_emptied: false,
                        only_deleted: false,
                        expected: None,
                        is_exact: false,
                    }));
                    continue;
                }
                (Some(_), Some(_)) => "another table has taken its name",
                (Some(_), None) => "it was dropped or renamed at about that time",
                (None, Some(_)) => "it was created or renamed at about that time",
                (None, None) => "the backup does not have it",
            };
            let gap = before.gaps.get(name).or(after.gaps.get(name));
            missing.insert(name.clone(), gap.map_or(why, String::as_str).to_owned());
        }
        self.states.push([before.state, after.state]);
        missing
    }

    /// Pairs the tables whose rows are known at both cuts. The others are refused for now.
    async fn pair_exactly(
        &mut self,
        cuts: [Cut; 2],
        names: &BTreeSet<String>,
    ) -> Result<(), Fault> {
        let is_wanted = |layout: &Layout| names.contains(&layout.display_name());
        let before = self.history.select_at(cuts[0], &is_wanted).await?;
        self.refused = match before.zip(self.history.select_at(cuts[1], &is_wanted).await?) {
            Some(states) => self.add_states(states.into(), names),
            None => names
                .iter()
                .map(|name| {
                    (
                        name.clone(),
                        "the chain has not kept its changes of that time".to_owned(),
                    )
                })
                .collect(),
        };
        Ok(())
    }

    /// Pairs the refused tables that two whole states have. Returns the index of the first new pair.
    async fn pair_whole(&mut self, states: [&WholeState; 2]) -> Result<usize, Fault> {
        let (names, first) = (
            BTreeSet::from_iter(self.refused.keys().cloned()),
            self.pairs.len(),
        );
        let is_wanted = |layout: &Layout| names.contains(&layout.display_name());
        let before = self.history.select_whole(states[0], &is_wanted).await?;
        let after = self.history.select_whole(states[1], &is_wanted).await?;
        self.refused = self.add_states([before, after], &names);
        Ok(first)
    }

    /// Finds the unlogged tables that differ between the whole states around a transaction, or that
    /// those lack.
    async fn find_unlogged_changes(
        &mut self,
        transaction: &TransactionSummary,
    ) -> Result<(), Fault> {
        let history = self.history;
        let unlogged = history.newest().unlogged_tables().map(Layout::display_name);
        self.unlogged = unlogged.filter(|it| !self.excluded.has(it)).collect();
        if self.unlogged.is_empty() {
            return Ok(());
        }
        let [Some(before), Some(after)] = history
            .find_whole_states(&|state| state.has(transaction))
            .await?
        else {
            return Ok(());
        };
        let before = self.sum_unlogged(&before).await?;
        let after = self.sum_unlogged(&after).await?;
        self.unlogged.retain(|name| {
            before
                .get(name)
                .is_none_or(|sum| after.get(name) != Some(sum))
        });
        Ok(())
    }

    async fn sum_unlogged(&self, whole: &WholeState) -> Result<BTreeMap<String, RowSum>, Fault> {
        let chain = self.history.chain;
        let is_wanted = |layout: &Layout| self.unlogged.contains(&layout.display_name());
        let state = self.history.select_whole(whole, &is_wanted).await?.state;
        let mut sums = BTreeMap::new();
        for relation in &state.relations {
            let opening = TableReader::open(
                &state,
                relation,
                None,
                chain.scratch_dirs,
                chain.layer_reader,
            );
            let forms = RowForms::new(&relation.layout, |it| ValueShape::of_column(it, None));
            if let Ok(sum) = opening.await?.sum(forms, chain.layer_reader).await? {
                sums.insert(relation.layout.display_name(), sum.stored);
            }
        }
        Ok(sums)
    }

    async fn pair_transaction(&mut self, undo: &Undo, commit: u64) -> Result<(), Fault> {
        let transaction = find_transaction(self.history, undo, commit).await?;
        let names = self.choose(transaction.tables.keys().cloned().collect());
        if names.is_empty() {
            let changed = list(transaction.tables.keys().cloned());
            return Err(Fault::not_found(format!(
                "the transaction changed none of the chosen tables, but only {changed}"
            )));
        }
        Box::pin(self.find_unlogged_changes(&transaction)).await?;
        self.pair_exactly(
            [commit, commit + 1].map(|at| Cut::Position(WalPosition(at))),
            &names,
        )
        .await?;
        // The layers of release 0.2.0 have no numbers, and count insertions as updates.
        if transaction.number.is_some() {
            for pairs in self.pairs.chunk_by_mut(|one, next| one.name == next.name) {
                if let [pair] = pairs {
                    pair.expected = transaction.tables.get(&pair.name).copied();
                    pair.is_exact = true;
                }
            }
        }
        if self.refused.is_empty() {
            return Ok(());
        }
        let [before, after] = self
            .history
            .find_whole_states(&|state| state.has(&transaction))
            .await?;
        let (Some(before), Some(after)) = (before, after) else {
            self.refused.values_mut().for_each(|why| {
                why.push_str("; no complete point or backup follows the transaction yet")
            });
            return Ok(());
        };
        self.around = Some([before.time, after.time]);
        let mut others = OtherChanges {
            transaction: &transaction,
            states: [&before, &after],
            tables: self
                .refused
                .keys()
                .map(|it| (it.clone(), [RowCounts::default(); 2]))
                .collect(),
        };
        let is_known = self.history.walk(&mut others).await?.is_empty()
            && self
                .history
                .describe_holes(before.time, after.time)
                .is_empty();
        let first = self.pair_whole([&before, &after]).await?;
        for mut pair in self.pairs.split_off(first) {
            let own = transaction
                .tables
                .get(&pair.name)
                .copied()
                .unwrap_or_default();
            let [earlier, later] = others.tables.get(&pair.name).copied().unwrap_or_default();
            let all = earlier.zip(later, u64::saturating_add);
            pair.expected = Some(own);
            pair.is_emptied = own.truncations > 0 && own.inserted == 0 && earlier.weight() == 0;
            pair.only_deleted = own.weight() == own.deleted && all.weight() == all.inserted;
            if is_known && (all.weight() == 0 || pair.is_emptied || pair.only_deleted) {
                self.pairs.push(pair);
            } else {
                self.refused.insert(
                    pair.name,
                    "the log lacks its rows, and other transactions changed it at about that time"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }

    async fn pair_period(&mut self, since: Timestamp, until: Timestamp) -> Result<(), Fault> {
        let history = self.history;
        let (first, last) = (
            history.catalog(0).ended_at,
            history.windows.last().map_or(since, |it| it.until),
        );
        if since < first || last < until {
            let message = format!(
                "the chain has the changes of database {} only from {first} to {last}",
                history.name
            );
            return Err(
                Fault::new(ErrorCode::NotCovered, message).hint("choose a period within that time")
            );
        }
        let mut changed = ChangedTables {
            since,
            until,
            names: BTreeSet::new(),
        };
        let is_known = history.walk(&mut changed).await?.is_empty()
            && history.describe_holes(since, until).is_empty();
        let mut names = changed.names;
        for catalog in history
            .windows
            .iter()
            .filter(|it| it.since <= until)
            .map(|it| history.catalog(it.place))
        {
            let all = catalog
                .relations
                .iter()
                .map(|entry| &entry.layout)
                .filter(|it| !is_known && it.handling.has_rows());
            names.extend(
                all.chain(catalog.unlogged_tables())
                    .map(Layout::display_name),
            );
        }
        let names = self.choose(names);
        self.pair_exactly([since, until].map(Cut::Time), &names)
            .await?;
        if self.refused.is_empty() {
            return Ok(());
        }
        let [before, _] = history
            .find_whole_states(&|state| state.time > since)
            .await?;
        let [_, after] = history
            .find_whole_states(&|state| state.time >= until)
            .await?;
        let Some((before, after)) = before.zip(after) else {
            self.refused.values_mut().for_each(|why| {
                why.push_str("; no complete point or backup follows the period yet")
            });
            return Ok(());
        };
        self.around = Some([before.time, after.time]);
        if since.since(before.time).max(after.time.since(until)) > MAX_WIDENING {
            return Ok(());
        }
        self.around = None;
        let first = self.pair_whole([&before, &after]).await?;
        let widened = list(self.pairs[first..].iter().map(|pair| pair.name.clone()));
        if !widened.is_empty() && (before.time, after.time) != (since, until) {
            self.notes.push(format!("the log lacks the rows of {widened}, so all their changes from {} to {} are undone", before.time, after.time));
        }
        Ok(())
    }
}

/// Joins the first items, and counts the others.
pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    let mut items = Vec::from_iter(items);
    if let Some(more @ 1..) = items.len().checked_sub(MAX_NAMED) {
        items.splice(MAX_NAMED.., [format!("and {more} more")]);
    }
    items.join(", ")
}

/// Chooses the only database in the scope, or the only one with a matching table.
fn choose_database<'a, 'b>(
    databases: &'a [DatabaseHistory<'b>],
    undo: &Undo,
) -> Result<&'a DatabaseHistory<'b>, Fault> {
    let mut matching = Vec::new();
    for history in databases {
        let patterns = TablePatterns::new(history, &undo.scope.tables)?;
        let mut layouts = history.list_layouts();
        if undo.commit.is_some() || layouts.any(|it| patterns.has(&it.display_name())) {
            matching.push(history);
        }
    }
    match matching.as_slice() {
        [only] => Ok(only),
        [] => Err(Fault::not_found(format!(
            "the backup has no table {}",
            undo.scope.tables.join(", ")
        ))
        .hint("list its tables with `holdfast backups show`")),
        several => {
            let names = list(several.iter().map(|it| it.name.clone()));
            Err(
                Fault::invalid(format!("several databases have such tables: {names}"))
                    .hint("name one of them"),
            )
        }
    }
}

async fn find_transaction(
    history: &DatabaseHistory<'_>,
    undo: &Undo,
    commit: u64,
) -> Result<TransactionSummary, Fault> {
    let id = TransactionId::Commit(commit);
    let mut filter = ChangeFilter {
        scope: undo.scope.clone(),
        transaction: Some(id),
        kinds: Vec::new(),
        min_rows: 0,
        is_by_size: false,
        limit: 1,
        buckets: 0,
    };
    filter.scope.tables.clear();
    let found = listing::list(std::slice::from_ref(history), &filter)
        .await?
        .transactions
        .pop();
    found
        .map(|it| it.summary)
        .ok_or_else(|| Fault::not_found(format!("the chain has no transaction {id}")))
}

/// Counts what other transactions did to some tables between two whole states.
struct OtherChanges<'a> {
    transaction: &'a TransactionSummary,
    states: [&'a WholeState; 2],
    /// Before the transaction, and after it.
    tables: BTreeMap<String, [RowCounts; 2]>,
}

impl Visitor for OtherChanges<'_> {
    fn needs(&self, part: &Part) -> bool {
        part.overlaps(
            self.states[0].time.minus(MAX_COMMIT_DELAY),
            self.states[1].time,
        )
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        _: &Part,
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
    names: BTreeSet<String>,
}

impl Visitor for ChangedTables {
    fn needs(&self, part: &Part) -> bool {
        part.overlaps(self.since, self.until)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        part: &Part,
    ) -> bool {
        let is_inside = self.since <= part.since && part.until <= self.until;
        self.names
            .extend(others.maxima.keys().filter(|_| is_inside).cloned());
        is_inside
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if listing::is_in_period(&transaction, self.since, self.until) {
            self.names.extend(transaction.tables.into_keys());
        }
    }
}
