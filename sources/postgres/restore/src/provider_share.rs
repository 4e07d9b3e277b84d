//! Separates what is the provider's in a backup from what is the customer's.
//!
//! A backup has all that its role could see, so the same rules serve backups of every release. The
//! provider's [`Profile`] lists names. These rules need none, and hold at an unknown provider too:
//!
//! * A superuser that owns no table runs the server. A role that is no superuser does not create it.
//! * The default privileges of such a role, and its grants on the server's own objects, stay behind.
//! * Whatever else it owns is restored, and belongs to the restoring role.
//!
//! `objects` applies them to a database's definitions, and `globals` to roles and settings.

mod globals;
mod objects;

use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::{Archive, Kind};
use holdfast_postgres_server::provider::{Profile, Provider};
use holdfast_postgres_state::logged_state::LogEnd;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, Target};
use std::collections::BTreeSet;
use tokio::sync::OnceCell;

use crate::TargetFacts;
use crate::select::SelectedDatabase;
use crate::select::secrets::is_for_others;

pub(crate) use globals::change_owner;

/// The server that was backed up.
#[derive(Debug, Default)]
pub(crate) struct SourceServer {
    pub(crate) provider: Provider,
    /// Its roles at the time of the latest restored database.
    pub(crate) globals: Globals,
    /// The layer and the object of each restored database's schema.
    schemas: Vec<(usize, String)>,
    table_owners: OnceCell<BTreeSet<String>>,
}

/// The provider's share of the roles in a backup.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProviderShare {
    pub(crate) provider: Provider,
    /// The superusers that own no table.
    operators: BTreeSet<String>,
    /// The customer's roles that administer the server. Their powers are a gift of the provider.
    admins: BTreeSet<String>,
    /// The admin that the provider hands out, unless it owns a table. Each server has such a login.
    default_admin: Option<String>,
}

impl ProviderShare {
    pub(crate) fn profile(&self) -> &'static Profile {
        self.provider.profile()
    }

    /// Returns whether a role is the provider's.
    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.profile().roles.has(role) || self.operators.contains(role)
    }

    /// Returns whether a role is the provider's, and no customer acts as it.
    pub(crate) fn is_staff(&self, role: &str) -> bool {
        self.has_role(role) && !self.profile().admin_groups.has(role)
    }

    pub(crate) fn is_admin(&self, role: &str) -> bool {
        self.admins.contains(role)
    }

    /// Returns whether the restoring role takes the place of an owner. That is one of the provider's roles,
    /// or the customer's admin if a superuser of the target has its name.
    pub(crate) fn is_out_of_reach(&self, role: &str, target: &TargetFacts) -> bool {
        let is_taken = self.is_admin(role) && target.superusers.contains(role);
        (self.has_role(role) || is_taken) && !target.member_of.contains(role)
    }

    /// Records that these roles are in use. Many applications log in as the provider's default admin.
    pub(crate) fn count_as_used(&mut self, roles: &BTreeSet<String>) {
        self.default_admin.take_if(|admin| roles.contains(admin));
    }

    /// Returns whether a role is the customer's, and the application may need it.
    pub(crate) fn may_serve_application(&self, role: &str) -> bool {
        !self.has_role(role) && self.default_admin.as_deref() != Some(role)
    }
}

impl SourceServer {
    pub(crate) async fn read(
        restore: &LoggedRestore,
        databases: &[SelectedDatabase],
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let mut source = Self::default();
        for database in databases {
            let newest = database.newest()?;
            source
                .schemas
                .push((newest.layer, newest.catalog.schema.clone()));
        }
        // The databases may have different times, and the latest one needs the most roles.
        let time_of = |database: &&SelectedDatabase| database.state.point().map(|point| point.time);
        if let Some(latest) = databases.iter().rev().max_by_key(time_of) {
            source.globals = read_globals(restore, latest, layer_reader).await?;
        }
        if is_for_others(restore) {
            source.globals.remove_secrets();
        }
        let mut signs = BTreeSet::new();
        for role in &source.globals.roles {
            // Heroku's role is no superuser, and its name is its only sign.
            if role.superuser
                || Provider::Heroku
                    .profile()
                    .signs
                    .contains(&role.name.as_str())
            {
                signs.insert(role.name.clone());
            }
        }
        if source.globals.roles.is_empty() {
            signs = source.list_owners(|_| true, layer_reader).await?;
        }
        source.provider = Provider::recognise(|sign| signs.contains(sign));
        Ok(source)
    }

    async fn list_owners(
        &self,
        is_counted: fn(Kind) -> bool,
        layer_reader: &dyn LayerReader,
    ) -> Result<BTreeSet<String>, Fault> {
        let mut owners = BTreeSet::new();
        for (layer, schema) in &self.schemas {
            let mut entries = Archive::parse(&layer_reader.blob(*layer, schema).await?)?.entries;
            entries.retain(|entry| is_counted(entry.kind()));
            owners.extend(entries.into_iter().filter_map(|entry| entry.owner));
        }
        Ok(owners)
    }

