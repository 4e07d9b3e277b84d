//! Finds a customer's links and parents at a moment of the history, and the transactions that changed its rows.

use holdfast_postgres_customer::{
    LinkMap, LinkSurvey, LossSearch, Losses, Owner, OwnerGraph, RowValues, StoredState,
    TableBinding, TableId,
};
use holdfast_postgres_schema::Archive;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_state::DatabaseState;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::customer::CustomerChoice;
use holdfast_types::{Fault, Millis, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::availability::Availability::{Available, Unavailable};
use crate::chains::JoinedHistory;
use crate::states::Cut;
use crate::stretches::TableStretches;
use crate::trails::RowTrails;
use crate::transaction_test::{ChangedRanges, TransactionTest};
use crate::windows::DatabaseHistory;

/// The tables that decide whose rows are, at one moment.
#[derive(Default)]
pub struct ParentStates<'a>(Vec<(&'a DatabaseHistory<'a>, DatabaseState)>);

/// Whose rows some transactions have changed.
#[derive(Debug, Default)]
pub struct CommitOwners {
    pub owners: BTreeMap<u64, Owner>,
    /// A note for each table of which some changes could not be judged.
    pub unread: Vec<String>,
    /// The named keys that no row had in that time.
    pub missing_keys: Vec<String>,
    pub losses: Losses,
    /// The commits that changed a row whose type column names no known table, or one whose own links are in doubt.
    pub untyped: BTreeSet<u64>,
    /// The printed names of the tables in `unread`.
    pub unread_tables: BTreeSet<String>,
}

impl<'a> DatabaseHistory<'a> {
    /// Whether the database may have the customer's table.
    pub fn may_have_customer(&self, choice: &CustomerChoice) -> bool {
        self.list_layouts()
            .any(|layout| choice.may_have_root(&layout.name))
    }
}

impl<'a> JoinedHistory<'a> {
    /// Finds the links that the database had at the first whole state from the end of a period on, or else at the
    /// last. It checks them against the rows at both ends.
    pub async fn read_links(
        &self,
        [since, time]: [Timestamp; 2],
        choice: &CustomerChoice,
    ) -> Result<Arc<LinkMap>, Fault> {
        let history = self.reaching(time);
        let [before, after] = history
            .find_whole_states(&|state| state.time >= time)
            .await?;
        let state = after
            .or(before)
            .ok_or_else(|| Fault::internal("a chain has no layer"))?;
        let layer = history.read_catalog(&state).await?;
        let reading = history
            .chain
            .layer_reader
            .blob(layer.layer, &layer.catalog.schema);
        let archive = Archive::parse(&reading.await?)?;
        let layouts = layer.catalog.relations.iter().map(|entry| &entry.layout);
        let layouts = layouts.filter(|layout| layout.handling.has_rows());
        let survey = LinkSurvey::new(layouts, &archive, choice)?;
        let mut states = ParentStates::default();
        if !survey.is_empty() {
            let map = survey.map();
            let tables = map.list_tables().into_iter().collect();
            for end in [since, time] {
                states
                    .0
                    .extend(self.select_tables(map, &tables, end).await?.0);
            }
        }
        Box::pin(survey.run(&states.list())).await
    }

    /// Selects the tables that decide whose rows are.
    pub async fn select_parents(
        &self,
        map: &LinkMap,
        time: Timestamp,
    ) -> Result<ParentStates<'a>, Fault> {
        self.select_tables(map, &map.list_deciding_parents(), time)
            .await
    }

    /// Selects some tables at a time. A table that is not known at that time comes from the whole states around it.
    pub async fn select_tables(
        &self,
        map: &LinkMap,
        parents: &BTreeSet<TableId>,
        time: Timestamp,
    ) -> Result<ParentStates<'a>, Fault> {
        let history = self.reaching(time);
        let time = time
            .min(history.kept_until())
            .max(history.catalog(0).ended_at);
        let is_parent = |layout: &Layout| {
            map.find_table(layout)
                .is_some_and(|table| parents.contains(&table))
        };
        let mut states = ParentStates::default();
        let mut known = BTreeSet::new();
        if let Some(exact) = history.select_at(Cut::Time(time), &is_parent).await? {
            known.extend(
                exact
                    .state
                    .relations
                    .iter()
                    .map(|relation| relation.layout.oid),
            );
            states.0.push((history, exact.state));
        }
        let is_lacking = |layout: &Layout| {
            layout.handling.has_rows() && is_parent(layout) && !known.contains(&layout.oid)
        };
        if self
            .list_layouts()
            .chain(map.list_layouts())
            .any(is_lacking)
        {
            let around = history
                .find_whole_states(&|state| state.time > time)
                .await?;
            for whole in around.iter().flatten() {
                states.0.push((
                    history,
                    history.select_whole(whole, &is_lacking).await?.state,
                ));
            }
        }
        Ok(states)
    }

    /// Finds out whose rows each transaction that passes a test has changed.
    pub async fn judge_commits(
        &self,
        map: &Arc<LinkMap>,
        test: &TransactionTest<'_>,
    ) -> Result<CommitOwners, Fault> {
        let mut judged = CommitOwners::default();
        let reading = self.read_steps(map, test, &mut judged.unread_tables);
        let (mut tables, times) = Box::pin(reading).await?;
        judged
            .unread
            .extend(judged.unread_tables.iter().map(|name| {
                format!(
                    "the log lacks some changed rows of {name}, so it is unknown whose they were"
                )
            }));
        let env = self.last().chain.scratch_dirs.env();
        let mut graph = OwnerGraph::new(map);
        let collecting = move || {
            graph.want_named_rows()?;
            for (binding, trails) in &mut tables {
                pass_changes(trails, &mut |_, rows| {
                    rows.into_iter()
                        .flatten()
                        .try_for_each(|row| graph.add_row(binding, row))
                })?;
            }
            Ok::<_, Fault>((graph, tables))
        };
        (graph, tables) = env.blocking(collecting).await?;
        let scope = &test.filter.scope;
        let since = times
            .values()
            .min()
            .map_or(scope.since, |first| first.minus(Millis(1)));
        let until = times.values().max().copied().unwrap_or(scope.until);
        let later = self.select_parents(map, until).await?;
        let earlier = self.select_parents(map, since).await?;
        let mut graph = graph
            .find_parents(&[later.list(), earlier.list()].concat())
            .await?;
        judged
            .unread
            .extend(graph.describe_unread().iter().map(ToString::to_string));
        judged.missing_keys = graph
            .list_missing_keys()
            .into_iter()
            .map(str::to_owned)
            .collect();
        let mut search = LossSearch::new(map);
        let judging = move || {
            graph.solve();
            for (binding, trails) in &mut tables {
                pass_changes(trails, &mut |commit, rows| {
                    let owner = judged.owners.entry(commit).or_default();
                    for row in rows.into_iter().flatten() {
                        *owner = owner.join(graph.judge(binding, row));
                        if binding.find_unknown_type(row).is_some()
                            || binding.find_doubted_parent(row).is_some()
                        {
                            judged.untyped.insert(commit);
                        }
                    }
                    if owner.has_customer() {
                        search.add_change(&graph, binding, commit, rows);
                    }
                    Ok(())
                })?;
            }
            judged.losses = search.finish(&times);
            Ok(judged)
        };
        env.blocking(judging).await
    }

    /// Reads the changes of the tables with a path. Also returns the time of each commit.
    async fn read_steps(
        &self,
        map: &Arc<LinkMap>,
        test: &TransactionTest<'_>,
        lacking: &mut BTreeSet<String>,
    ) -> Result<
        (
            Vec<(TableBinding, RowTrails)>,
            Arc<BTreeMap<u64, Timestamp>>,
        ),
        Fault,
    > {
        let has_path = |printed: &str| {
            let mut tables =
                QualifiedName::list_readings(printed).filter_map(|name| map.find_named(&name));
            tables.any(|table| map.has_path(table))
        };
        let mut ranges = ChangedRanges::default();
        let mut commits = BTreeMap::new();
        let mut note = |transaction: TransactionSummary| {
            ranges.add(&transaction);
            match transaction.commit {
                Some(commit) => commits.extend([(commit, transaction.time)]),
                None => {
                    lacking.extend(transaction.tables.into_keys().filter(|name| has_path(name)))
                }
            }
        };
        test.pass_all(self, &mut note).await?;
        let commits = Arc::new(commits);
        let mut oids: BTreeMap<String, BTreeSet<Oid>> = BTreeMap::new();
        for layout in self.list_layouts().chain(map.list_layouts()) {
            if map
                .find_table(layout)
                .is_some_and(|table| map.has_path(table))
                && layout.handling.has_rows()
            {
                oids.entry(layout.display_name())
                    .or_default()
                    .insert(layout.oid);
            }
        }
        let mut tables = Vec::new();
        for (name, range) in &ranges.0 {
            for oid in oids.get(name).into_iter().flatten() {
                let stretches = TableStretches::find(self, *oid, range).await?;
                if !stretches.cover(range) {
                    lacking.insert(name.clone());
                }
                for stretch in &stretches.0 {
                    let commits = Arc::clone(&commits);
                    match stretch
                        .read(Arc::new(move |commit| commits.contains_key(&commit.0)))
                        .await?
                    {
                        Available(trails) => {
                            tables.extend(
                                TableBinding::of(map, stretch.layout())
                                    .map(|binding| (binding, trails)),
                            );
                        }
                        Unavailable(_) => lacking.extend([name.clone()]),
                    }
                }
            }
        }
        Ok((tables, commits))
    }
}

type ChangeSink<'a> = &'a mut dyn FnMut(u64, [Option<&RowValues<'_>>; 2]) -> Result<(), Fault>;

/// Passes on the commit of each change, with its old and its new row. Blocking.
fn pass_changes(trails: &RowTrails, take: ChangeSink<'_>) -> Result<(), Fault> {
    trails.pass_steps(&mut |step| {
        let rows = [&step.old, &step.new]
            .map(|version| Some(RowValues::of(version.as_ref()?.row.bytes())));
        take(step.position.commit.0, rows.each_ref().map(Option::as_ref))
    })
}

impl ParentStates<'_> {
    /// Lists the states in the order in which they are searched.
    pub fn list(&self) -> Vec<StoredState<'_>> {
        let describe = |(history, state)| StoredState {
            state,
            lookup: DatabaseHistory::row_lookup(history),
        };
        self.0
            .iter()
            .map(|(history, state)| describe((*history, state)))
            .collect()
    }
}
