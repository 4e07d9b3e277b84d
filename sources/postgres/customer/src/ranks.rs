//! Chooses the links that say whose a row is.
//!
//! A task has a project and an assignee. The project is `NOT NULL`, so it alone decides. The shortest path would be a
//! bad rule: it leads through the assignee.
//!
//! A comment has a task and an author. The author only says who acted, so a guest's comment goes with its task.

use std::collections::BTreeSet;

use crate::link_map::{Link, LinkId, LinkMap, LinkOrigin, LinkRank, TableId};
use crate::names::{find_stem, is_pointer};
use crate::tables::TableScope;
use crate::vocabulary::{is_actor_column, is_content_table, is_membership_table};

impl LinkMap {
    pub(crate) fn rank_links(&mut self) {
        self.list_referenced_targets();
        let all = self.list_all_links().map(|(id, _)| id);
        let (pointers, usable): (Vec<_>, Vec<_>) = all
            .filter(|id| self.may_decide(&self.links[*id]))
            .partition(|id| self.is_pointer(&self.links[*id]));
        self.find_paths(&usable);
        self.find_always_owned(&usable);
        let usable: BTreeSet<LinkId> = usable.into_iter().collect();
        for id in &usable {
            self.links[*id].rank = self.choose_rank(&self.links[*id], &usable);
        }
        let is_worth_telling = |id: &LinkId| {
            let link = &self.links[*id];
            !self.has_path(link.table) && self.leads_to_path(link)
        };
        self.pointers = pointers.into_iter().filter(is_worth_telling).collect();
        self.order_tables();
    }

    /// Links out of the root do not decide, which opens the cycle between an organisation and its owner.
    fn may_decide(&self, link: &Link) -> bool {
        let root = self.root_table();
        let is_wanted_tree =
            link.origin == LinkOrigin::User && self.find_parent(link) == Some(root);
        link.origin != LinkOrigin::StoppedKey
            && self.tables.all[link.table].scope == TableScope::Linked
            && (!self.is_root(link.table) || is_wanted_tree)
    }

    pub(crate) fn is_required(&self, link: &Link) -> bool {
        let columns = &self.tables.all[link.table].columns;
        link.columns.iter().all(|column| columns[*column].not_null)
    }

    /// Whether a link is named after its parent and nothing else, as `organization_id` is.
    pub(crate) fn is_plainly_named(&self, link: &Link) -> bool {
        let own = &self.tables.all[link.table];
        let parent = self.find_parent(link);
        link.columns.iter().any(|column| {
            let stem = find_stem(&own.columns[*column].name);
            stem.is_some_and(|stem| self.tables.nouns.find_for_column(&stem, &own.name) == parent)
        })
    }

    /// Whether an optional link only remembers a choice, as `organizations.default_project_id` does.
    fn is_pointer(&self, link: &Link) -> bool {
        let Some(parent) = self.find_parent(link) else {
            return false;
        };
        if link.origin == LinkOrigin::User || self.is_required(link) || self.is_plainly_named(link)
        {
            return false;
        }
        let columns = &self.tables.all[link.table].columns;
        link.columns
            .iter()
            .any(|column| is_pointer(&columns[*column].name))
            || parent != link.table && self.requires(parent, link.table)
    }

