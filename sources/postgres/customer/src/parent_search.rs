//! Reads the rows that a graph wants from a backup, by their keys where it can.

use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_state::table_rows::{FilledSink, fill};
use holdfast_postgres_state::{
    DatabaseState, KeySet, RowBlock, RowLookup, SelectedRelation, StateTable, TableItem,
};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::key_form::to_stored;
use crate::link_map::{LinkMap, TableId, TargetId};
use crate::owners::{KeyId, OwnerGraph, RowFacts};
use crate::survey::LinkSurvey;

/// The number of a relation's first rows from which a survey takes its values.
const SAMPLED_ROWS: u64 = 10_000;

/// A state of a database, and the backup that has its rows.
#[derive(Clone, Copy)]
pub struct StoredState<'a> {
    pub state: &'a DatabaseState,
    pub lookup: RowLookup<'a>,
}

/// Takes the rows of one table, off the event loop.
pub(crate) trait RowVisitor: Send + 'static {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault>;
}

impl<'a> StoredState<'a> {
    /// Lists the relations that store a table's rows.
    pub(crate) fn list_parts(self, map: &LinkMap, table: TableId) -> Vec<&'a SelectedRelation> {
        let relations = self.state.relations.iter();
        relations
            .filter(|relation| map.find_table(&relation.layout) == Some(table))
            .collect()
    }

    /// Shows all rows of a table to a visitor.
    pub(crate) async fn visit_table<V: RowVisitor>(
        self,
        map: &Arc<LinkMap>,
        table: TableId,
        mut visitor: V,
    ) -> Result<V, Fault> {
        for relation in self.list_parts(map, table) {
            if let Some(binding) = TableBinding::of(map, &relation.layout) {
                visitor = self.visit(relation, binding, None, visitor).await?;
            }
        }
        Ok(visitor)
    }

    /// Shows the rows of a relation to a visitor. With `keys`, other rows may be left out.
    async fn visit<V: RowVisitor>(
        self,
        relation: &SelectedRelation,
        binding: TableBinding,
        keys: Option<KeySet>,
        visitor: V,
    ) -> Result<V, Fault> {
        let state = self.state;
        let table = self
            .lookup
            .open_keys(StateTable { state, relation }, keys)
            .await?;
        let columns = relation.layout.columns.len();
        let blocks = table.read(
            RowForms::counting(),
            self.lookup.layer_reader,
            move |block| Ok((block, columns)),
        );
        let take = |(visitor, binding): &mut (V, TableBinding),
                    (block, columns): (RowBlock, usize)| {
            for row in rows_of(&block.bytes, columns) {
                visitor.visit(binding, &RowValues::of(row?))?;
            }
            Ok(())
        };
        match fill(
            self.lookup.scratch_dirs.env(),
            blocks,
            (visitor, binding),
            take,
        )
        .await?
        {
            FilledSink::Exact((visitor, _)) => Ok(visitor),
            FilledSink::Inexact(mismatch) => Err(mismatch),
        }
    }
}

/// Picks the rows with some keys of one target.
struct KeySearch {
    graph: OwnerGraph,
    target: TargetId,
    wanted: BTreeSet<KeyId>,
    found: BTreeMap<RowFacts, u64>,
}

impl RowVisitor for KeySearch {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        let id = binding
            .read_key(row, self.target)
            .and_then(|key| self.graph.find_id(&key));
        if id.is_some_and(|id| self.wanted.contains(&id)) {
            let facts = self.graph.read_facts(binding, row, id)?;
            *self.found.entry(facts).or_default() += 1;
        }
        Ok(())
    }
}

impl KeySearch {
    /// Returns the wanted keys as the backup's index has them, if the target is the relation's key.
    fn list_stored_keys(&self, binding: &TableBinding, layout: &Layout) -> Option<KeySet> {
        let columns = &self.graph.map.targets[self.target].columns;
        let find_part = |place: &usize| {
            columns
                .iter()
                .position(|column| binding.find_place(*column) == Some(*place))
        };
        let parts: Vec<usize> = layout.key.iter().map(find_part).collect::<Option<_>>()?;
        if parts.is_empty() {
            return None;
        }
        let convert = |id: &KeyId| {
            let values: Vec<_> = self.graph.key(*id).list_values().collect();
            let pairs = parts.iter().zip(layout.key_columns());
            let stored: Vec<_> = pairs
                .map(|(part, column)| to_stored(values[*part], column))
                .collect::<Option<_>>()?;
            let stored: Vec<_> = stored.iter().map(|value| Some(value.as_slice())).collect();
            Key::join(&stored).ok()
        };
        self.wanted.iter().map(convert).collect()
    }

