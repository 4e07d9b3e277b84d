//! Finds the memberships, shares and tokens that must not come back, because their people have left.
//!
//! Bob was a member of a project, which was deleted. Then he was removed from the organisation. Had the project still
//! been there, the application would have removed him from it too.

use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::link_map::{LinkMap, RowKey, TableId, TableKind};
use crate::owners::{KeyId, OwnerGraph, RowFacts};
use crate::parent_search::{RowVisitor, StoredState};
use crate::vocabulary::{is_grant_table, is_tenant_table};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Membership {
    person: RowKey,
    table: TableId,
    /// The organisation, team or project. A row may name several of them.
    groups: Vec<RowKey>,
}

struct ReturningRow<T> {
    name: T,
    person: RowKey,
    /// `None` for another kind of access.
    membership: Option<Membership>,
    facts: RowFacts,
}

/// Collects the memberships that an undo would bring back. `T` names a row.
pub struct Departures<T> {
    graph: OwnerGraph,
    returning: Vec<ReturningRow<T>>,
    /// The groups that come back. Whoever was a member of one has not left it.
    returning_groups: BTreeSet<RowKey>,
}

/// The memberships of people who have left.
pub struct DepartedRows<T> {
    /// The rows that should stay away: the memberships, and their roles.
    pub unwanted: BTreeSet<T>,
    /// The memberships that must come back all the same, because rows of the customer refer to them.
    pub needed: BTreeSet<T>,
    by_key: BTreeMap<RowKey, T>,
    /// The roles of each membership.
    grants: Vec<(T, T)>,
}

/// Picks the memberships of some people.
struct MembershipSearch {
    people: BTreeSet<RowKey>,
    found: BTreeSet<Membership>,
}

impl LinkMap {
    /// Lists the tables whose rows make people members.
    pub fn list_membership_tables(&self) -> impl Iterator<Item = TableId> {
        (0..self.roles.len()).filter(|table| self.has_memberships(*table))
    }

    /// Whether [`Departures`] wants the rows of a table.
    #[must_use]
    pub fn bears_on_access(&self, table: TableId) -> bool {
        self.roles[table].gives_access || self.has_groups(table)
    }

    fn has_groups(&self, table: TableId) -> bool {
        self.is_root(table) || is_tenant_table(&self.tables.all[table].name.name)
    }

    pub(crate) fn has_memberships(&self, table: TableId) -> bool {
        !self.is_root(table) && self.list_links(table).any(|(_, link)| link.is_membership)
    }
}

impl TableBinding {
    fn read_membership(&mut self, row: &RowValues<'_>) -> Option<Membership> {
        if !self.map.has_memberships(self.table) || self.is_marked_ended(row) {
            return None;
        }
        let mut person = None;
        let mut groups = Vec::new();
        for (link, key) in self.list_references(row, true) {
            let map = &self.map;
            if map.links[link].is_membership {
                person = Some(key);
            } else if map.has_groups(map.targets[key.target].table) {
                groups.push(key);
            }
        }
        Some(Membership {
            person: person?,
            table: self.table,
            groups,
        })
    }

    /// Returns the person whom a row lets in. Another may have made the row, and a token that names only its maker
    /// is theirs.
    pub(crate) fn read_holder(&mut self, row: &RowValues<'_>) -> Option<RowKey> {
        if !self.map.roles[self.table].gives_access || self.is_marked_ended(row) {
            return None;
        }
        let references = self.list_references(row, true);
        let map = &self.map;
        let people = references
            .into_iter()
            .filter(|(_, key)| map.roles[map.targets[key.target].table].kind == TableKind::People);
        let holder = people
            .max_by_key(|(link, _)| (map.links[*link].is_membership, map.links[*link].is_personal));
        let (link, key) = holder?;
        (map.links[link].is_membership
            || map.links[link].is_personal
            || map.has_credentials(self.table))
        .then_some(key)
    }
}

impl RowVisitor for MembershipSearch {
    fn visit(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) -> Result<(), Fault> {
        if let Some(membership) = binding.read_membership(row)
            && !membership.groups.is_empty()
            && self.people.contains(&membership.person)
        {
            self.found.insert(membership);
        }
        Ok(())
    }
}

impl<T: Copy + Ord> Departures<T> {
    #[must_use]
    pub fn new(map: &Arc<LinkMap>) -> Self {
        let mut graph = OwnerGraph::new(map);
        graph.has_all_links = true;
        Self {
            graph,
            returning: Vec::new(),
            returning_groups: BTreeSet::new(),
        }
    }

