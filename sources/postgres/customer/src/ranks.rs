//! Chooses the links that say whose a row is.
//!
//! A comment has a task and an author. Both columns are `NOT NULL`, so both decide, and a guest's comment is disputed.
//! If the author is optional, only the task decides. The shortest path would be a bad rule: it leads through the author.

use std::collections::BTreeSet;

use crate::link_map::{Link, LinkId, LinkMap, LinkOrigin, LinkParent, LinkRank, TableId};
use crate::names::{find_stem, is_pointer};
use crate::tables::TableScope;

impl LinkMap {
    pub(crate) fn rank_links(&mut self) {
        let all = self.roles.iter().flat_map(|role| &role.links).copied();
        let (pointers, usable): (Vec<_>, Vec<_>) = all
            .filter(|id| self.may_decide(&self.links[*id]))
            .partition(|id| self.is_pointer(&self.links[*id]));
        self.find_paths(&usable);
        self.find_always_owned(&usable);
        for id in usable {
            self.links[id].rank = self.choose_rank(&self.links[id]);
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
            && (link.table != root || is_wanted_tree)
    }

    fn is_required(&self, link: &Link) -> bool {
        let columns = &self.tables.all[link.table].columns;
        link.columns.iter().all(|column| columns[*column].not_null)
    }

    /// Whether a link is named after its parent and nothing else, as `organization_id` is.
    fn is_plainly_named(&self, link: &Link) -> bool {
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
        let root = self.root_table();
        self.roles[root].has_path = true;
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

    fn find_always_owned(&mut self, usable: &[LinkId]) {
        let root = self.root_table();
        self.roles[root].is_always_owned = true;
        let is_certain = |id: &&LinkId| {
            let link = &self.links[**id];
            // Without a foreign key, the parent may be gone.
            self.is_required(link) && link.origin == LinkOrigin::ForeignKey
                || self.is_direct_link(link)
        };
        let certain = usable.iter().filter(is_certain).map(|id| &self.links[*id]);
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

    fn choose_rank(&self, link: &Link) -> LinkRank {
        let has_direct_link = self
            .list_links(link.table)
            .any(|(_, other)| self.is_direct_link(other));
        let is_to_root = self.find_parent(link) == Some(self.root_table());
        let is_tree = self.find_parent(link) == Some(link.table);
        let is_first = match link.origin {
            _ if !self.leads_to_path(link) => return LinkRank::Never,
            LinkOrigin::User => true,
            // A guess is not worth a dispute, if the row names its customer.
            LinkOrigin::Guess if has_direct_link && !is_to_root => return LinkRank::Never,
            _ if self.is_required(link) => !is_tree,
            _ => is_to_root && !has_direct_link && self.is_plainly_named(link),
        };
        if is_first {
            LinkRank::First
        } else if self.roles[link.table].is_always_owned {
            LinkRank::Never
        } else {
            LinkRank::Second
        }
    }

    /// Numbers the tables so that parents come first. A table with a type column comes as late as it can.
    fn order_tables(&mut self) {
        let mut left: BTreeSet<TableId> = self.list_with_path().collect();
        let mut order = 0;
        while let Some(first) = left.first() {
            let count_awaited = |table: &TableId| {
                let awaited = self
                    .list_deciding(*table)
                    .map(|(_, link)| match link.parent {
                        LinkParent::Target(target) => {
                            let parent = self.targets[target].table;
                            2 * usize::from(parent != *table && left.contains(&parent))
                        }
                        LinkParent::ByType(_) => 1,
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
