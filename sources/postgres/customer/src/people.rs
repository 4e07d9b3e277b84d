//! Finds the tables of people, the memberships that make them a customer's, their private data, and their secrets.
//!
//! `users` has no link to `organizations`, so no user is a customer's row. A copy still has the users that
//! `memberships` names, and none of the others.

use std::collections::BTreeSet;

use crate::link_map::{
    Link, LinkId, LinkMap, LinkOrigin, LinkParent, LinkRank, TableId, TableKind,
};
use crate::names::{split_words, strip_endings};
use crate::tables::{LinkedTable, TableScope};
use crate::vocabulary as words;

/// The number of links between a membership and its tenant.
pub(crate) const MAX_TENANT_DEPTH: usize = 2;

impl LinkedTable {
    /// Whether its rows are the people who use the application.
    pub(crate) fn has_logins(&self) -> bool {
        let has = |test: fn(&str) -> bool| self.list_column_names().any(test);
        // `project_users` only refers to a user.
        let is_join_table =
            has(|name| strip_endings(name) == ["user"]) && !has(words::is_login_column);
        has(words::is_password_column) && has(words::is_login_column)
            || words::is_people_table(&self.name.name) && !is_join_table
    }
}

impl LinkMap {
    pub(crate) fn has_logins(&self, table: TableId) -> bool {
        self.logins.contains(&table)
    }

    /// Whether a table has logins or memberships.
    pub(crate) fn lets_in(&self, table: TableId) -> bool {
        self.has_logins(table) || self.has_memberships(table)
    }

    /// Whether the rows of a table are people of any kind.
    pub(crate) fn has_people(&self, table: TableId) -> bool {
        self.has_logins(table)
            || self.tables.all[table]
                .list_column_names()
                .any(words::is_personal_column)
    }

    pub(crate) fn has_credentials(&self, table: TableId) -> bool {
        let own = &self.tables.all[table];
        words::is_credential_table(&own.name.name, own.list_column_names())
    }

    /// Whether the operator's staff keeps a table about its customers. A copy has it only by name.
    #[must_use]
    pub fn is_internal(&self, table: TableId) -> bool {
        let own = &self.tables.all[table];
        own.scope != TableScope::Whole
            && !self.is_root(table)
            && words::is_internal_table(&own.name.name)
    }

    /// Whether the new rows of a table only record what has happened.
    #[must_use]
    pub fn has_records(&self, table: TableId) -> bool {
        words::is_record_table(&self.tables.all[table].name.name)
    }

    fn has_column(&self, link: &Link, test: fn(&str) -> bool) -> bool {
        let columns = &self.tables.all[link.table].columns;
        link.columns
            .iter()
            .any(|column| test(&columns[*column].name))
    }

    /// Call it when the links have their ranks.
    pub(crate) fn find_people(&mut self) {
        let links: Vec<LinkId> = self.list_all_links().map(|(id, _)| id).collect();
        for id in &links {
            let link = &self.links[*id];
            self.links[*id].is_personal = link.origin != LinkOrigin::StoppedKey
                && (link.origin == LinkOrigin::User
                    || self.find_parent(link).is_none()
                    || self.is_plainly_named(link)
                    || self.is_one_to_one(link)
                    || self.has_column(link, words::is_holder_column));
        }
        self.find_kinds();
        for id in links {
            self.links[id].is_membership |= self.is_membership(&self.links[id]);
        }
        self.find_secrets();
        for table in 0..self.roles.len() {
            self.roles[table].has_global_rows = self.has_global_rows(table);
            self.find_marks(table);
        }
    }

