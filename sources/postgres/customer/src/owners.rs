//! Decides whose a row is.
//!
//! A row of the root is the customer's if it was named, and else another customer's. Any other row has the owner of
//! the parents of its first links. If none of those has an owner, the links of the next rank decide. If the parents
//! have different owners, the row is disputed.
//!
//! The graph has only the rows that some question needs. It says which keys it lacks, and its user finds their rows.

use holdfast_types::{ErrorCode, Fault};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::link_map::{LinkId, LinkMap, LinkRank, RowKey, TableId, TargetId};

/// The number of keys and rows that a graph keeps in memory.
const MAX_NODES: usize = 20_000_000;

pub(crate) type KeyId = usize;

/// Whose a row is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    #[default]
    Nobody,
    Customer,
    Another,
    /// It is both the customer's and another's.
    Disputed,
}

impl Owner {
    /// Returns the owner of something that belongs to both.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        match (self, other) {
            (Self::Nobody, only) | (only, Self::Nobody) => only,
            _ if self == other => self,
            _ => Self::Disputed,
        }
    }

    /// Whether the customer is one of the owners.
    #[must_use]
    pub fn has_customer(self) -> bool {
        matches!(self, Self::Customer | Self::Disputed)
    }
}

/// The owner of one parent of a row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Vote {
    pub(crate) link: LinkId,
    pub(crate) owner: Owner,
}

pub(crate) type Votes = SmallVec<Vote, 4>;

/// What links see of a row. Rows that look alike are one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RowFacts {
    pub(crate) table: TableId,
    pub(crate) is_named: bool,
    pub(crate) keys: Box<[KeyId]>,
    pub(crate) references: Box<[(LinkId, KeyId)]>,
    /// These three are only read for a graph with all links.
    pub(crate) hidden_secrets: Box<[usize]>,
    pub(crate) is_marked_internal: bool,
    pub(crate) quotes_staff_note: bool,
}

#[derive(Debug)]
struct KeyNode {
    key: Arc<RowKey>,
    /// Whether the graph has the rows with this key, or they were looked for.
    is_searched: bool,
    has_row: bool,
    /// Valid after [`OwnerGraph::solve`].
    owner: Owner,
}

/// Some rows of one state of a database, joined by their keys.
#[derive(Debug)]
pub struct OwnerGraph {
    pub(crate) map: Arc<LinkMap>,
    ids: HashMap<Arc<RowKey>, KeyId>,
    keys: Vec<KeyNode>,
    /// Each with the number of its copies.
    pub(crate) rows: BTreeMap<RowFacts, u64>,
    /// The keys whose rows are needed.
    wanted: BTreeMap<TargetId, BTreeSet<KeyId>>,
    /// Whether rows also keep the references that do not decide.
    pub(crate) has_all_links: bool,
    /// The tables whose rows were needed, and that no state had.
    pub(crate) unread: BTreeSet<TableId>,
}

impl OwnerGraph {
    #[must_use]
    pub fn new(map: &Arc<LinkMap>) -> Self {
        Self {
            map: Arc::clone(map),
            ids: HashMap::new(),
            keys: Vec::new(),
            rows: BTreeMap::new(),
            wanted: BTreeMap::new(),
            has_all_links: false,
            unread: BTreeSet::new(),
        }
    }

    pub(crate) fn find_id(&self, key: &RowKey) -> Option<KeyId> {
        self.ids.get(key).copied()
    }

    pub(crate) fn key(&self, id: KeyId) -> &Arc<RowKey> {
        &self.keys[id].key
    }

    pub(crate) fn add_key(&mut self, key: RowKey) -> Result<KeyId, Fault> {
        if let Some(id) = self.find_id(&key) {
            return Ok(id);
        }
        self.check_size()?;
        let key = Arc::new(key);
        self.ids.insert(Arc::clone(&key), self.keys.len());
        self.keys.push(KeyNode {
            key,
            is_searched: false,
            has_row: false,
            owner: Owner::Nobody,
        });
        Ok(self.keys.len() - 1)
    }