    /// Returns the provider's share. A superuser restores all of a self-managed server.
    pub(crate) async fn find_share(
        &self,
        is_superuser: bool,
        layer_reader: &dyn LayerReader,
    ) -> Result<ProviderShare, Fault> {
        if is_superuser && self.provider == Provider::Own {
            return Ok(ProviderShare::default());
        }
        let listing = || self.list_owners(|kind| kind == Kind::Table, layer_reader);
        let table_owners = self.table_owners.get_or_try_init(listing).await?;
        Ok(ProviderShare::of(
            self.provider,
            &self.globals,
            table_owners,
        ))
    }
}

impl ProviderShare {
    pub(crate) fn of(
        provider: Provider,
        globals: &Globals,
        table_owners: &BTreeSet<String>,
    ) -> Self {
        /// The name of the default admin, unless the customer chooses one.
        const USUAL_ADMIN: &str = "postgres";
        let mut share = Self {
            provider,
            ..Self::default()
        };
        for role in &globals.roles {
            if role.superuser && !table_owners.contains(&role.name) {
                share.operators.insert(role.name.clone());
            }
        }
        let admin_groups = provider.profile().admin_groups;
        let members = globals
            .memberships
            .iter()
            .filter(|grant| admin_groups.has(&grant.group));
        let members: BTreeSet<&str> = members.map(|grant| grant.member.as_str()).collect();
        for role in &globals.roles {
            let name = role.name.as_str();
            let is_usual = provider != Provider::Own && name == USUAL_ADMIN;
            if role.create_role && (is_usual || members.contains(name)) && !share.has_role(name) {
                share.admins.insert(role.name.clone());
            }
        }
        let default_admin = if share.admins.len() == 1 {
            share.admins.first()
        } else {
            share.admins.get(USUAL_ADMIN)
        };
        share.default_admin = default_admin
            .filter(|name| !table_owners.contains(*name))
            .cloned();
        share
    }
}

async fn read_globals(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    layer_reader: &dyn LayerReader,
) -> Result<Globals, Fault> {
    // A changed role is no gap of a single database, so its layer may be out of date.
    if restore.target != Target::Source
        && let Some(LogEnd::Segment(segment)) = database.state.log.as_ref().map(|log| &log.end)
        && !segment.description.globals.roles.is_empty()
    {
        return Ok(segment.description.globals.clone());
    }
    let newest = database.newest()?;
    from_json(
        &layer_reader
            .blob(newest.layer, &newest.catalog.globals)
            .await?,
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Builds roles that may log in and create roles, with memberships as pairs of a group and a member.
    pub(crate) fn build_globals(
        roles: &[&str],
        superusers: &[&str],
        grants: &[(&str, &str)],
    ) -> Globals {
        let role = |name: &&str| {
            serde_json::json!({
                "name": name, "superuser": superusers.contains(name), "inherit": true, "create_role": true,
                "create_database": false, "login": true, "replication": false, "bypass_rls": false,
                "connection_limit": -1, "settings": []
            })
        };
        let grant = |(group, member): &(&str, &str)| serde_json::json!({ "group": group, "member": member, "admin": false });
        let roles: Vec<_> = roles.iter().chain(superusers).map(role).collect();
        let memberships: Vec<_> = grants.iter().map(grant).collect();
        let globals = serde_json::json!({ "roles": roles, "memberships": memberships, "tablespaces": [], "passwords": true });
        serde_json::from_value(globals).expect("globals")
    }

    pub(crate) fn build_share(
        provider: Provider,
        globals: &Globals,
        table_owners: &[&str],
    ) -> ProviderShare {
        let table_owners = table_owners.iter().map(|&name| name.to_owned()).collect();
        ProviderShare::of(provider, globals, &table_owners)
    }

    #[test]
    fn at_an_unknown_provider_a_superuser_without_tables_is_the_providers() {
        let globals = build_globals(&["app"], &["_operator", "legacy"], &[]);
        let share = build_share(Provider::Own, &globals, &["app", "legacy"]);
        assert!(share.has_role("_operator"));
        assert!(!share.has_role("legacy") && !share.has_role("app"));
    }

    #[test]
    fn the_default_admin_serves_the_application_only_if_it_owns_a_table() {
        let grants = [
            ("cloudsqlsuperuser", "postgres"),
            ("cloudsqlsuperuser", "app"),
        ];
        let globals = build_globals(
            &["app", "cloudsqlsuperuser", "postgres"],
            &["cloudsqladmin"],
            &grants,
        );
        let share = build_share(Provider::Google, &globals, &[]);
        assert!(share.is_admin("app") && share.may_serve_application("app"));
        assert!(!share.may_serve_application("postgres"));
        assert!(
            build_share(Provider::Google, &globals, &["postgres"])
                .may_serve_application("postgres")
        );
    }
}
