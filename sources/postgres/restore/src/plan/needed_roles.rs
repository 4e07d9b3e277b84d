//! Chooses the roles that come with databases that are restored by name.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_schema::Archive;
use holdfast_postgres_schema::globals::{DatabaseFacts, Globals, ServerRole};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::{Finding, PlanLevel};
use crate::load::large_objects::LargeObjectRoles;
use crate::select::Selection;

/// The built-in roles whose members use every database without being named in it.
const ALL_DATA: [&str; 2] = ["pg_read_all_data", "pg_write_all_data"];

/// Returns whether the server is the one that was backed up, and still has the very database. A role that
/// it lacks was then dropped on purpose, and must not log in again.
pub(crate) async fn is_alive(session: &Session, catalog: &DatabaseCatalog) -> Result<bool, Fault> {
    is_original(session, catalog, &catalog.facts.name).await
}

/// Returns whether the database with this name is the one that was backed up.
pub(crate) async fn is_original(
    session: &Session,
    catalog: &DatabaseCatalog,
    name: &str,
) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT s.system_identifier FROM pg_catalog.pg_database AS d, pg_catalog.pg_control_system() AS s
         WHERE d.datname = {} AND d.oid = {}",
        literal(name),
        catalog.database
    );
    let reading = query_rows(session, "cannot identify the server", &sql);
    // A managed service may hide the identifier.
    let Ok(rows) = session.attempt(reading).await? else {
        return Ok(false);
    };
    let is_same = |text: String| text.parse().map(i64::cast_unsigned) == Ok(catalog.system_id);
    Ok(rows.iter().any(|row| is_same(row.text(0))))
}

/// The roles that some databases name.
#[derive(Debug, Default)]
pub(crate) struct NamedRoles {
    pub(crate) all: BTreeSet<String>,
    pub(super) of_policies: BTreeSet<String>,
}

impl NamedRoles {
    /// Reads those of a selection's whole databases.
    pub(super) async fn read(
        selection: &Selection,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let mut named = Self::default();
        for database in selection
            .databases
            .iter()
            .filter(|database| database.chosen().is_none())
        {
            let newest = database.newest()?;
            let schema = layer_reader
                .blob(newest.layer, &newest.catalog.schema)
                .await?;
            named.add(&Archive::parse(&schema)?, &newest.catalog.facts);
            let roles = LargeObjectRoles::read(database, layer_reader).await?;
            named.all.extend(roles.owners);
            named.all.extend(roles.grantees);
        }
        Ok(named)
    }

    pub(crate) fn add(&mut self, archive: &Archive, facts: &DatabaseFacts) {
        for entry in &archive.entries {
            let mentioned = entry.list_roles();
            if entry.label == "POLICY" {
                self.of_policies.extend(mentioned.iter().cloned());
            }
            self.all.extend(mentioned);
            self.all.extend(entry.owner.clone());
        }
        self.all.insert(facts.owner.clone());
        self.all
            .extend(facts.settings.iter().filter_map(|(role, _)| role.clone()));
        let grants = facts.grants.iter().flatten();
        self.all
            .extend(grants.filter_map(|grant| grant.grantee.clone()));
    }
}

/// Adds to `roles` those that can act as one of them. A superuser needs no membership for that.
pub(crate) fn add_members(globals: &Globals, roles: &mut BTreeSet<String>) {
    let superusers = globals.roles.iter().filter(|role| role.superuser);
    let superusers: BTreeSet<&String> = superusers.map(|role| &role.name).collect();
    loop {
        let count = roles.len();
        for grant in globals
            .memberships
            .iter()
            .filter(|grant| grant.gives_access())
        {
            if roles.contains(&grant.group) && !superusers.contains(&grant.member) {
                roles.insert(grant.member.clone());
            }
        }
        if roles.len() == count {
            return;
        }
    }
}

/// Keeps the `named` roles, the roles that log in through them, and the groups of those that are
/// `new`: missing, or only prepared. `is_given` holds for the roles that any such server has.
pub(super) fn keep_needed(
    globals: &mut Globals,
    mut named: BTreeSet<String>,
    is_new: impl Fn(&str) -> bool,
    is_given: impl Fn(&str) -> bool,
) {
    let is_unused =
        |role: &ServerRole| role.superuser || is_given(&role.name) || is_new(&role.name);
    if globals.roles.iter().all(is_unused) {
        for grant in &globals.memberships {
            if ALL_DATA.contains(&grant.group.as_str()) && !is_given(&grant.member) {
                named.insert(grant.member.clone());
            }
        }
    }
    add_members(globals, &mut named);
    named.retain(|name| is_new(name));
    loop {
        let count = named.len();
        for grant in globals
            .memberships
            .iter()
            .filter(|grant| grant.gives_access())
        {
            // An admin is a member of the roles of all applications.
            if named.contains(&grant.member) && !is_given(&grant.member) && is_new(&grant.group) {
                named.insert(grant.group.clone());
            }
        }
        if named.len() == count {
            break;
        }
    }
    globals.roles.retain(|role| named.contains(&role.name));
    let exists = |name: &String| named.contains(name) || !is_new(name);
    globals
        .memberships
        .retain(|grant| exists(&grant.group) && exists(&grant.member));
    globals.tablespaces.clear();
}

/// Makes a note of each role that is created, because nobody asked for it. One that cannot be created
/// only blocks the objects that need it.
pub(super) fn adapt_findings(findings: &mut Vec<Finding>) {
    findings.retain(|finding| finding.level != PlanLevel::Blocks);
    for finding in findings
        .iter_mut()
        .filter(|finding| finding.level == PlanLevel::Restored)
    {
        *finding = Finding::changed(
            &finding.object,
            "it is created, because the server lacks it",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keep(named: &[&str], present: &[&str]) -> Vec<String> {
        let role = |name: &str| {
            serde_json::json!({
                "name": name, "superuser": name == "root", "inherit": true, "create_role": false, "create_database": false,
                "login": true, "replication": false, "bypass_rls": false, "connection_limit": -1, "settings": []
            })
        };
        let grant = |(group, member): (&str, &str)| serde_json::json!({ "group": group, "member": member, "admin": false });
        let grants = [
            ("owner", "app"),
            ("owner", "root"),
            ("staff", "app"),
            ("staff", "other"),
            ("pg_read_all_data", "backup"),
        ];
        let roles = ["app", "backup", "other", "owner", "root", "staff"].map(role);
        let globals = serde_json::json!({ "roles": roles, "memberships": grants.map(grant), "tablespaces": [], "passwords": true });
        let mut globals: Globals = serde_json::from_value(globals).expect("globals");
        let set = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<BTreeSet<_>>()
        };
        keep_needed(
            &mut globals,
            set(named),
            |role| !present.contains(&role),
            |_| false,
        );
        globals.roles.into_iter().map(|role| role.name).collect()
    }

    #[test]
    fn a_database_brings_those_who_use_it_and_no_others() {
        assert_eq!(keep(&["owner"], &[]), ["app", "backup", "owner", "staff"]);
        assert_eq!(keep(&["owner"], &["other"]), ["app", "owner", "staff"]);
        assert_eq!(keep(&["owner"], &["owner"]), ["app", "staff"]);
    }
}