    fn check_size(&self) -> Result<(), Fault> {
        if self.keys.len() + self.rows.len() < MAX_NODES {
            return Ok(());
        }
        let message = format!(
            "finding the customer's rows needs more than {MAX_NODES} keys and rows in memory"
        );
        let hint =
            "exclude the largest tables, choose a shorter period, or take the whole database";
        Err(Fault::new(ErrorCode::Unsupported, message).hint(hint))
    }

    /// Asks for the rows with a key.
    pub(crate) fn want(&mut self, id: KeyId) {
        let node = &self.keys[id];
        if !node.is_searched {
            self.wanted.entry(node.key.target).or_default().insert(id);
        }
    }

    /// Asks for whatever tells the owner of a key.
    fn want_owner(&mut self, id: KeyId) {
        let target = self.keys[id].key.target;
        if !self.map.is_direct(target) && self.map.has_path(self.map.targets[target].table) {
            self.want(id);
        }
    }

    /// Asks for the rows that the user has named, to see whether they exist.
    ///
    /// # Errors
    /// `Unsupported` if the graph is too large.
    pub fn want_named_rows(&mut self) -> Result<(), Fault> {
        for key in Arc::clone(&self.map).root_keys.keys() {
            let id = self.add_key(key.clone())?;
            self.want(id);
        }
        Ok(())
    }

    /// Returns the keys of one target whose rows are needed. Children come before their parents.
    pub(crate) fn take_wanted(&mut self) -> Option<(TargetId, Vec<KeyId>)> {
        loop {
            let find_order =
                |target: &TargetId| self.map.roles[self.map.targets[*target].table].order;
            let target = self.wanted.keys().copied().max_by_key(find_order)?;
            let mut ids: Vec<_> = self.wanted.remove(&target)?.into_iter().collect();
            ids.retain(|id| !std::mem::replace(&mut self.keys[*id].is_searched, true));
            if !ids.is_empty() {
                return Some((target, ids));
            }
        }
    }

    pub(crate) fn has_row(&self, id: KeyId) -> bool {
        self.keys[id].has_row
    }

    pub(crate) fn is_searched(&self, id: KeyId) -> bool {
        self.keys[id].is_searched
    }

    /// Returns the facts of a row with all its links, unless the graph lacks one of its keys or references.
    pub(crate) fn find_facts(
        &self,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
    ) -> Option<RowFacts> {
        let keys = binding.list_keys(row);
        let keys: BTreeSet<_> = keys
            .iter()
            .map(|key| self.find_id(key))
            .collect::<Option<_>>()?;
        let references = binding.list_references(row, true).into_iter();
        let references = references.map(|(link, key)| Some((link, self.find_id(&key)?)));
        let references = references.collect::<Option<_>>()?;
        Some(self.make_facts(binding, row, keys, references))
    }

    fn make_facts(
        &self,
        binding: &TableBinding,
        row: &RowValues<'_>,
        keys: BTreeSet<KeyId>,
        references: Box<[(LinkId, KeyId)]>,
    ) -> RowFacts {
        RowFacts {
            table: binding.table,
            is_named: binding.is_named(row),
            keys: keys.into_iter().collect(),
            references,
            hidden_secrets: if self.has_all_links {
                binding.list_hidden_secrets(row)
            } else {
                Box::default()
            },
            is_marked_internal: self.has_all_links && binding.is_marked_internal(row),
            quotes_staff_note: self.has_all_links && binding.has_quoted_staff_note(row),
        }
    }

    /// Returns the facts of a row, which has its `other_key` besides those that links refer to.
    pub(crate) fn read_facts(
        &mut self,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
        other_key: Option<KeyId>,
    ) -> Result<RowFacts, Fault> {
        let mut keys: BTreeSet<_> = other_key.into_iter().collect();
        for key in binding.list_keys(row) {
            keys.insert(self.add_key(key)?);
        }
        let mut references = Vec::new();
        for (link, key) in binding.list_references(row, self.has_all_links) {
            references.push((link, self.add_key(key)?));
        }
        Ok(self.make_facts(binding, row, keys, references.into()))
    }

