//! Selects the rows of a copy: the customer's, and the parents that those need.
//!
//! 1. It walks down from the named rows, and collects every row with a deciding reference to a collected one. A table
//!    is read once, unless a cycle or a tree brings it new parents.
//! 2. It reads the other parents of those rows, and so learns which of them are the customer's alone.
//! 3. It walks up from those, over all links. Where the user has attached a table to such parents, it adds their rows.
//!
//! The result depends only on the state. So the workers of one job agree, and a resumed job selects the same rows.

use bytes::BytesMut;
use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_state::{RowBlock, StateTable, TableItem};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::descriptions::{LinkDoubts, LinkProblem};
use crate::link_map::{LinkId, LinkMap, LinkParent, TableId, TargetId};
use crate::owners::{KeyId, Owner, OwnerGraph, RowFacts};
use crate::parent_search::{RowVisitor, StoredState};
use crate::tables::TableScope;

/// The numbers of a table's rows in a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableCounts {
    pub own: u64,
    /// The parents that belong to no customer.
    pub shared: u64,
    /// The parents that belong to another customer.
    pub foreign: u64,
    /// Whether the copy has all rows. They are not counted.
    pub is_whole: bool,
}

/// The rows of one copy.
#[derive(Debug)]
pub struct CustomerRows {
    graph: OwnerGraph,
    /// The keys that the rows of the copy refer to, each with the first link that does.
    needed: BTreeMap<KeyId, LinkId>,
    /// The links that have brought rows of other customers into the copy.
    foreign_links: BTreeSet<LinkId>,
    /// One for each table.
    pub counts: Vec<TableCounts>,
    pub problems: Vec<LinkProblem>,
}

/// The walk from the named rows to all that may belong to them.
struct Descent {
    graph: OwnerGraph,
    /// The keys of the collected rows.
    reached: BTreeSet<KeyId>,
    /// The tables that may have further rows, each after its order.
    pending: BTreeSet<(usize, TableId)>,
    /// The tables whose deciding references have each target. That of a type column is known after its first read.
    children: BTreeMap<TargetId, BTreeSet<TableId>>,
    /// The rows that the present read of a table has collected.
    found: BTreeMap<RowFacts, u64>,
    doubts: LinkDoubts,
}

impl RowVisitor for Descent {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        let table = binding.table;
        let mut is_collected = self.graph.map.tables.all[table].scope == TableScope::Whole;
        for (link, key) in binding.list_references(row, false) {
            if matches!(self.graph.map.links[link].parent, LinkParent::ByType(_)) {
                self.children.entry(key.target).or_default().insert(table);
            }
            is_collected |= self
                .graph
                .find_id(&key)
                .is_some_and(|id| self.reached.contains(&id));
        }
        if !is_collected {
            self.doubts.note_unknown_type(binding, row);
            return Ok(());
        }
        let facts = self.graph.read_facts(binding, row, None)?;
        if self.graph.map.has_path(table) {
            self.reach(&facts.keys);
        }
        *self.found.entry(facts).or_default() += 1;
        Ok(())
    }
}

/// The search for the children of needed rows.
struct AttachedSearch {
    rows: CustomerRows,
    found: BTreeMap<RowFacts, u64>,
}

impl RowVisitor for AttachedSearch {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        if self.rows.is_attached(binding, row) {
            let facts = self.rows.graph.read_facts(binding, row, None)?;
            *self.found.entry(facts).or_default() += 1;
        }
        Ok(())
    }
}

impl Descent {
    fn new(graph: OwnerGraph) -> Self {
        let map = Arc::clone(&graph.map);
        let mut descent = Self {
            graph,
            reached: BTreeSet::new(),
            pending: BTreeSet::new(),
            children: BTreeMap::new(),
            found: BTreeMap::new(),
            doubts: LinkDoubts::default(),
        };
        for (table, role) in map.roles.iter().enumerate() {
            // The rows of a whole table need their parents too.
            let mut must_be_read =
                map.tables.all[table].scope == TableScope::Whole && !role.links.is_empty();
            for (_, link) in map.list_deciding(table) {
                match link.parent {
                    LinkParent::Target(target) => {
                        descent.children.entry(target).or_default().extend([table])
                    }
                    LinkParent::ByType(_) => must_be_read = true,
                }
            }
            if must_be_read {
                descent.pending.insert((role.order, table));
            }
        }
        let named = descent.graph.rows.keys().filter(|row| row.is_named);
        let keys: Vec<KeyId> = named.flat_map(|row| &row.keys).copied().collect();
        descent.reach(&keys);
        descent
    }

