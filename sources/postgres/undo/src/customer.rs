//! Narrows an undo to the rows of one customer.
//!
//! The undo compares whole tables as ever. Before any row is sent, each pair is judged in both states, and only the
//! customer's pairs stay. A row that is also another customer's, in either state or since, is left out as a conflict.
//! A row of nobody only comes back, and only as a parent of the customer's rows, or as a child of such a parent.

mod deletions;
mod departed_members;
mod staying_rows;
mod unlinked_tables;

use holdfast_postgres_customer::{
    LinkDoubts, LinkMap, LinkProblem, MissingParents, Owner, OwnerGraph, RowValues, TableBinding,
    TableId,
};
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::transaction_test::TransactionTest;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::changes::{ChangeFilter, ChangeScope, TransactionSummary};
use holdfast_types::undo::{OnConflict, Undo, UndoPart, UndoPlan};
use holdfast_types::{Fault, Timestamp, count_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::UndoTable;
use super::shortfalls::ShortfallKind;
use super::undone_changes::{TableChanges, UndoneChanges};
use super::unnamed_deploys::names_transactions;
use crate::difference::{NumberedPair, Side};

const GOOD_WRITES: &str = "this also takes back the customer's good writes among these changes, such as payments, revoked \
    tokens and erased people; without --kind and other filters, only its deletions are undone";

/// Names a row by the index of its table, and by its pair.
type PairName = (usize, u64);

/// A compared table, and the pairs of it that are undone.
struct CustomerTable {
    table: UndoTable,
    binding: TableBinding,
    kept: BTreeSet<u64>,
}

/// The work on the compared tables. Its methods block.
struct Narrowing {
    map: Arc<LinkMap>,
    /// Whether only the customer's deletions are undone.
    is_of_deletions: bool,
    tables: Vec<CustomerTable>,
    doubts: LinkDoubts,
    /// The number of each table's rows that have changed their owner.
    moved: BTreeMap<TableId, u64>,
    /// The number of each table's new rows that stay, although the updates beside them are set back.
    spared: BTreeMap<TableId, u64>,
    missing: MissingParents<PairName>,
    /// The number of each table's rows that come back only as parents.
    parents: BTreeMap<TableId, u64>,
    /// The number of those that are closed accounts.
    accounts: BTreeMap<TableId, u64>,
    /// The number of each table's rows that stay deleted, although their transactions are undone.
    ended: BTreeMap<TableId, u64>,
}

impl UndoneChanges<'_> {
    /// Finds the links of the undo's customer, if it has one, and excludes the tables that its rows cannot need.
    pub(crate) async fn find_links(&mut self, undo: &Undo) -> Result<(), Fault> {
        if undo.customer.is_empty() {
            return Ok(());
        }
        let choice = undo.customer.read()?;
        if choice.rows.iter().any(|rows| rows.keys.is_empty()) {
            let message = "the undo of a customer never changes a whole table";
            return Err(Fault::invalid(message)
                .hint("give a key with each --for, and undo that table by itself"));
        }
        let map = Box::pin(
            self.history
                .read_links([undo.scope.since, undo.scope.until], &choice),
        )
        .await?;
        let needed = map.list_needed();
        for (name, _) in map
            .list_names()
            .filter(|(_, table)| !needed.contains(table))
        {
            self.excluded.add(name.clone());
        }
        self.links = Some(map);
        Ok(())
    }

    /// Refuses to undo a migration for one customer.
    pub(crate) fn refuse_shared_migration(&self) -> Result<(), Fault> {
        let is_of_rows = |table: &&TableChanges<'_>| {
            matches!(table, TableChanges::States(_) | TableChanges::Steps(_))
        };
        match self.tables.iter().find(|table| !is_of_rows(table)) {
            Some(table) if self.links.is_some() => {
                let message = format!(
                    "a migration has destroyed values of {} for all customers",
                    table.name()
                );
                Err(Fault::precondition(message).hint("undo that transaction without --for"))
            }
            _ => Ok(()),
        }
    }
}