    fn find_marks(&mut self, table: TableId) {
        let own = &self.tables.all[table];
        let list_columns = |test: fn(&str) -> bool| {
            let names = own.list_column_names().enumerate();
            names
                .filter(|(_, name)| test(name))
                .map(|(column, _)| column)
                .collect()
        };
        let list_marks = |find: &dyn Fn(&str) -> Option<words::Mark>| {
            let names = own.list_column_names().enumerate();
            names
                .filter_map(|(column, name)| Some((column, find(name)?)))
                .collect()
        };
        let name = &own.name.name;
        // The `internal_notes` of an order or a project are the customer's own.
        let has_tenants = self
            .roles
            .iter()
            .any(|role| role.kind == TableKind::Tenants);
        let is_known_to_staff = self.roles[table].kind == TableKind::Tenants
            || self.has_logins(table)
            || self.is_root(table) && !has_tenants
            || words::is_helpdesk_table(name);
        let parents = self
            .list_links(table)
            .filter_map(|(_, link)| self.find_parent(link));
        let is_of_helpdesk = (parents.chain([table]))
            .any(|own| words::is_helpdesk_table(&self.tables.all[own].name.name));
        let has_notes = !self.has_logins(table) && words::is_note_table(name);
        let gives_access = !self.is_root(table)
            && (self.has_memberships(table)
                || self.has_credentials(table)
                || words::is_access_table(name));
        let role = &mut self.roles[table];
        role.gives_access = gives_access;
        role.is_of_helpdesk = is_of_helpdesk;
        role.deletion_marks = list_columns(words::is_deletion_mark);
        role.ending_marks = list_marks(&words::find_ending_mark);
        if own.scope == TableScope::Whole {
            return;
        }
        if is_known_to_staff {
            role.staff_notes = list_columns(words::is_staff_note_column);
        }
        if has_notes {
            role.internal_marks =
                list_marks(&|column| words::find_audience_mark(column, is_of_helpdesk));
        }
        role.is_marked_internal = words::has_only_internal_notes(name);
    }

    /// Whether a parent has at most one such row.
    pub(crate) fn is_one_to_one(&self, link: &Link) -> bool {
        let own = &self.tables.all[link.table];
        own.key == link.columns || own.unique_keys.contains(&link.columns)
    }

    fn find_kinds(&mut self) {
        let mut above = vec![self.root_table()];
        let mut owned = BTreeSet::new();
        while let Some(table) = above.pop() {
            let links = self.list_links(table).map(|(_, link)| link);
            let parents: Vec<_> = links.filter_map(|link| self.find_parent(link)).collect();
            for parent in parents {
                if !self.has_path(parent)
                    && !self.has_logins(parent)
                    && owned.insert(parent)
                    && words::is_tenant_table(&self.tables.all[parent].name.name)
                {
                    self.roles[parent].kind = TableKind::Tenants;
                    above.push(parent);
                }
            }
        }
        for table in 0..self.roles.len() {
            if self.has_logins(table) && self.tables.all[table].scope != TableScope::Whole {
                self.roles[table].kind = TableKind::People;
            }
        }
        self.spread_personal_data();
        // Contacts and leads are people too. The customer's own address is not.
        for table in 0..self.roles.len() {
            let is_unexplained =
                self.roles[table].kind == TableKind::Things && !self.has_path(table);
            if is_unexplained
                && self.has_people(table)
                && !owned.contains(&table)
                && self.tables.all[table].scope != TableScope::Whole
            {
                self.roles[table].kind = TableKind::People;
            }
        }
        self.spread_personal_data();
    }

    fn spread_personal_data(&mut self) {
        loop {
            // A backup code is of its device's user, whatever the column is called.
            for id in 0..self.links.len() {
                let link = &self.links[id];
                let is_of_data =
                    |parent: TableId| self.roles[parent].kind == TableKind::PersonalData;
                let is_part = link.origin == LinkOrigin::ForeignKey
                    && self.is_required(link)
                    && self.find_parent(link).is_some_and(is_of_data);
                self.links[id].is_personal |= is_part;
            }
            let is_next = |link: &&Link| {
                let role = &self.roles[link.table];
                role.kind == TableKind::Things
                    && !role.is_always_owned
                    && self.tables.all[link.table].scope != TableScope::Whole
                    && link.is_personal
                    && self
                        .find_parent(link)
                        .is_none_or(|parent| self.is_of_people(parent))
            };
            let links = self.list_all_links().map(|(_, link)| link);
            let next: Vec<TableId> = links.filter(is_next).map(|link| link.table).collect();
            if next.is_empty() {
                return;
            }
            for table in next {
                self.roles[table].kind = TableKind::PersonalData;
            }
        }
    }

    pub(crate) fn is_of_people(&self, table: TableId) -> bool {
        matches!(
            self.roles[table].kind,
            TableKind::People | TableKind::PersonalData
        )
    }

    /// Whether a table's rows are parts of what the root belongs to, as teams are of a project's organisation.
    fn is_below_tenant(&self, table: TableId, depth: usize) -> bool {
        let links = self
            .list_links(table)
            .filter(|(_, link)| depth > 0 && self.is_required(link));
        let mut parents = links.filter_map(|(_, link)| self.find_parent(link));
        parents.any(|parent| match self.roles[parent].kind {
            TableKind::Tenants => true,
            TableKind::Things => self.is_below_tenant(parent, depth - 1),
            TableKind::People | TableKind::PersonalData => false,
        })
    }