    fn reach(&mut self, keys: &[KeyId]) {
        for id in keys {
            if self.reached.insert(*id) {
                let children = self
                    .children
                    .get(&self.graph.key(*id).target)
                    .into_iter()
                    .flatten();
                self.pending
                    .extend(children.map(|table| (self.graph.map.roles[*table].order, *table)));
            }
        }
    }

    async fn walk(mut self, source: StoredState<'_>) -> Result<Self, Fault> {
        let map = Arc::clone(&self.graph.map);
        while let Some((_, table)) = self.pending.pop_first() {
            for relation in source.list_parts(&map, table) {
                if let Some(binding) = TableBinding::of(&map, &relation.layout) {
                    self = source.visit(relation, binding, None, self).await?;
                }
            }
            for (facts, copies) in std::mem::take(&mut self.found) {
                self.graph.add_facts(facts, copies)?;
            }
        }
        Ok(self)
    }
}

impl CustomerRows {
    /// Selects a customer's rows in a state.
    ///
    /// # Errors
    /// `NotFound` if the state lacks a named row, and those of [`OwnerGraph::find_parents`].
    pub async fn select(map: &Arc<LinkMap>, source: StoredState<'_>) -> Result<Self, Fault> {
        let env = source.lookup.scratch_dirs.env();
        let mut graph = OwnerGraph::new(map);
        graph.has_all_links = true;
        graph.want_named_rows()?;
        let graph = graph.find_parents(&[source]).await?;
        graph.check_named_rows("at that time")?;
        let Descent {
            graph, mut doubts, ..
        } = Box::pin(Descent::new(graph).walk(source)).await?;
        let mut rows = Self {
            graph: graph.find_parents(&[source]).await?,
            needed: BTreeMap::new(),
            foreign_links: BTreeSet::new(),
            counts: Vec::new(),
            problems: Vec::new(),
        };
        loop {
            let is_complete;
            (is_complete, rows) = env.blocking(move || (rows.want_needed(), rows)).await;
            if is_complete {
                let known = rows.graph.rows.len();
                rows = Box::pin(rows.add_attached(source)).await?;
                if rows.graph.rows.len() == known {
                    break;
                }
            }
            rows.graph = rows.graph.find_parents(&[source]).await?;
        }
        (doubts, rows) = env.blocking(move || (rows.count(doubts), rows)).await;
        rows.problems = doubts.describe(map, "left out");
        for table in 0..map.roles.len() {
            if let Some(problem) = map.find_forgotten_link(table)
                && has_rows(map, source, table).await?
            {
                rows.problems.push(problem);
            }
        }
        Ok(rows)
    }

    /// Reads the tables that the user has attached to needed parents.
    async fn add_attached(self, source: StoredState<'_>) -> Result<Self, Fault> {
        let map = Arc::clone(self.map());
        let mut search = AttachedSearch {
            rows: self,
            found: BTreeMap::new(),
        };
        for table in (0..map.roles.len())
            .filter(|table| map.list_links(*table).any(|(_, link)| link.attaches()))
        {
            for relation in source.list_parts(&map, table) {
                if let Some(binding) = TableBinding::of(&map, &relation.layout) {
                    search = source.visit(relation, binding, None, search).await?;
                }
            }
        }
        for (facts, copies) in search.found {
            search.rows.graph.add_facts(facts, copies)?;
        }
        Ok(search.rows)
    }

    fn attaches(&self, link: LinkId, parent: Option<KeyId>) -> bool {
        self.map().links[link].attaches() && parent.is_some_and(|id| self.needed.contains_key(&id))
    }

    fn is_attached(&self, binding: &mut TableBinding, row: &RowValues<'_>) -> bool {
        let mut references = binding.list_references(row, true).into_iter();
        references.any(|(link, key)| self.attaches(link, self.graph.find_id(&key)))
    }

    fn has_facts(&self, row: &RowFacts) -> bool {
        let is_attached = || {
            row.references
                .iter()
                .any(|(link, id)| self.attaches(*link, Some(*id)))
        };
        let owner = self.graph.judge_facts(row);
        self.graph.map.tables.all[row.table].scope == TableScope::Whole
            || row.keys.iter().any(|id| self.needed.contains_key(id))
            || owner == Owner::Customer
            || owner == Owner::Nobody && is_attached()
    }

    /// Describes the links that have brought rows of other customers into the copy.
    #[must_use]
    pub fn list_foreign_links(&self) -> Vec<String> {
        self.foreign_links
            .iter()
            .map(|link| self.map().describe_need(*link))
            .collect()
    }