    /// Adds a row, and asks for its deciding parents. The number of copies replaces an earlier one.
    pub(crate) fn add_facts(&mut self, facts: RowFacts, copies: u64) -> Result<(), Fault> {
        self.check_size()?;
        for id in &facts.keys {
            let node = &mut self.keys[*id];
            node.has_row = true;
            node.is_searched |= self.map.targets[node.key.target].is_unique;
        }
        for (link, id) in &facts.references {
            if self.map.links[*link].decides() {
                self.want_owner(*id);
            }
        }
        self.rows.insert(facts, copies);
        Ok(())
    }

    /// Prepares the question whose a row is. The row may also be the parent of others.
    ///
    /// # Errors
    /// `Unsupported` if the graph is too large.
    pub fn add_row(
        &mut self,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
    ) -> Result<(), Fault> {
        if self.map.roles[binding.table].targets.is_empty() {
            return self.want_parents(binding, row);
        }
        let facts = self.read_facts(binding, row, None)?;
        self.add_facts(facts, 1)
    }

    fn want_parents(
        &mut self,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
    ) -> Result<(), Fault> {
        for (_, key) in binding.list_references(row, false) {
            if !self.map.is_direct(key.target) {
                let id = self.add_key(key)?;
                self.want_owner(id);
            }
        }
        Ok(())
    }

    /// Prepares [`Self::judge_successor`]. With `has_successor`, the state may have a row with the same primary key.
    ///
    /// # Errors
    /// `Unsupported` if the graph is too large.
    pub fn want_successor(
        &mut self,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
        has_successor: bool,
    ) -> Result<(), Fault> {
        if has_successor && let Some(key) = binding.read_key(row, binding.table) {
            let id = self.add_key(key)?;
            self.want(id);
        }
        self.want_parents(binding, row)
    }

    /// Returns the owner that a row has without any parent.
    fn find_own_owner(&self, table: TableId, is_named: bool, has_votes: bool) -> Owner {
        if is_named {
            Owner::Customer
        } else if self.map.is_root(table) && !has_votes {
            Owner::Another
        } else {
            Owner::Nobody
        }
    }

    /// Returns the owner that a key has by its value alone.
    fn find_direct_owner(&self, key: &RowKey) -> Owner {
        if key.target != self.map.root {
            Owner::Nobody
        } else if self.map.root_keys.contains_key(key) {
            Owner::Customer
        } else if self.map.is_direct(key.target) {
            Owner::Another
        } else {
            Owner::Nobody
        }
    }

    /// Returns the owner of each key, if rows take the owners of their links up to the rank that `choose_rank` gives.
    /// Owners only grow, so cycles need no care.
    fn spread_owners(&self, choose_rank: impl Fn(&RowFacts) -> LinkRank) -> Vec<Owner> {
        let mut owners: Vec<Owner> = self
            .keys
            .iter()
            .map(|node| self.find_direct_owner(&node.key))
            .collect();
        let mut children: Vec<(KeyId, KeyId)> = Vec::new();
        for row in self.rows.keys() {
            let rank = choose_rank(row);
            let references = row
                .references
                .iter()
                .filter(|(link, _)| self.map.links[*link].rank <= rank);
            let own =
                self.find_own_owner(row.table, row.is_named, references.clone().next().is_some());
            for key in &row.keys {
                owners[*key] = owners[*key].join(own);
                if !row.is_named {
                    children.extend(references.clone().map(|(_, parent)| (*parent, *key)));
                }
            }
        }
        children.sort_unstable();
        let mut pending: Vec<KeyId> = (0..owners.len())
            .filter(|key| owners[*key] != Owner::Nobody)
            .collect();
        while let Some(parent) = pending.pop() {
            let first = children.partition_point(|(other, _)| *other < parent);
            for (_, child) in children[first..]
                .iter()
                .take_while(|(other, _)| *other == parent)
            {
                let joined = owners[*child].join(owners[parent]);
                if joined != owners[*child] {
                    owners[*child] = joined;
                    pending.push(*child);
                }
            }
        }
        owners
    }