    /// Whether each row of `child` needs a row of `ancestor`.
    fn requires(&self, child: TableId, ancestor: TableId) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending = vec![child];
        while let Some(table) = pending.pop() {
            let required = self
                .list_links(table)
                .filter(|(_, link)| self.is_required(link));
            let parents = required.filter_map(|(_, link)| self.find_parent(link));
            pending.extend(parents.filter(|parent| seen.insert(*parent)));
        }
        seen.contains(&ancestor)
    }

    fn leads_to_path(&self, link: &Link) -> bool {
        self.find_parent(link)
            .is_none_or(|parent| self.has_path(parent))
    }

    /// Gives a path to each table with a link to one that has a path, the nearest tables first.
    fn find_paths(&mut self, usable: &[LinkId]) {
        for table in 0..self.roles.len() {
            let is_root = self.is_root(table);
            self.roles[table].has_path = is_root;
            self.roles[table].is_always_owned = is_root;
        }
        loop {
            let is_next = |id: &LinkId| {
                !self.has_path(self.links[*id].table) && self.leads_to_path(&self.links[*id])
            };
            let next: Vec<LinkId> = usable.iter().copied().filter(is_next).collect();
            if next.is_empty() {
                return;
            }
            for id in next {
                let role = &mut self.roles[self.links[id].table];
                role.has_path = true;
                role.next_link.get_or_insert(id);
            }
        }
    }

    pub(crate) fn find_possible_paths(&mut self) {
        loop {
            let is_next = |table: &TableId| {
                let role = &self.roles[*table];
                let links = self
                    .list_links(*table)
                    .filter(|(_, link)| self.may_decide(link) && !self.is_pointer(link));
                let doubted = role.doubts.iter().flat_map(|doubt| &doubt.candidates);
                let doubted = doubted.map(|target| self.targets[*target].table);
                let mut parents = links
                    .filter_map(|(_, link)| self.find_parent(link))
                    .chain(doubted);
                !role.may_have_path
                    && (role.has_path
                        || !self.is_shared(*table)
                            && parents.any(|parent| self.roles[parent].may_have_path))
            };
            let next: Vec<TableId> = (0..self.roles.len()).filter(is_next).collect();
            if next.is_empty() {
                return;
            }
            for table in next {
                self.roles[table].may_have_path = true;
            }
        }
    }

    fn find_always_owned(&mut self, usable: &[LinkId]) {
        let links = usable.iter().map(|id| &self.links[*id]);
        let certain = links.filter(|link| self.is_certain(link));
        let certain: Vec<_> = certain
            .filter_map(|link| Some((link.table, self.find_parent(link)?)))
            .collect();
        loop {
            let is_owned = |table: TableId| self.roles[table].is_always_owned;
            let next = certain
                .iter()
                .filter(|(child, parent)| is_owned(*parent) && !is_owned(*child));
            let next: Vec<TableId> = next.map(|(child, _)| *child).collect();
            if next.is_empty() {
                return;
            }
            for table in next {
                self.roles[table].is_always_owned = true;
            }
        }
    }

    /// Whether a link names a customer in every row.
    fn is_direct_link(&self, link: &Link) -> bool {
        link.origin != LinkOrigin::StoppedKey
            && self.is_required(link)
            && self.find_parent(link) == Some(self.root_table())
    }

    /// Whether each row has a parent by a link. Without a foreign key, the parent may be gone.
    fn is_certain(&self, link: &Link) -> bool {
        self.is_required(link) && link.origin == LinkOrigin::ForeignKey || self.is_direct_link(link)
    }

    /// Whether a link names a person who did something, and not the person whose its row is.
    fn names_actor(&self, link: &Link) -> bool {
        let own = &self.tables.all[link.table];
        let is_person = |parent| !self.is_root(parent) && self.has_logins(parent);
        link.origin != LinkOrigin::User
            && self.find_parent(link).is_some_and(is_person)
            && (is_content_table(&own.name.name)
                || is_membership_table(&own.name.name)
                || link
                    .columns
                    .iter()
                    .any(|column| is_actor_column(&own.columns[*column].name)))
    }

    fn choose_rank(&self, link: &Link, usable: &BTreeSet<LinkId>) -> LinkRank {
        let others = self
            .list_links(link.table)
            .filter(|(id, _)| usable.contains(id));
        let others: Vec<&Link> = others.map(|(_, other)| other).collect();
        let has_direct_link = others.iter().any(|other| self.is_direct_link(other));
        let is_anchored = others.iter().any(|other| {
            let is_owned =
                |parent: TableId| parent != link.table && self.roles[parent].is_always_owned;
            self.is_certain(other)
                && !self.names_actor(other)
                && self.find_parent(other).is_some_and(is_owned)
        });
        let is_to_root = self.find_parent(link) == Some(self.root_table());
        let is_tree = self.find_parent(link) == Some(link.table);
        let rank = match link.origin {
            _ if !self.leads_to_path(link) => LinkRank::Never,
            LinkOrigin::User => LinkRank::First,
            // A guess is not worth a dispute, if the row names its customer.
            LinkOrigin::Guess if has_direct_link && !is_to_root => LinkRank::Never,
            _ if self.names_actor(link) && self.is_required(link) => LinkRank::Actor,
            _ if self.names_actor(link) => LinkRank::OptionalActor,
            _ if self.is_required(link) && !is_tree => LinkRank::First,
            _ if is_to_root && !has_direct_link && self.is_plainly_named(link) => LinkRank::First,
            _ => LinkRank::Second,
        };
        if rank != LinkRank::First && is_anchored {
            LinkRank::Never
        } else {
            rank
        }
    }

    /// Numbers the tables so that parents come first, and deciding ones before all. A table with a type column comes as
    /// late as it can.
    fn order_tables(&mut self) {
        let mut left: BTreeSet<TableId> = self.list_with_path().collect();
        left.retain(|table| !self.is_root(*table));
        let mut order = 0;
        while let Some(first) = left.first() {
            let count_awaited = |table: &TableId| {
                let awaited = self.list_links(*table).map(|(_, link)| {
                    let weight = match self.find_parent(link) {
                        Some(parent) => 2 * usize::from(parent != *table && left.contains(&parent)),
                        None => 1,
                    };
                    if link.decides() { 100 * weight } else { weight }
                });
                awaited.sum::<usize>()
            };
            let mut next: Vec<TableId> = left
                .iter()
                .copied()
                .filter(|table| count_awaited(table) == 0)
                .collect();
            if next.is_empty() {
                next.push(
                    left.iter()
                        .copied()
                        .min_by_key(count_awaited)
                        .unwrap_or(*first),
                );
            }
            for table in next {
                order += 1;
                self.roles[table].order = order;
                left.remove(&table);
            }
        }
    }
}