/// Lets a customer's period begin no earlier than the changes that were kept. Returns a note if that moves its start.
pub(crate) fn begin_with_log(history: &JoinedHistory<'_>, undo: &Undo) -> (Undo, Option<String>) {
    let mut undo = undo.clone();
    let first = history.kept_since();
    let is_early = !undo.customer.is_empty()
        && undo.scope.since < first
        && first < undo.scope.until
        && !names_transactions(&undo);
    if !is_early {
        return (undo, None);
    }
    undo.scope.since = first;
    let note =
        format!("the period begins at {first}, because the collection has no earlier changes");
    (undo, Some(note))
}

/// Keeps the rows of the undo's customer, if it has one. `whole` has the later chains too.
pub(crate) async fn narrow_to_customer(
    changes: &UndoneChanges<'_>,
    whole: &JoinedHistory<'_>,
    undo: &Undo,
    tables: Vec<UndoTable>,
    plan: &mut UndoPlan,
) -> Result<Vec<UndoTable>, Fault> {
    let Some(map) = &changes.links else {
        return Ok(tables);
    };
    let env = whole.last().chain.scratch_dirs.env();
    let mut work = Narrowing::new(changes, map, tables, plan);
    let graphs;
    (graphs, work) = env.blocking(move || (work.collect_rows(), work)).await;
    let [before, after] = graphs?;
    let earlier = changes
        .history
        .select_parents(map, undo.scope.since)
        .await?;
    let later = changes
        .history
        .select_parents(map, undo.scope.until)
        .await?;
    // A row may outlast its parent, and a parent may be newer than the start of the chosen transactions.
    let before = before
        .find_parents(&[earlier.list(), later.list()].concat())
        .await?;
    let after = after
        .find_parents(&[later.list(), earlier.list()].concat())
        .await?;
    before.check_named_rows("before or after these changes")?;
    add_link_problems(
        plan,
        [&before, &after]
            .into_iter()
            .flat_map(OwnerGraph::describe_unread),
    );
    work = env
        .blocking(move || work.judge_pairs([before, after]))
        .await?;
    if let Some(judged) = changes.judged.clone() {
        let sparing = move || work.drop_ended(&judged.losses)?.spare_new_rows();
        work = env.blocking(sparing).await?;
    }
    let newest = whole.last().kept_until();
    if undo.scope.until < newest && Box::pin(has_later_changes(whole, map, undo)).await? {
        let overwrites = undo.on_conflict == OnConflict::Overwrite;
        let present;
        (present, work) = env
            .blocking(move || (work.collect_kept(overwrites), work))
            .await;
        let states = whole
            .select_tables(map, &map.list_with_path().collect(), newest)
            .await?;
        let present = present?.find_parents(&states.list()).await?;
        work = env.blocking(move || work.drop_moved(present)).await?;
    }
    work = Box::pin(departed_members::leave_out(
        changes, whole, undo, work, plan,
    ))
    .await?;
    work = env.blocking(move || work.add_missing_parents()).await?;
    work.describe(undo, plan);
    let has_root = work.changes_root();
    Box::pin(unlinked_tables::describe(
        changes,
        undo,
        &work.parents,
        has_root,
        plan,
    ))
    .await?;
    env.blocking(move || work.finish()).await
}

/// Adds those of some doubts about links that a plan does not have yet.
fn add_link_problems(plan: &mut UndoPlan, problems: impl IntoIterator<Item = LinkProblem>) {
    for LinkProblem {
        table,
        what,
        remedy,
    } in problems
    {
        let shortfall = ShortfallKind::Links.of(&table, format!("{table}: {what}"), remedy);
        if !plan.shortfalls.contains(&shortfall) {
            plan.shortfalls.push(shortfall);
        }
    }
}