    /// Finds the owner of every key. Call it when no key is wanted any more.
    pub fn solve(&mut self) {
        let reached = self.spread_owners(|_| LinkRank::OptionalActor);
        let owners = self.spread_owners(|row| {
            let owned = row
                .references
                .iter()
                .filter(|(_, parent)| reached[*parent] != Owner::Nobody);
            let ranks = owned.map(|(link, _)| self.map.links[*link].rank);
            ranks.fold(LinkRank::OptionalActor, Ord::min)
        });
        for (node, owner) in self.keys.iter_mut().zip(owners) {
            node.owner = owner;
        }
    }

    /// Keeps the votes that decide.
    fn keep_deciding(&self, mut votes: Votes) -> Votes {
        let find_rank = |vote: &Vote| self.map.links[vote.link].rank;
        votes.retain(|vote| vote.owner != Owner::Nobody && find_rank(vote) != LinkRank::Never);
        let best = votes.iter().map(find_rank).min();
        votes.retain(|vote| Some(find_rank(vote)) == best);
        votes
    }

    fn count_votes(&self, table: TableId, is_named: bool, votes: &[Vote]) -> Owner {
        match self.find_own_owner(table, is_named, !votes.is_empty()) {
            Owner::Nobody => votes
                .iter()
                .map(|vote| vote.owner)
                .fold(Owner::Nobody, Owner::join),
            own => own,
        }
    }

    pub(crate) fn list_votes_of(&self, row: &RowFacts) -> Votes {
        let votes = row.references.iter().map(|(link, parent)| Vote {
            link: *link,
            owner: self.keys[*parent].owner,
        });
        self.keep_deciding(votes.collect())
    }

    pub(crate) fn judge_facts(&self, row: &RowFacts) -> Owner {
        self.count_votes(row.table, row.is_named, &self.list_votes_of(row))
    }

    pub(crate) fn find_owner(&self, key: &RowKey) -> Owner {
        let known = self.find_id(key).map(|id| self.keys[id].owner);
        known.unwrap_or_else(|| self.find_direct_owner(key))
    }

    pub(crate) fn list_votes(&self, binding: &mut TableBinding, row: &RowValues<'_>) -> Votes {
        let votes = binding
            .list_references(row, false)
            .into_iter()
            .map(|(link, key)| Vote {
                link,
                owner: self.find_owner(&key),
            });
        self.keep_deciding(votes.collect())
    }

    /// Says whose a row is, once the graph has its parents and is solved.
    pub fn judge(&self, binding: &mut TableBinding, row: &RowValues<'_>) -> Owner {
        let votes = self.list_votes(binding, row);
        self.count_votes(binding.table, binding.is_named(row), &votes)
    }

    /// Says whose a row of an earlier state would be in this state, together with the row that has its key now.
    pub fn judge_successor(&self, binding: &mut TableBinding, row: &RowValues<'_>) -> Owner {
        let successor = binding
            .read_key(row, binding.table)
            .and_then(|key| self.find_id(&key));
        let now = successor.map_or(Owner::Nobody, |id| self.keys[id].owner);
        now.join(self.judge(binding, row))
    }

    /// Lists the keys that the user has named, and that no row has.
    #[must_use]
    pub fn list_missing_keys(&self) -> BTreeSet<&str> {
        let is_found = |key: &RowKey| self.find_id(key).is_some_and(|id| self.has_row(id));
        let missing = self.map.root_keys.iter().filter(|(key, _)| !is_found(key));
        missing.map(|(_, typed)| typed.as_str()).collect()
    }
}