    /// Asks for the parents of the rows that the copy has so far. Returns whether all were known. Blocking.
    fn want_needed(&mut self) -> bool {
        self.graph.solve();
        let graph = &self.graph;
        let mut by_key: BTreeMap<KeyId, Vec<&RowFacts>> = BTreeMap::new();
        let mut pending = Vec::new();
        for row in graph.rows.keys() {
            if self.has_facts(row) {
                pending.push(row);
                continue;
            }
            for id in &row.keys {
                by_key.entry(*id).or_default().push(row);
            }
        }
        let mut added = Vec::new();
        while let Some(row) = pending.pop() {
            for (link, id) in &row.references {
                if graph.map.targets[graph.key(*id).target].is_unique
                    && !self.needed.contains_key(id)
                {
                    self.needed.insert(*id, *link);
                    added.push(*id);
                    pending.extend(by_key.remove(id).unwrap_or_default());
                }
            }
        }
        added.retain(|id| !graph.has_row(*id));
        for id in &added {
            self.graph.want(*id);
        }
        added.is_empty()
    }

    /// Counts the rows of each table, and then keeps only what [`Self::filter`] needs. Blocking.
    fn count(&mut self, mut doubts: LinkDoubts) -> LinkDoubts {
        let describe = |scope| TableCounts {
            is_whole: scope == TableScope::Whole,
            ..TableCounts::default()
        };
        self.counts = self
            .graph
            .map
            .tables
            .all
            .iter()
            .map(|table| describe(table.scope))
            .collect();
        for (row, copies) in std::mem::take(&mut self.graph.rows) {
            let owner = self.graph.judge_facts(&row);
            let is_in_copy = self.has_facts(&row);
            let counts = &mut self.counts[row.table];
            match owner {
                Owner::Disputed if !is_in_copy => {
                    doubts.add_dispute(&self.graph.list_votes_of(&row), copies)
                }
                _ if !is_in_copy || counts.is_whole => {}
                Owner::Customer => counts.own += copies,
                Owner::Nobody => counts.shared += copies,
                Owner::Another | Owner::Disputed => {
                    counts.foreign += copies;
                    self.foreign_links
                        .extend(row.keys.iter().filter_map(|id| self.needed.get(id)));
                }
            }
        }
        doubts
    }

    #[must_use]
    pub fn map(&self) -> &Arc<LinkMap> {
        &self.graph.map
    }

    /// Returns the numbers of the table whose rows a relation stores.
    #[must_use]
    pub fn find_counts(&self, layout: &Layout) -> TableCounts {
        let table = self.map().find_table(layout);
        table.map(|table| self.counts[table]).unwrap_or_default()
    }

    /// Keeps the rows of a block that the copy has. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if the block is malformed.
    pub fn filter(&self, layout: &Layout, block: RowBlock) -> Result<RowBlock, Fault> {
        let Some(mut binding) = TableBinding::of(self.map(), layout) else {
            return Ok(RowBlock::default());
        };
        let counts = self.counts[binding.table];
        if counts.is_whole {
            return Ok(block);
        }
        let has_parents = counts.shared + counts.foreign > 0;
        let is_attached = self
            .map()
            .list_links(binding.table)
            .any(|(_, link)| link.attaches());
        let mut bytes = BytesMut::new();
        let mut rows = 0;
        for row in rows_of(&block.bytes, layout.columns.len()) {
            let row = row?;
            let values = RowValues::of(row);
            let owner = self.graph.judge(&mut binding, &values);
            let is_kept = owner == Owner::Customer
                || has_parents && self.is_needed(&binding, &values)
                || is_attached && owner == Owner::Nobody && self.is_attached(&mut binding, &values);
            if is_kept {
                bytes.extend_from_slice(row);
                rows += 1;
            }
        }
        Ok(RowBlock {
            bytes: bytes.freeze(),
            rows,
        })
    }

    fn is_needed(&self, binding: &TableBinding, row: &RowValues<'_>) -> bool {
        let keys = binding.list_keys(row);
        keys.iter()
            .filter_map(|key| self.graph.find_id(key))
            .any(|id| self.needed.contains_key(&id))
    }
}

impl TableCounts {
    /// Whether the copy has no row of the table.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// Whether a table has any row. It reads no further than the first.
async fn has_rows(map: &LinkMap, source: StoredState<'_>, table: TableId) -> Result<bool, Fault> {
    let StoredState { state, lookup } = source;
    for relation in source.list_parts(map, table) {
        let reader = lookup
            .open_keys(StateTable { state, relation }, None)
            .await?;
        let mut items = reader.read(RowForms::counting(), lookup.layer_reader, |block| {
            Ok(block.rows)
        });
        while let Some(item) = items.try_next().await? {
            if matches!(item, TableItem::Rows(1.., _)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