/// Whether a transaction after the undone ones may have given a row to another customer.
async fn has_later_changes(
    whole: &JoinedHistory<'_>,
    map: &LinkMap,
    undo: &Undo,
) -> Result<bool, Fault> {
    let filter = ChangeFilter::of(ChangeScope {
        database: None,
        tables: Vec::new(),
        since: undo.scope.until,
        until: Timestamp::MAX,
    });
    let has_path = |printed: &String| {
        let mut tables = QualifiedName::list_readings(printed).map(|name| map.find_named(&name));
        tables.any(|table| table.is_none_or(|table| map.has_path(table)))
    };
    let mut is_found = false;
    let mut look =
        |transaction: TransactionSummary| is_found |= transaction.tables.keys().any(has_path);
    TransactionTest::new(whole, &filter)?
        .pass_all(whole, &mut look)
        .await?;
    Ok(is_found)
}

impl Narrowing {
    fn new(
        changes: &UndoneChanges<'_>,
        map: &Arc<LinkMap>,
        tables: Vec<UndoTable>,
        plan: &mut UndoPlan,
    ) -> Self {
        let mut bound = Vec::new();
        for table in tables {
            match TableBinding::with_columns(map, &table.stored, &table.columns.columns) {
                Some(binding) => bound.push(CustomerTable {
                    table,
                    binding,
                    kept: BTreeSet::new(),
                }),
                None => {
                    let why = "the backup has none of its links at the end of the changes";
                    plan.shortfalls
                        .push(changes.describe_refusal(&table.live.name, why));
                }
            }
        }
        Self {
            map: Arc::clone(map),
            is_of_deletions: changes.judged.is_some(),
            tables: bound,
            doubts: LinkDoubts::default(),
            moved: BTreeMap::new(),
            spared: BTreeMap::new(),
            missing: MissingParents::default(),
            parents: BTreeMap::new(),
            accounts: BTreeMap::new(),
            ended: BTreeMap::new(),
        }
    }

    /// Returns a graph of the changed rows for each state.
    fn collect_rows(&mut self) -> Result<[OwnerGraph; 2], Fault> {
        let mut graphs = Side::BOTH.map(|_| OwnerGraph::new(&self.map));
        graphs[0].want_named_rows()?;
        for own in self
            .tables
            .iter_mut()
            .filter(|own| self.map.has_path(own.binding.table()))
        {
            own.table.difference.pass_pairs(&mut |pair| {
                let [before, after] = Side::BOTH.map(|side| pair.row(side));
                // A deleted row still says whose its orphans are.
                for (graph, row) in graphs.iter_mut().zip([before.or(after), after.or(before)]) {
                    graph.add_row(&mut own.binding, &RowValues::of(row.unwrap_or_default()))?;
                }
                Ok(())
            })?;
        }
        Ok(graphs)
    }