    /// Searches one state, and forgets the keys that it has. Returns whether it has the table.
    async fn search(mut self, source: StoredState<'_>) -> Result<(Self, bool), Fault> {
        let map = self.graph.map.clone();
        let family = map.tables.list_family(map.targets[self.target].table);
        let parts: Vec<_> = family
            .flat_map(|table| source.list_parts(&map, table))
            .collect();
        for relation in &parts {
            if let Some(binding) = TableBinding::of(&map, &relation.layout) {
                let keys = self.list_stored_keys(&binding, &relation.layout);
                self = source.visit(relation, binding, keys, self).await?;
            }
        }
        for (facts, copies) in std::mem::take(&mut self.found) {
            for id in &facts.keys {
                self.wanted.remove(id);
            }
            self.graph.add_facts(facts, copies)?;
        }
        Ok((self, !parts.is_empty()))
    }
}

impl OwnerGraph {
    /// Adds the wanted rows and all their deciding parents. Each comes from the first of the states that has it.
    ///
    /// # Errors
    /// `Unsupported` if the graph is too large, `Corrupted` if a table differs from what the backup knows of it, or
    /// any error of reading the backup.
    pub async fn find_parents(mut self, sources: &[StoredState<'_>]) -> Result<Self, Fault> {
        while let Some((target, ids)) = self.take_wanted() {
            let mut search = KeySearch {
                graph: self,
                target,
                wanted: ids.into_iter().collect(),
                found: BTreeMap::new(),
            };
            let mut is_read = false;
            for source in sources {
                if !search.wanted.is_empty() {
                    let has_table;
                    (search, has_table) = Box::pin(search.search(*source)).await?;
                    is_read |= has_table;
                }
            }
            self = search.graph;
            if !is_read {
                self.unread.insert(self.map.targets[target].table);
            }
        }
        Ok(self)
    }
}

impl RowVisitor for LinkSurvey {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        self.add_row(binding, row);
        Ok(())
    }
}

impl LinkSurvey {
    /// Reads the values that the guesses need, and returns the links that hold. A key counts if any state has it.
    ///
    /// # Errors
    /// As [`OwnerGraph::find_parents`].
    pub async fn run(mut self, sources: &[StoredState<'_>]) -> Result<Arc<LinkMap>, Fault> {
        let map = Arc::clone(&self.map);
        for (table, is_whole) in self.list_sampled() {
            for source in sources {
                for relation in source.list_parts(&map, table) {
                    self = match TableBinding::of(&map, &relation.layout) {
                        Some(binding) if is_whole => {
                            source.visit(relation, binding, None, self).await?
                        }
                        Some(binding) => Box::pin(self.sample(*source, relation, binding)).await?,
                        None => self,
                    };
                }
            }
        }
        let mut keys = Vec::new();
        self.conclude(&mut |key| {
            keys.push(key);
            false
        });
        let mut graph = OwnerGraph::new(&map);
        for key in keys {
            let id = graph.add_key(key)?;
            graph.want(id);
        }
        let graph = graph.find_parents(sources).await?;
        Ok(Arc::new(self.conclude(&mut |key| {
            graph.find_id(&key).is_some_and(|id| graph.has_row(id))
        })))
    }

    async fn sample(
        mut self,
        StoredState { state, lookup }: StoredState<'_>,
        relation: &SelectedRelation,
        binding: TableBinding,
    ) -> Result<Self, Fault> {
        let table = lookup
            .open_keys(StateTable { state, relation }, None)
            .await?;
        let mut items = table.read(RowForms::counting(), lookup.layer_reader, Ok);
        let mut rows = 0;
        // A rare column may have its first value late.
        while (rows < SAMPLED_ROWS || self.lacks_values(binding.table))
            && let Some(TableItem::Rows(block, _)) = items.try_next().await?
        {
            rows += block.rows;
            let binding = binding.clone();
            let columns = relation.layout.columns.len();
            let sampling = move || {
                for row in rows_of(&block.bytes, columns) {
                    self.add_row(&binding, &RowValues::of(row?));
                }
                Ok::<_, Fault>(self)
            };
            self = lookup.scratch_dirs.env().blocking(sampling).await?;
        }
        Ok(self)
    }
}
