//! Takes the provider's share out of a database's definitions.

use holdfast_postgres_schema::definition::rights::{roles_of_rights, split_statements};
use holdfast_postgres_schema::{Archive, Clause, Entry, EntryId, Kind};
use holdfast_postgres_server::identifier::quote;
use holdfast_types::count_of;
use std::collections::{BTreeMap, BTreeSet};

use super::ProviderShare;
use crate::{Finding, TargetFacts, limit_rights, spare_missing_roles};

/// pg_dump's name for the privileges on the schema `public`, which has no entry of its own.
const PUBLIC_SCHEMA: &str = "SCHEMA \"public\"";

impl ProviderShare {
    /// Removes the provider's objects and grants. `provided` are the schemas that the same provider has
    /// filled in the target database already. Elsewhere, the tables with the customer's rows stay, and
    /// so does what the customer's objects need.
    pub(crate) fn remove_from_archive(
        &self,
        archive: &mut Archive,
        provided: &BTreeSet<String>,
        target: &TargetFacts,
    ) -> Option<Finding> {
        let mut gone = if provided.is_empty() {
            self.find_unneeded(archive)
        } else {
            self.find_provided(archive, provided)
        };
        let is_out_of_reach = |role: &str| self.is_out_of_reach(role, target);
        for entry in archive
            .entries
            .iter_mut()
            .filter(|entry| entry.label == "DEFAULT ACL")
        {
            // Default privileges only concern the objects that their role creates.
            match entry.owner.as_deref().filter(|role| is_out_of_reach(role)) {
                Some(admin) if self.is_admin(admin) => {
                    let clause = format!(" FOR ROLE {}", quote(admin));
                    entry.definition = entry.definition.replace(&clause, "");
                }
                Some(_) => {
                    gone.insert(entry.id);
                }
                None => {}
            }
        }
        archive.remove(&gone);
        self.remove_grants_on_server_objects(archive);

        let mut adopted = 0;
        for entry in &mut archive.entries {
            if entry.owner.as_deref().is_some_and(is_out_of_reach) {
                adopted += usize::from(entry.own_owner().is_some() && !is_public_schema(entry));
                entry.owner = None;
            }
        }
        let exists = |role: &str| !self.has_role(role) || target.roles.contains(role);
        limit_rights(archive, true, exists);
        // A policy for a role of the application must not vanish silently.
        spare_missing_roles(archive, false, |role| {
            exists(role) || self.profile().application_roles.has(role)
        });
        (adopted > 0).then(|| {
            let objects = format!("{} of the server's own roles", count_of(adopted, "object"));
            Finding::changed(objects, "the restoring role will own them")
        })
    }

    /// Names the source's admins whose default privileges do not apply to the restoring role's new tables.
    pub(crate) fn describe_former_admins(
        &self,
        archive: &Archive,
        target: &TargetFacts,
    ) -> Vec<Finding> {
        let defaults = archive
            .entries
            .iter()
            .filter(|entry| entry.label == "DEFAULT ACL");
        let mut admins: BTreeSet<&String> =
            defaults.filter_map(|entry| entry.owner.as_ref()).collect();
        admins.retain(|role| self.is_admin(role) && **role != target.role);
        let describe = |admin: &String| {
            let how = "they stay with that role, which was an admin of the source, so run migrations as that role";
            Finding::changed(
                format!("the default privileges of {}", admin.escape_debug()),
                how,
            )
        };
        admins.into_iter().map(describe).collect()
    }

    /// Returns whether an entry holds nothing of the customer's.
    fn has_entry(&self, database: &str, entry: &Entry) -> bool {
        let profile = self.profile();
        match entry.kind() {
            Kind::Extension => return profile.extensions.has(&entry.name),
            _ if entry.label == "PUBLICATION" => return profile.publications.has(&entry.name),
            _ => {}
        }
        let owner = entry.owner.as_deref().unwrap_or_default();
        if !profile.roles.has(owner) || !self.is_staff(owner) {
            return false;
        }
        let schema = entry.schema.as_deref().unwrap_or_default();
        match entry.kind() {
            Kind::EventTrigger => true,
            Kind::Function if entry.has_clause(Clause::EventTriggerResult) => true,
            Kind::Schema => profile.has_schema(database, &entry.name),
            Kind::Table => profile.has_table(database, schema, &entry.name),
            _ => profile.has_schema(database, schema),
        }
    }