    fn judge_pairs(mut self, mut graphs: [OwnerGraph; 2]) -> Result<Self, Fault> {
        for graph in &mut graphs {
            graph.solve();
            self.doubts.note_ownerless_parents(graph);
        }
        let judge = |binding: &mut TableBinding, pair: &NumberedPair| {
            let mut judge_in = |state: Side, side| {
                let row = pair.row(side).map(RowValues::of);
                row.map(|row| graphs[state as usize].judge(binding, &row))
            };
            let before = judge_in(Side::Before, Side::Before).unwrap_or_default();
            let after = judge_in(Side::After, Side::After).or_else(|| {
                // The parent of a deleted row may have gone to another customer.
                judge_in(Side::After, Side::Before)
                    .filter(|owner| before == Owner::Customer && *owner == Owner::Another)
            });
            [before, after.unwrap_or_default()]
        };
        // A row that got another key or partition has several pairs.
        let mut groups: BTreeMap<u64, Owner> = BTreeMap::new();
        for own in self
            .tables
            .iter_mut()
            .filter(|own| own.table.difference.has_groups)
        {
            own.table.difference.pass_pairs(&mut |pair| {
                let [before, after] = judge(&mut own.binding, &pair);
                let owner = groups.entry(pair.group()).or_default();
                *owner = owner.join(before).join(after);
                Ok(())
            })?;
        }
        groups.remove(&0);
        for own in self
            .tables
            .iter_mut()
            .filter(|own| self.map.has_path(own.binding.table()))
        {
            own.table.difference.pass_pairs(&mut |pair| {
                let owners = judge(&mut own.binding, &pair);
                let find_row = |owner| {
                    let mut sides = Side::BOTH
                        .into_iter()
                        .filter(|side| owners[*side as usize] == owner);
                    sides.find_map(|side| Some((side, RowValues::of(pair.row(side)?))))
                };
                let owner = groups.get(&pair.group()).copied();
                match (
                    owner.unwrap_or(owners[0].join(owners[1])),
                    find_row(Owner::Disputed),
                ) {
                    (Owner::Customer, _) => own.kept.extend([pair.number]),
                    (Owner::Another, _) => {
                        match Side::BOTH.map(|side| pair.row(side).map(RowValues::of)) {
                            [Some(old), None] => self.doubts.note_deleted_neighbour(
                                &graphs[0],
                                &mut own.binding,
                                &old,
                            ),
                            [Some(old), Some(new)] => self.doubts.note_detached_neighbour(
                                &graphs[0],
                                &mut own.binding,
                                [&old, &new],
                            ),
                            [None, _] => {}
                        }
                    }
                    (Owner::Nobody, _) => {
                        if let Some((_, row)) = find_row(Owner::Nobody) {
                            self.doubts.note_ownerless(&mut own.binding, &row);
                        }
                    }
                    (Owner::Disputed, Some((side, row))) => {
                        self.doubts.add_disputed_row(
                            &graphs[side as usize],
                            &mut own.binding,
                            &row,
                        );
                    }
                    (Owner::Disputed, None) => {
                        *self.moved.entry(own.binding.table()).or_default() += 1
                    }
                }
                Ok(())
            })?;
        }
        self.list_deleted(&graphs[0])?;
        Ok(self)
    }

