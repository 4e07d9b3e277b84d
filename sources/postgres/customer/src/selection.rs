//! Reads the rows that the fates of a copy depend on.
//!
//! 1. It walks down from the named rows, and collects every row with a deciding reference to a collected one. A table
//!    is read once, unless a cycle or a tree brings it new parents.
//! 2. It reads the other parents of those rows, and so learns which of them are the customer's alone.
//! 3. It reads what the fates ask for: further parents, the memberships of people, and the children of personal and
//!    shared rows.
//!
//! The result depends only on the state. So the workers of one job agree, and a resumed job selects the same rows.

use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::copied_rows::{CopyOptions, CustomerRows, PassedRows};
use crate::descriptions::LinkDoubts;
use crate::fates::{Fates, Lead};
use crate::link_map::{Link, LinkMap, LinkParent, TableId, TargetId};
use crate::owners::{KeyId, OwnerGraph, RowFacts};
use crate::parent_search::{RowVisitor, StoredState};
use crate::tables::TableScope;

/// The walk from the named rows to all that may belong to them.
struct Descent {
    graph: OwnerGraph,
    /// The keys of the collected rows.
    reached: BTreeSet<KeyId>,
    /// The tables that may have further rows, each after its order.
    pending: BTreeSet<(usize, TableId)>,
    /// The tables whose references have each target. That of a type column is known after its first read.
    children: BTreeMap<TargetId, BTreeSet<TableId>>,
    /// The rows that the present read of a table has collected.
    found: BTreeMap<RowFacts, u64>,
    /// What the last read of each table has passed over.
    passed: Vec<PassedRows>,
    doubts: LinkDoubts,
}

impl RowVisitor for Descent {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        let table = binding.table;
        let map = &self.graph.map;
        let is_whole = map.tables.all[table].scope == TableScope::Whole;
        let mut is_reached = false;
        let mut has_parent = false;
        let mut neighbour = None;
        for (id, key) in binding.list_references(row, true) {
            let link = &map.links[id];
            if link.decides() && matches!(link.parent, LinkParent::ByType(_)) {
                self.children.entry(key.target).or_default().insert(table);
            }
            let is_own = self
                .graph
                .find_id(&key)
                .is_some_and(|id| self.reached.contains(&id));
            has_parent |= link.decides();
            is_reached |= is_own && link.decides();
            neighbour = neighbour.or(is_own.then_some(id));
        }
        let is_parentless = !has_parent && !is_whole && !map.is_root(table);
        self.passed[table].parentless += u64::from(is_parentless);
        if !(is_reached
            || is_whole
            || is_parentless
                && map.roles[table].has_global_rows
                && binding.find_unknown_type(row).is_none())
        {
            if let Some(link) = neighbour
                && !binding.is_named(row)
            {
                *self.passed[table].neighbours.entry(link).or_default() += 1;
            }
            self.doubts.note_unknown_type(binding, row);
            return Ok(());
        }
        let facts = self.graph.read_facts(binding, row, None)?;
        if is_reached {
            self.reach(&facts.keys);
        }
        *self.found.entry(facts).or_default() += 1;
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
            passed: vec![PassedRows::default(); map.roles.len()],
            doubts: LinkDoubts::default(),
        };
        for (table, role) in map.roles.iter().enumerate() {
            // The rows of a whole table need their parents too, and may hide secrets.
            let is_whole = map.tables.all[table].scope == TableScope::Whole;
            let is_plain = role.links.is_empty() && role.containers.is_empty();
            if is_whole && !is_plain || role.has_path && !role.is_always_owned {
                descent.pending.insert((role.order, table));
            }
            for (_, link) in map.list_links(table) {
                if role.has_path
                    && let LinkParent::Target(target) = link.parent
                {
                    descent.children.entry(target).or_default().insert(table);
                }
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
            self.passed[table] = PassedRows::default();
            self = source.visit_table(&map, table, self).await?;
            for (facts, copies) in std::mem::take(&mut self.found) {
                self.graph.add_facts(facts, copies)?;
            }
        }
        Ok(self)
    }
}

/// The search for the rows that refer to leads.
struct LeadSearch {
    graph: OwnerGraph,
    /// The leads that were followed, or are now.
    leads: BTreeMap<KeyId, Lead>,
    found: BTreeMap<RowFacts, u64>,
}

impl RowVisitor for LeadSearch {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        let map = &self.graph.map;
        let is_wanted = binding
            .list_references(row, true)
            .into_iter()
            .any(|(link, key)| {
                let lead = self.graph.find_id(&key).and_then(|id| self.leads.get(&id));
                lead.is_some_and(|lead| map.is_followed(&map.links[link], *lead))
            });
        if is_wanted {
            let facts = self.graph.read_facts(binding, row, None)?;
            *self.found.entry(facts).or_default() += 1;
        }
        Ok(())
    }
}

impl LeadSearch {
    /// Adds leads, and returns the tables that may refer to the new ones.
    fn add_leads(&mut self, leads: &BTreeMap<KeyId, Lead>) -> BTreeSet<TableId> {
        let mut new = BTreeSet::new();
        for (key, lead) in leads {
            if self.leads.get(key) < Some(lead) {
                self.leads.insert(*key, *lead);
                new.insert((self.graph.key(*key).target, *lead));
            }
        }
        let map = &self.graph.map;
        let is_followed = |link: &&Link| {
            new.iter().any(|(target, lead)| {
                let may_refer =
                    map.find_parent(link).is_none() || link.parent == LinkParent::Target(*target);
                may_refer && map.is_followed(link, *lead)
            })
        };
        let links = map.list_all_links().map(|(_, link)| link);
        links.filter(is_followed).map(|link| link.table).collect()
    }
}

impl CustomerRows {
    /// Selects a customer's rows in a state.
    ///
    /// # Errors
    /// `NotFound` if the state lacks a named row, and those of [`OwnerGraph::find_parents`].
    pub async fn select(
        map: &Arc<LinkMap>,
        source: StoredState<'_>,
        options: CopyOptions,
    ) -> Result<Self, Fault> {
        let env = source.lookup.scratch_dirs.env();
        let mut graph = OwnerGraph::new(map);
        graph.has_all_links = true;
        graph.want_named_rows()?;
        let graph = graph.find_parents(&[source]).await?;
        graph.check_named_rows("at that time")?;
        let descent = Box::pin(Descent::new(graph).walk(source)).await?;
        let mut search = LeadSearch {
            graph: descent.graph,
            leads: BTreeMap::new(),
            found: BTreeMap::new(),
        };
        loop {
            search.graph = search.graph.find_parents(&[source]).await?;
            let deciding = move || {
                search.graph.solve();
                (Fates::decide(&search.graph), search)
            };
            let fates;
            (fates, search) = env.blocking(deciding).await;
            let tables = search.add_leads(&fates.leads);
            if tables.is_empty() && fates.missing.is_empty() {
                let finishing =
                    move || Self::new(search.graph, fates, descent.passed, descent.doubts, options);
                return Ok(env.blocking(finishing).await);
            }
            for table in tables {
                search = source.visit_table(map, table, search).await?;
            }
            for (facts, copies) in std::mem::take(&mut search.found) {
                search.graph.add_facts(facts, copies)?;
            }
            for key in fates.missing {
                search.graph.want(key);
            }
        }
    }
}