    /// Whether no access would come back.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.returning.is_empty()
    }

    /// Adds a row that is to be `before` again.
    ///
    /// # Errors
    /// `Unsupported` if there are too many.
    pub fn add_row(
        &mut self,
        name: T,
        binding: &mut TableBinding,
        before: &RowValues<'_>,
        after: Option<&RowValues<'_>>,
    ) -> Result<(), Fault> {
        let is_gone = after.is_none_or(|row| binding.is_marked_ended(row));
        if is_gone && binding.map.has_groups(binding.table) {
            self.returning_groups.extend(binding.list_keys(before));
        }
        let Some(person) = binding.read_holder(before) else {
            return Ok(());
        };
        let membership = binding.read_membership(before);
        let is_there = after.is_some_and(|row| {
            binding.read_holder(row).as_ref() == Some(&person)
                && binding.read_membership(row) == membership
        });
        if !is_there {
            let facts = self.graph.read_facts(binding, before, None)?;
            self.graph.add_facts(facts.clone(), 1)?;
            self.returning.push(ReturningRow {
                name,
                person,
                membership,
                facts,
            });
        }
        Ok(())
    }

    /// Finds the rows whose person was a member of something above them in the `earlier` states, and is not in the
    /// `present` ones.
    ///
    /// # Errors
    /// As [`OwnerGraph::find_parents`].
    pub async fn find(
        mut self,
        earlier: &[StoredState<'_>],
        present: &[StoredState<'_>],
    ) -> Result<DepartedRows<T>, Fault> {
        let mut ended = self.read_memberships(earlier).await?;
        let lasting = self.read_memberships(present).await?;
        let is_readable = |table| {
            let mut parts = present
                .iter()
                .map(|own| own.list_parts(&self.graph.map, table));
            parts.any(|parts| !parts.is_empty())
        };
        ended.retain(|membership| !lasting.contains(membership) && is_readable(membership.table));
        ended.retain(|own| {
            !own.groups
                .iter()
                .any(|group| self.returning_groups.contains(group))
        });
        for membership in self
            .returning
            .iter()
            .filter_map(|row| row.membership.as_ref())
        {
            ended.remove(membership);
        }
        let mut groups_left: BTreeMap<RowKey, Vec<Vec<RowKey>>> = BTreeMap::new();
        for Membership { person, groups, .. } in ended {
            groups_left.entry(person).or_default().push(groups);
        }
        self.graph.want_named_rows()?;
        let graph = self.graph.find_parents(earlier).await?;
        let keyed_rows = graph
            .rows
            .keys()
            .flat_map(|row| row.keys.iter().map(move |key| (*key, row)));
        let by_key: BTreeMap<KeyId, &RowFacts> = keyed_rows.collect();
        let mut departed = DepartedRows {
            unwanted: BTreeSet::new(),
            needed: BTreeSet::new(),
            by_key: BTreeMap::new(),
            grants: Vec::new(),
        };
        for row in &self.returning {
            let Some(left) = groups_left.get(&row.person) else {
                continue;
            };
            let above = list_ancestors(&graph, &by_key, &row.facts);
            if left
                .iter()
                .any(|groups| groups.iter().all(|group| above.contains(group)))
            {
                departed.unwanted.insert(row.name);
                for key in &row.facts.keys {
                    departed
                        .by_key
                        .insert(RowKey::clone(graph.key(*key)), row.name);
                }
            }
        }
        Ok(departed)
    }

    async fn read_memberships(
        &self,
        states: &[StoredState<'_>],
    ) -> Result<BTreeSet<Membership>, Fault> {
        let map = &self.graph.map;
        let people = self.returning.iter().map(|row| row.person.clone());
        let mut search = MembershipSearch {
            people: people.collect(),
            found: BTreeSet::new(),
        };
        let tables: Vec<TableId> = map.list_membership_tables().collect();
        for state in states {
            for table in &tables {
                search = state.visit_table(map, *table, search).await?;
            }
        }
        Ok(search.found)
    }
}

/// Lists the keys of the rows that a row is a part of, up to the customer's tenant.
fn list_ancestors<'a>(
    graph: &'a OwnerGraph,
    by_key: &BTreeMap<KeyId, &RowFacts>,
    row: &RowFacts,
) -> BTreeSet<&'a RowKey> {
    let map = &graph.map;
    let mut ancestors = BTreeSet::new();
    let mut pending = vec![row];
    while let Some(row) = pending.pop() {
        for (link, id) in &row.references {
            let key: &RowKey = graph.key(*id);
            let kind = map.roles[map.targets[key.target].table].kind;
            let is_above = kind == TableKind::Tenants
                || kind == TableKind::Things && map.links[*link].decides();
            if is_above && ancestors.insert(key) {
                pending.extend(by_key.get(id));
            }
        }
    }
    ancestors
}

impl<T: Copy + Ord> DepartedRows<T> {
    /// Adds a row that is to be as it was, and that may refer to one of the memberships. If it `may_detach`, an
    /// optional reference needs none.
    pub fn add_child(
        &mut self,
        name: T,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
        may_detach: bool,
    ) {
        for (link, key) in binding.list_references(row, true) {
            let Some(membership) = self.by_key.get(&key) else {
                continue;
            };
            if may_detach && binding.map.links[link].leaves_null {
                continue;
            }
            if is_grant_table(&binding.map.tables.all[binding.table].name.name) {
                self.grants.push((*membership, name));
            } else if !self.unwanted.contains(&name) {
                self.needed.insert(*membership);
            }
        }
    }

    /// Call it after the last child.
    pub fn settle(&mut self) {
        self.unwanted = &self.unwanted - &self.needed;
        for (membership, grant) in &self.grants {
            if !self.needed.contains(membership) {
                self.unwanted.insert(*grant);
            }
        }
    }
}