    /// Remembers the deleted rows that were nobody's.
    fn list_deleted(&mut self, before: &OwnerGraph) -> Result<(), Fault> {
        for (place, own) in self.tables.iter_mut().enumerate() {
            if own.table.difference.counts.deleted == 0 {
                continue;
            }
            own.table.difference.pass_pairs(&mut |pair| {
                if let [Some(row), None] = Side::BOTH.map(|side| pair.row(side).map(RowValues::of))
                    && pair.group() == 0
                    && before.judge(&mut own.binding, &row) == Owner::Nobody
                {
                    self.missing
                        .add_deleted((place, pair.number), &mut own.binding, &row);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn changes_root(&self) -> bool {
        let mut tables = self.tables.iter();
        tables.any(|own| self.map.is_root(own.binding.table()) && !own.kept.is_empty())
    }

    /// Returns a graph that wants the present state of the kept rows.
    fn collect_kept(&mut self, overwrites: bool) -> Result<OwnerGraph, Fault> {
        let mut graph = OwnerGraph::new(&self.map);
        for own in &mut self.tables {
            own.pass_kept(&mut |binding, pair| {
                let after = pair.row(Side::After);
                let row = RowValues::of(after.or(pair.row(Side::Before)).unwrap_or_default());
                graph.want_successor(binding, &row, overwrites || after.is_some())
            })?;
        }
        Ok(graph)
    }

    /// Leaves out the rows that another customer has got since the changes.
    fn drop_moved(mut self, mut present: OwnerGraph) -> Result<Self, Fault> {
        present.solve();
        for own in &mut self.tables {
            let mut moved = BTreeSet::new();
            own.pass_kept(&mut |binding, pair| {
                let row = pair.row(Side::After).or(pair.row(Side::Before));
                if matches!(
                    present.judge_successor(binding, &RowValues::of(row.unwrap_or_default())),
                    Owner::Another | Owner::Disputed
                ) {
                    moved.insert(pair.number);
                }
                Ok(())
            })?;
            if !moved.is_empty() {
                *self.moved.entry(own.binding.table()).or_default() += moved.len() as u64;
                own.kept = &own.kept - &moved;
            }
        }
        Ok(self)
    }

    fn add_missing_parents(mut self) -> Result<Self, Fault> {
        let mut missing = std::mem::take(&mut self.missing);
        for own in &mut self.tables {
            own.pass_kept(&mut |binding, pair| {
                if let Some(row) = pair.row(Side::Before) {
                    missing.add_child(binding, &RowValues::of(row), self.is_of_deletions);
                }
                Ok(())
            })?;
        }
        for parent in missing.finish() {
            let (place, number) = parent.name;
            let own = &mut self.tables[place];
            own.kept.insert(number);
            *self.parents.entry(own.binding.table()).or_default() += 1;
            if parent.is_closed_account {
                *self.accounts.entry(own.binding.table()).or_default() += 1;
            }
        }
        Ok(self)
    }

    fn describe(&self, undo: &Undo, plan: &mut UndoPlan) {
        let map = &self.map;
        plan.paths = map
            .list_tables()
            .into_iter()
            .map(|table| map.describe_path(table))
            .collect();
        plan.notes.extend(self.doubts.describe_neighbours(map));
        plan.notes.extend(map.list_skipped_links());
        let is_of_all = undo.part != UndoPart::Deletions && !names_transactions(undo);
        if is_of_all && self.tables.iter().any(|own| !own.kept.is_empty()) {
            plan.notes.push(GOOD_WRITES.to_owned());
        }
        for own in self
            .tables
            .iter()
            .filter(|own| map.has_path(own.binding.table()))
        {
            let table = own.binding.table();
            let counts = own.table.difference.counts;
            let has_reshaped = !own.kept.is_empty() && counts.deleted + counts.inserted > 0;
            if has_reshaped {
                add_link_problems(plan, map.find_nested_set(table));
            }
            add_link_problems(plan, map.list_doubts(table, true));
        }
        plan.notes.extend(self.parents.iter().map(|(table, rows)| {
            let table = map.show_table(*table);
            format!("the customer's rows, or their parents, need {} of {table}, which belong to no customer and come back too", count_of(rows, "row"))
        }));
        self.describe_staying(plan);
        add_link_problems(plan, self.doubts.describe_unfollowed(map));
        add_link_problems(plan, self.doubts.describe_disputes(map, "not undone"));
        let moved = self.moved.iter().map(|(table, rows)| LinkProblem {
            table: map.show_table(*table),
            what: format!(
                "{} not undone, whose owner has changed between this customer and another",
                count_of(rows, "row")
            ),
            remedy: "naming both in --for undoes the changes of both".to_owned(),
        });
        add_link_problems(plan, moved);
    }

    /// Returns the tables with rows to undo.
    fn finish(self) -> Result<Vec<UndoTable>, Fault> {
        let mut tables = Vec::new();
        for CustomerTable {
            mut table, kept, ..
        } in self.tables
        {
            if !kept.is_empty() {
                table.difference = table
                    .difference
                    .keep_pairs(&kept, table.columns.has_key())?;
                tables.push(table);
            }
        }
        Ok(tables)
    }
}

type KeptSink<'a> = &'a mut dyn FnMut(&mut TableBinding, &NumberedPair) -> Result<(), Fault>;

impl CustomerTable {
    fn pass_kept(&mut self, take: KeptSink<'_>) -> Result<(), Fault> {
        if self.kept.is_empty() {
            return Ok(());
        }
        self.table.difference.pass_pairs(&mut |pair| {
            if self.kept.contains(&pair.number) {
                take(&mut self.binding, &pair)?;
            }
            Ok(())
        })
    }
}
