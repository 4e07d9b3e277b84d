//! Finds the changes that an undo takes back, and the tables that they are in.

use holdfast_postgres_customer::LinkMap;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::customers::CommitOwners;
use holdfast_postgres_history::live_database::LiveDatabase;
use holdfast_postgres_history::patterns::TablePatterns;
use holdfast_postgres_history::states::WholeState;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::course::Courses;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_schema::HIDDEN;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_postgres_state::moment::TableStates;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::undo::{Undo, UndoPart};
use holdfast_types::{ErrorCode, Fault, RowSum, Shortfall, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::dropped_columns::DroppedColumns;
use super::last_commits::LastCommits;
use super::lost_columns::LostColumns;
use super::moves::Commits;
use super::shortfalls::ShortfallKind;
use super::state_pairs::TablePair;
use super::table_names::TableNames;
use super::transaction_set::{ChosenTransactions, TableSteps};
use super::unlogged_tables::list_unlogged;

/// The number of tables that a message names.
const MAX_NAMED: usize = 20;

/// What remains for a table that is too new.
pub(crate) const NO_EARLIER_ROWS: &str = "the last backup or complete point before the changes has no table of that name, so mend the rows by hand";

/// The source of a table's rows before and after the changes.
pub(crate) enum TableChanges<'a> {
    /// Two states of the table are compared.
    States(TablePair<'a>),
    /// The logged changes of the chosen transactions are added up.
    Steps(TableSteps<'a>),
    /// The user has named dropped columns.
    Columns(Box<DroppedColumns<'a>>),
    /// An undone migration has dropped or rewritten columns.
    Lost(Box<LostColumns<'a>>),
    /// An undone migration has dropped the table, and its restore lacks the last commits.
    Restored(Box<LastCommits<'a>>),
}

impl TableChanges<'_> {
    pub(crate) fn name(&self) -> &QualifiedName {
        match self {
            Self::States(pair) => &pair.name,
            Self::Steps(steps) => &steps.name,
            Self::Columns(columns) => &columns.name,
            Self::Lost(lost) => &lost.name,
            Self::Restored(table) => &table.name,
        }
    }

    pub(crate) fn oid(&self) -> Oid {
        match self {
            Self::States(pair) => pair.oid,
            Self::Steps(steps) => steps.layout().oid,
            Self::Columns(columns) => columns.layout().oid,
            Self::Lost(lost) => lost.layout.oid,
            Self::Restored(table) => table.layout.oid,
        }
    }
}

/// The changes to undo in one database.
pub(crate) struct UndoneChanges<'a> {
    pub(crate) history: JoinedHistory<'a>,
    pub(crate) names: TableNames,
    pub(crate) tables: Vec<TableChanges<'a>>,
    /// The transactions, as far as the log has them.
    pub(crate) commits: Commits,
    /// The first and the last of them, unless they are a whole period.
    pub(crate) ends: Option<Box<[TransactionSummary; 2]>>,
    /// What a list or filters have chosen.
    pub(crate) chosen: Option<ChosenTransactions>,
    /// The tables that cannot be undone, each with the reason.
    pub(crate) refused: BTreeMap<QualifiedName, String>,
    /// Describes the changes that the request covers or may cover, but that are not undone.
    pub(crate) lacks: Vec<String>,
    /// The same for the rows that two states of a table cannot give, because other transactions changed them too.
    pub(crate) shared_rows: BTreeMap<QualifiedName, Shortfall>,
    pub(crate) notes: Vec<String>,
    /// The tables in which changes just outside the period would be undone too.
    pub(crate) widened: BTreeMap<QualifiedName, Shortfall>,
    pub(crate) included: TablePatterns,
    pub(crate) excluded: TablePatterns,
    /// All tables that were or may have been changed.
    pub(crate) changed: BTreeSet<QualifiedName>,
    /// The changed tables that the request neither chooses nor excludes.
    pub(crate) left_out: BTreeSet<QualifiedName>,
    /// For a transaction, the tables that the log cannot show and that it may have changed, unless they
    /// are excluded.
    pub(crate) unlogged: BTreeSet<QualifiedName>,
    /// The refused or unlogged tables that the last whole state before the changes lacks.
    pub(crate) too_new: BTreeSet<QualifiedName>,
    /// The times of the whole states around a transaction.
    pub(crate) around: Option<[Timestamp; 2]>,
    /// For a list or filters, the commits from the first change of each table's rows to the last.
    pub(crate) changed_commits: BTreeMap<QualifiedName, Range<WalPosition>>,
    /// The tables and numbers of the columns that undone migrations have added in the place of others. They keep
    /// their values, because the application may use them.
    pub(crate) added_columns: BTreeSet<(Oid, i16)>,
    /// Whether the next complete point would let the undo do more.
    pub(crate) awaits_point: bool,
    /// For the undo of a customer, how the tables belong to it.
    pub(crate) links: Option<Arc<LinkMap>>,
    /// For the undo of a customer's deletions, whose rows the transactions of the period have changed.
    pub(crate) judged: Option<Arc<CommitOwners>>,
}

impl<'a> UndoneChanges<'a> {
    /// Finds the changes that `undo` asks for. `live` evaluates the condition of a row filter.
    pub(crate) async fn find(
        history: JoinedHistory<'a>,
        names: TableNames,
        undo: &Undo,
        live: LiveDatabase<'_>,
    ) -> Result<Self, Fault> {
        let mut own = Self {
            tables: Vec::new(),
            commits: Commits::default(),
            ends: None,
            chosen: None,
            refused: BTreeMap::new(),
            lacks: Vec::new(),
            shared_rows: BTreeMap::new(),
            notes: Vec::new(),
            widened: BTreeMap::new(),
            included: TablePatterns::new(&history, &undo.scope.tables)?,
            excluded: TablePatterns::new(&history, &undo.exclude_tables)?,
            changed: BTreeSet::new(),
            left_out: BTreeSet::new(),
            unlogged: BTreeSet::new(),
            too_new: BTreeSet::new(),
            around: None,
            changed_commits: BTreeMap::new(),
            added_columns: BTreeSet::new(),
            awaits_point: false,
            links: None,
            judged: None,
            history,
            names,
        };
        Box::pin(own.find_links(undo)).await?;
        let scope = &undo.scope;
        match (undo.commit, &undo.part) {
            (Some(commit), _) => Box::pin(own.pair_transaction(undo, commit)).await?,
            (None, UndoPart::Whole) => Box::pin(own.pair_period(scope.since, scope.until)).await?,
            (None, UndoPart::Transactions(choice)) => {
                Box::pin(own.choose_set(scope, choice, None, live)).await?
            }
            (None, UndoPart::Deletions) => Box::pin(own.choose_deletions(scope, live)).await?,
            (None, UndoPart::DroppedColumns(names)) => Box::pin(own.find_dropped(names)).await?,
        }
        Ok(own)
    }

    /// Refuses a period that the chains do not reach.
    pub(crate) fn check_period(&self, since: Timestamp, until: Timestamp) -> Result<(), Fault> {
        let first = self.history.first().catalog(0).ended_at;
        let last = self.history.reaching(until).kept_until();
        if since < first || last < until {
            let name = &self.history.last().name;
            let message = format!(
                "the collection has the changes of database {name} only from {first} to {last}"
            );
            return Err(
                Fault::new(ErrorCode::NotCovered, message).hint("choose a period within that time; changes before a move or a promotion need an end before it, with --until")
            );
        }
        Ok(())
    }

    /// Records the tables that were changed, and returns those to undo.
    pub(crate) fn choose(
        &mut self,
        mut changed: BTreeSet<QualifiedName>,
    ) -> BTreeSet<QualifiedName> {
        // The truncation of a partitioned table names it too, but only its partitions have rows.
        let layouts = self.history.list_layouts();
        let (stored, empty): (Vec<_>, Vec<_>) =
            layouts.partition(|layout| layout.handling.has_rows());
        let stored: BTreeSet<_> = stored.into_iter().map(Layout::qualified_name).collect();
        for name in empty
            .into_iter()
            .map(Layout::qualified_name)
            .filter(|name| !stored.contains(name))
        {
            changed.remove(&name);
        }
        changed.retain(|name| !name.schema.starts_with(HIDDEN));
        let names = changed
            .iter()
            .filter(|name| !self.excluded.has(name))
            .cloned();
        let (chosen, left_out) = names.partition(|name| self.included.selects(name));
        self.left_out = left_out;
        self.changed = changed;
        chosen
    }

    /// Fails with one error that names the tables that cannot be undone.
    pub(crate) fn refuse(&self, refused: &BTreeMap<QualifiedName, String>) -> Result<(), Fault> {
        if refused.is_empty() {
            return Ok(());
        }
        let named = list(
            refused
                .iter()
                .map(|(table, why)| format!("{table} ({why})")),
        );
        let message = format!("cannot undo the changes of these tables exactly: {named}");
        let hint = if refused.keys().all(|table| self.too_new.contains(table)) {
            format!("exclude them; {NO_EARLIER_ROWS}")
        } else {
            let period = self.offer_period("their");
            format!("exclude them and restore them beside the live ones{period}")
        };
        Err(Fault::new(ErrorCode::NotCovered, message).hint(hint))
    }

    /// Describes a table that cannot be undone, while others can.
    pub(crate) fn describe_refusal(&self, table: &QualifiedName, why: &str) -> Shortfall {
        let remedy = if self.too_new.contains(table) {
            NO_EARLIER_ROWS.to_owned()
        } else {
            format!(
                "restore it beside the live table{}",
                self.offer_period("its")
            )
        };
        ShortfallKind::Rows.of(table, format!("{table} is not undone: {why}"), remedy)
    }

    fn offer_period(&self, whose: &str) -> String {
        self.around.map_or(String::new(), |[since, until]| {
            format!(" with `--as-of {since}`, and copy the values that you need; that restore lacks all later writes, and an undo of {whose} changes since {since} and until {until} would also take back every good write of that time")
        })
    }

    /// Finds the unlogged tables that differ between the whole states around some transactions, or that
    /// those lack.
    pub(crate) async fn find_unlogged_changes(
        &mut self,
        first: &TransactionSummary,
        last: &TransactionSummary,
    ) -> Result<(), Fault> {
        let catalogs = self
            .history
            .histories()
            .iter()
            .map(|history| history.newest());
        let unlogged = catalogs
            .flat_map(DatabaseCatalog::unlogged_tables)
            .map(Layout::qualified_name);
        let windows = self
            .history
            .histories()
            .iter()
            .flat_map(|history| &history.windows);
        let courses = windows.filter_map(|window| window.courses.as_deref());
        let [start, end] = [first, last].map(|own| WalPosition(own.commit.unwrap_or_default()));
        let commits = start..end.plus(1);
        let unseen = Box::pin(list_unlogged(&self.history, &commits)).await?;
        // A table that became unlogged after the transactions, or was published just before, has its changes
        // in the log.
        let unkept = courses
            .flat_map(Courses::list_unkept)
            .chain(unseen)
            .filter(|name| !self.changed.contains(name));
        self.unlogged = unlogged
            .chain(unkept)
            .filter(|name| !self.excluded.has(name) && !name.schema.starts_with(HIDDEN))
            .collect();
        if self.unlogged.is_empty() {
            return Ok(());
        }
        let [older, newer] =
            [first, last].map(|transaction| self.history.reaching(transaction.time));
        let [before, _] = older.find_whole_states(&|state| state.has(first)).await?;
        let [_, after] = newer.find_whole_states(&|state| state.has(last)).await?;
        let Some((before, after)) = before.zip(after) else {
            return Ok(());
        };
        let is_wanted = |layout: &Layout| self.unlogged.contains(&layout.qualified_name());
        let earlier = older.select_whole(&before, &is_wanted).await?;
        self.too_new.extend(list_absent(&earlier, &self.unlogged));
        let before = self.sum_unlogged(older, &before).await?;
        let after = self.sum_unlogged(newer, &after).await?;
        self.unlogged.retain(|name| {
            before
                .get(name)
                .is_none_or(|sum| after.get(name) != Some(sum))
        });
        Ok(())
    }

    async fn sum_unlogged(
        &self,
        history: &DatabaseHistory<'_>,
        whole: &WholeState,
    ) -> Result<BTreeMap<QualifiedName, RowSum>, Fault> {
        let is_wanted = |layout: &Layout| self.unlogged.contains(&layout.qualified_name());
        let state = history.select_whole(whole, &is_wanted).await?.state;
        let mut sums = BTreeMap::new();
        for relation in &state.relations {
            let table = history.open_table(&state, relation).await?;
            let forms = RowForms::new(&relation.layout, |column| {
                ValueShape::of_column(column, None)
            });
            if let Ok(sum) = table.sum(forms, history.chain.layer_reader).await? {
                sums.insert(relation.layout.qualified_name(), sum.stored);
            }
        }
        Ok(sums)
    }
}

/// Returns those of `names` that a state has no table for.
pub(crate) fn list_absent(
    states: &TableStates,
    names: &BTreeSet<QualifiedName>,
) -> BTreeSet<QualifiedName> {
    let mut absent = names.clone();
    for relation in &states.state.relations {
        absent.remove(&relation.layout.qualified_name());
    }
    absent.retain(|name| !states.gaps.contains_key(name));
    absent
}

/// Joins the first items, and counts the others.
pub(crate) fn list(items: impl Iterator<Item = impl ToString>) -> String {
    let mut items: Vec<_> = items.map(|item| item.to_string()).collect();
    if let Some(more @ 1..) = items.len().checked_sub(MAX_NAMED) {
        items.splice(MAX_NAMED.., [format!("and {more} more")]);
    }
    items.join(", ")
}

/// Chooses the only database in the scope, or the only one with a matching table. It leaves out the chains
/// that begin after the changes.
pub(crate) fn choose_database<'a>(
    chains: &'a [Vec<DatabaseHistory<'a>>],
    undo: &Undo,
) -> Result<JoinedHistory<'a>, Fault> {
    let has_begun = |chain: &Vec<DatabaseHistory<'_>>| {
        chain
            .iter()
            .any(|database| database.catalog(0).ended_at <= undo.scope.until)
    };
    let chains = &chains[..chains
        .iter()
        .rposition(has_begun)
        .map_or(chains.len(), |last| last + 1)];
    // A database that was dropped and made again is another one.
    let mut matching = BTreeMap::new();
    for history in chains.iter().flatten() {
        let patterns = TablePatterns::new(&JoinedHistory::of(history), &undo.scope.tables)?;
        let mut layouts = history.list_layouts();
        if undo.scope.database.is_some()
            || layouts.any(|layout| patterns.selects(&layout.qualified_name()))
        {
            matching.insert(history.name.clone(), history);
        }
    }
    let choice = undo.customer.read()?;
    if matching
        .values()
        .any(|history| history.may_have_customer(&choice))
    {
        matching.retain(|_, history| history.may_have_customer(&choice));
    }
    match matching.values().collect::<Vec<_>>().as_slice() {
        [only] => Ok(JoinedHistory::join(only, chains).starting_at(undo.scope.since)),
        [] => Err(Fault::not_found(format!(
            "the backup has no table {}",
            undo.scope.tables.join(", ")
        ))
        .hint("list its tables with `holdfast backups show`")),
        _ => {
            let names = list(matching.into_keys());
            Err(
                Fault::invalid(format!("several databases have such tables: {names}"))
                    .hint("name one of them"),
            )
        }
    }
}