    fn is_membership(&self, link: &Link) -> bool {
        let is_people = |table: &TableId| self.roles[*table].kind == TableKind::People;
        let Some(people) = self.find_parent(link).filter(is_people) else {
            return false;
        };
        if link.origin == LinkOrigin::StoppedKey
            || !self.has_path(link.table) && !self.is_below_tenant(link.table, MAX_TENANT_DEPTH)
        {
            return false;
        }
        if self.is_root(link.table) {
            return self.has_column(link, words::is_holder_column);
        }
        let own = &self.tables.all[link.table];
        let parents = || {
            self.list_links(link.table)
                .filter_map(|(_, other)| self.find_parent(other))
        };
        let names_member = link.is_personal
            || parents().filter(|parent| *parent == people).count() == 1
                && !self.has_column(link, words::is_actor_column);
        let is_below_customer = parents().any(|parent| {
            parent == self.root_table()
                || self.roles[parent].kind == TableKind::Tenants
                || self.has_path(parent)
                    && words::is_tenant_table(&self.tables.all[parent].name.name)
        });
        let is_invitation = split_words(&own.name.name)
            .iter()
            .any(|word| word.starts_with("invit"));
        let is_grant = words::is_grant_table(&own.name.name)
            || own.list_column_names().any(words::is_role_column)
                && !words::is_private_table(&own.name.name)
            || own.name.name.starts_with('_') && own.columns.len() == 2;
        names_member
            && !is_invitation
            && !words::is_visit_table(&own.name.name)
            && (words::is_membership_table(&own.name.name) || is_below_customer && is_grant)
    }

    fn find_secrets(&mut self) {
        for table in 0..self.roles.len() {
            let own = &self.tables.all[table];
            let has_credentials = self.has_credentials(table);
            let is_secret = |column: &usize| {
                let name = &own.columns[*column].name;
                let form = own.columns[*column].form;
                let is_linked = self
                    .list_links(table)
                    .any(|(_, link)| link.columns.contains(column));
                // A generated id only tells rows apart, unless the table has no other secret.
                let is_plain_id = name == "id"
                    && (form.is_number() || own.list_column_names().any(words::is_secret_column));
                let is_named = words::is_secret_column(name)
                    && (!form.is_number()
                        || split_words(name).pop().is_some_and(|word| word == "code"));
                let is_value = has_credentials && words::is_credential_value(name) && !is_plain_id;
                !is_linked && form.may_hold_secret() && (is_named || is_value)
            };
            let is_container = |column: &usize| {
                let form = own.columns[*column].form;
                words::is_container_column(&own.name.name, &own.columns[*column].name)
                    && form.may_hold_secret()
                    && !form.is_number()
            };
            let columns = || 0..own.columns.len();
            let secrets: BTreeSet<usize> = columns().filter(is_secret).collect();
            let others = columns().filter(|column| !secrets.contains(column));
            self.roles[table].containers = others.filter(is_container).collect();
            self.roles[table].secrets = secrets;
        }
        let mut referring = Vec::new();
        for (_, link) in self.list_all_links() {
            if let LinkParent::Target(target) = link.parent {
                let parent = &self.targets[target];
                let pairs = link.columns.iter().zip(&parent.columns);
                let secret =
                    pairs.filter(|(_, key)| self.roles[parent.table].secrets.contains(key));
                referring.extend(secret.map(|(column, _)| (link.table, *column)));
            }
        }
        for (table, column) in referring {
            self.roles[table].secrets.insert(column);
        }
    }

    /// Whether rows of a table that belong to no customer can be for all of them.
    pub(crate) fn may_share_rows(&self, table: TableId) -> bool {
        let own = &self.tables.all[table];
        self.has_path(table)
            && !self.roles[table].is_always_owned
            && !self.has_logins(table)
            && !self.has_credentials(table)
            && (words::is_catalog_table(&own.name.name) || !self.has_people(table))
            && !words::is_private_table(&own.name.name)
    }

    fn has_global_rows(&self, table: TableId) -> bool {
        let is_catalog = words::is_catalog_table(&self.tables.all[table].name.name);
        let is_tenant = |(_, link): (_, &Link)| {
            let is_to_root = self.find_parent(link) == Some(self.root_table());
            !link.leaves_null && (is_catalog || is_to_root && link.rank == LinkRank::First)
        };
        self.may_share_rows(table) && self.list_deciding(table).any(is_tenant)
    }
}
