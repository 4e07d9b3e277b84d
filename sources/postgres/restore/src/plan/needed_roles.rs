//! Chooses the roles that come with databases that are restored by name.

use holdfast_postgres_schema::Archive;
use holdfast_postgres_schema::globals::{Globals, Membership};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::objects::mentioned_roles;
use super::{Finding, PlanLevel};
use crate::load::large_objects::LargeObjectRoles;
use crate::select::{Selection, TargetDatabase};

/// The built-in roles whose members use every database without being named in it.
const ALL_DATA: [&str; 2] = ["pg_read_all_data", "pg_write_all_data"];

/// Returns whether the server is the one that was backed up, and still has the database. A role that
/// it lacks was then dropped on purpose, and must not log in again.
pub(super) async fn is_alive(
    session: &Session,
    system_id: u64,
    database: &str,
) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT s.system_identifier FROM pg_catalog.pg_database AS d, pg_catalog.pg_control_system() AS s
         WHERE d.datname = {}",
        literal(database)
    );
    let reading = query_rows(session, "cannot identify the server", &sql);
    // A managed service may hide the identifier.
    let Ok(rows) = session.attempt(reading).await? else {
        return Ok(false);
    };
    let is_same = |text: String| text.parse().map(i64::cast_unsigned) == Ok(system_id);
    Ok(rows.iter().any(|row| is_same(row.text(0))))
}

/// Returns the roles that the whole databases of a selection name.
pub(super) async fn list_named(
    selection: &Selection,
    layer_reader: &dyn LayerReader,
) -> Result<BTreeSet<String>, Fault> {
    let mut named = BTreeSet::new();
    let whole = selection
        .databases
        .iter()
        .filter(|it| matches!(it.into, TargetDatabase::New(None)));
    for database in whole {
        let newest = database.newest()?;
        let schema = layer_reader
            .blob(newest.layer, &newest.catalog.schema)
            .await?;
        for entry in Archive::parse(&schema)?.entries {
            named.extend(mentioned_roles(&entry));
            named.extend(entry.owner);
        }
        let facts = &newest.catalog.facts;
        named.insert(facts.owner.clone());
        named.extend(facts.settings.iter().filter_map(|(role, _)| role.clone()));
        named.extend(
            facts
                .grants
                .iter()
                .flatten()
                .filter_map(|grant| grant.grantee.clone()),
        );
        let roles = LargeObjectRoles::read(database, layer_reader).await?;
        named.extend(roles.owners);
        named.extend(roles.grantees);
    }
    Ok(named)
}

/// Keeps the `named` roles that are not `present`, the missing roles that log in through them, and the
/// missing groups of both.
pub(super) fn keep_needed(
    globals: &mut Globals,
    mut named: BTreeSet<String>,
    present: &BTreeSet<String>,
) {
    let is_superuser = |name: &String| {
        globals
            .roles
            .iter()
            .any(|it| it.name == *name && it.superuser)
    };
    named.retain(|name| !present.contains(name));
    if !globals
        .roles
        .iter()
        .any(|it| !it.superuser && present.contains(&it.name))
    {
        named.extend(ALL_DATA.map(str::to_owned));
    }
    let mut add_all = |find: &dyn Fn(&Membership, &BTreeSet<String>) -> Option<String>| loop {
        let found = globals.memberships.iter().filter_map(|it| find(it, &named));
        let new =
            Vec::from_iter(found.filter(|name| !named.contains(name) && !present.contains(name)));
        if new.is_empty() {
            break;
        }
        named.extend(new);
    };
    add_all(&|it, named| {
        (named.contains(&it.group) && !is_superuser(&it.member)).then(|| it.member.clone())
    });
    add_all(&|it, named| named.contains(&it.member).then(|| it.group.clone()));
    globals.roles.retain(|role| named.contains(&role.name));
    let exists = |name: &String| named.contains(name) || present.contains(name);
    globals
        .memberships
        .retain(|it| exists(&it.group) && exists(&it.member));
    globals.tablespaces.clear();
}

/// Makes a note of each role that is created, because nobody asked for it. One that cannot be created
/// only blocks the objects that need it.
pub(super) fn adapt_findings(findings: &mut Vec<Finding>) {
    findings.retain(|finding| finding.level != PlanLevel::Blocks);
    for finding in findings
        .iter_mut()
        .filter(|it| it.level == PlanLevel::Restored)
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
        let set = |names: &[&str]| BTreeSet::from_iter(names.iter().map(|it| (*it).to_owned()));
        keep_needed(&mut globals, set(named), &set(present));
        globals.roles.into_iter().map(|it| it.name).collect()
    }

    #[test]
    fn a_database_brings_those_who_use_it_and_no_others() {
        assert_eq!(keep(&["owner"], &[]), ["app", "backup", "owner", "staff"]);
        assert_eq!(keep(&["owner"], &["other"]), ["app", "owner", "staff"]);
        assert_eq!(keep(&["owner"], &["owner"]), [""; 0]);
    }
}