    fn is_of_staff(&self, entry: &Entry) -> bool {
        entry
            .owner
            .as_deref()
            .is_some_and(|owner| self.is_staff(owner))
    }

    /// Finds the provider's objects and their parts, except those that another object needs.
    fn find_unneeded(&self, archive: &Archive) -> BTreeSet<EntryId> {
        let mut gone = BTreeSet::new();
        // An entry follows those that it needs, except for a sequence and its table.
        for _pass in 0..2 {
            for entry in &archive.entries {
                let may_be_part = entry.kind() == Kind::Publication
                    || self.is_of_staff(entry) && !entry.is_table();
                let is_part = may_be_part && entry.needs.iter().any(|need| gone.contains(need));
                if is_part || self.has_entry(&archive.database, entry) {
                    gone.insert(entry.id);
                }
            }
        }
        let by_id = archive.by_id();
        let mut needs: Vec<EntryId> = Vec::new();
        for entry in &archive.entries {
            if !gone.contains(&entry.id) && !matches!(entry.kind(), Kind::Rights | Kind::Remark) {
                needs.extend(&entry.needs);
            }
        }
        while let Some(need) = needs.pop() {
            if gone.remove(&need) {
                needs.extend(by_id.get(&need).into_iter().flat_map(|entry| &entry.needs));
            }
        }
        gone
    }

    /// Finds the objects that the provider has made in the target database too.
    fn find_provided(&self, archive: &Archive, provided: &BTreeSet<String>) -> BTreeSet<EntryId> {
        let by_id = archive.by_id();
        let is_provided = |entry: &&Entry| {
            let schema = match entry.kind() {
                // The customer may have installed one, or added tables to one. Those that the
                // database has are left out with its other prepared objects.
                Kind::Extension => return false,
                Kind::Publication if !self.is_of_staff(entry) => return false,
                Kind::Schema => Some(&entry.name),
                _ => entry.schema.as_ref(),
            };
            let is_in_provided =
                self.is_of_staff(entry) && schema.is_some_and(|name| provided.contains(name));
            (is_in_provided || self.has_entry(&archive.database, entry))
                && !self.is_addition(entry, &by_id)
        };
        archive
            .entries
            .iter()
            .filter(is_provided)
            .map(|entry| entry.id)
            .collect()
    }

    /// Returns whether the customer has added an object to a table of the provider's. pg_dump gives it
    /// the table's owner.
    fn is_addition(&self, entry: &Entry, by_id: &BTreeMap<EntryId, &Entry>) -> bool {
        let mut needs = entry.needs.iter().filter_map(|need| by_id.get(need));
        match entry.label.as_str() {
            "POLICY" => true,
            "TRIGGER" => needs.any(|function| {
                // The provider's own triggers call functions of their table's schema.
                function.kind() == Kind::Function
                    && (!self.is_of_staff(function) || function.schema != entry.schema)
            }),
            _ => false,
        }
    }

    /// Keeps only the grants to the application's roles on objects that no restore creates, such as the
    /// functions of the catalog and of extensions.
    fn remove_grants_on_server_objects(&self, archive: &mut Archive) {
        let created: BTreeSet<EntryId> = archive.entries.iter().map(|entry| entry.id).collect();
        let is_to_application = |statement: &&str| {
            let roles = roles_of_rights(statement);
            !roles.is_empty()
                && roles
                    .iter()
                    .all(|role| !self.has_role(role) && !self.is_admin(role))
        };
        archive.entries.retain_mut(|entry| {
            let is_on_created = entry.needs.iter().any(|need| created.contains(need));
            if entry.label != "ACL"
                || is_on_created
                || entry.name == PUBLIC_SCHEMA
                || !self.is_of_staff(entry)
            {
                return true;
            }
            entry.definition = split_statements(&entry.definition)
                .into_iter()
                .filter(is_to_application)
                .collect();
            !entry.definition.is_empty()
        });
    }
}

fn is_public_schema(entry: &Entry) -> bool {
    entry.kind() == Kind::Schema && entry.name == "public"
}
