//! Plans the outcome for roles, memberships and tablespaces.

use super::Finding;
use super::target_facts::TargetFacts;
use crate::destination::fallbacks::{reason, try_in_savepoint};
use crate::finish::publish::without_secrets;
use holdfast_postgres_schema::globals::{GlobalStatement, Globals, ServerRole};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};

const CONTEXT: &str = "cannot create roles";

const THERE: &str = "it already exists, and is left unchanged";

/// The hint for a role that cannot be created.
const MAKE_FIRST: &str = "create the role first, restore as a superuser, or restore databases by name: they only need their own roles";

/// Plans the statements that create the roles, memberships and tablespaces that a server lacks.
/// Roles and memberships are tried in a transaction that is rolled back. This reveals what the
/// server rejects, and which roles will exist. `target` is updated with those roles. The
/// restoring role joins those of the new ones that are `owners`, so that it can give them objects.
///
/// # Errors
/// Any server error other than a rejection.
pub(crate) async fn plan_globals(
    session: &Session,
    mut globals: Globals,
    owners: &BTreeSet<String>,
    target: &mut TargetFacts,
) -> Result<(Vec<GlobalStatement>, Vec<Finding>), Fault> {
    let there: BTreeSet<String> = target.tablespaces.keys().cloned().collect();
    let mut missing = limit_attributes(session, &mut globals, target).await?;
    let globals = &globals;
    let statements = |globals: &Globals| {
        let mut all = globals.statements(&target.roles, &there, target.major);
        let spaces = all.iter().position(|it| it.name.starts_with("tablespace "));
        let place = spaces.unwrap_or(all.len());
        all.splice(place..place, join_owners(globals, owners, &target.roles));
        all
    };
    let (spaces, roles): (Vec<_>, Vec<_>) = statements(globals)
        .into_iter()
        .partition(|statement| statement.name.starts_with("tablespace "));
    // The server logs rejected statements, and password hashes must not appear in its log.
    let tried = statements(&without_passwords(globals));
    let known = target.roles.clone();
    let mut made = Vec::new();
    let mut refused = BTreeMap::new();
    if !roles.is_empty() {
        run(session, CONTEXT, "BEGIN").await?;
        let all: Vec<&str> = tried.iter().map(|it| it.sql.as_str()).collect();
        let is_refused = try_in_savepoint(session, CONTEXT, &all.join(";\n"))
            .await?
            .is_some();
        for (statement, tried) in roles.into_iter().zip(&tried) {
            let fault = if is_refused {
                try_in_savepoint(session, CONTEXT, &tried.sql).await?
            } else {
                None
            };
            let name = &statement.name;
            match fault {
                None => made.push(statement),
                Some(fault) if tried.sql.starts_with("CREATE ROLE ") => {
                    refused.insert(name.clone(), reason(CONTEXT, &fault));
                }
                // The statement refers to a role that was rejected.
                Some(fault) if !refused.is_empty() && fault.code == ErrorCode::NotFound => {}
                Some(fault) => {
                    let object = if name.starts_with("role ") {
                        format!("a part of {name}")
                    } else {
                        name.clone()
                    };
                    let found = Finding::missing(object, reason(CONTEXT, &fault));
                    missing.push(found.help(without_secrets(&statement.sql)));
                }
            }
        }
        target.read_roles(session).await?;
        run(session, CONTEXT, "ROLLBACK").await?;
    }
    let mut findings = Vec::new();
    for role in &globals.roles {
        let object = format!("role {}", role.name.escape_debug());
        let is_without_password = role.login && !globals.passwords;
        let refusal = refused.remove(&object);
        // A worker that began this restore and died may have just created the role.
        let is_new = refusal.is_some() && target.roles.contains(&role.name);
        findings.push(match refusal {
            _ if is_new || known.contains(&role.name) => Finding::remark(object, THERE),
            Some(why) => Finding::blocks(object, why, MAKE_FIRST),
            None if is_without_password => {
                let how = "without a password: the backup role could not read it";
                Finding::changed(object, how)
            }
            None => Finding::restored(object),
        });
    }
    findings.extend(missing);
    for tablespace in &globals.tablespaces {
        let object = format!("tablespace {}", tablespace.name.escape_debug());
        findings.push(if there.contains(&tablespace.name) {
Finding::remark(object, THERE)
} else {
// Whether the tablespace can be created is only known, and noted, when it is tried.
Finding::remark(
                object,
                format!(
                    "created if its directory {} is usable; otherwise the default tablespace is used",
                    tablespace.location.escape_debug()
                ),
            )
});
        let name = tablespace.name.clone();
        target.tablespaces.entry(name).or_insert(true);
    }
    made.extend(spaces);
    Ok((made, findings))
}

/// Takes the attributes from new roles that the restoring role cannot give, and reports each.
async fn limit_attributes(
    session: &Session,
    globals: &mut Globals,
    target: &TargetFacts,
) -> Result<Vec<Finding>, Fault> {
    type Attribute = (&'static str, fn(&mut ServerRole) -> &mut bool);
    const ATTRIBUTES: [Attribute; 4] = [
        ("SUPERUSER", |role| &mut role.superuser),
        ("REPLICATION", |role| &mut role.replication),
        ("BYPASSRLS", |role| &mut role.bypass_rls),
        ("CREATEDB", |role| &mut role.create_database),
    ];
    let mut findings = Vec::new();
    if target.is_superuser || !may_create_role(session, "").await? {
        return Ok(findings);
    }
    for (word, flag) in ATTRIBUTES {
        let new = globals
            .roles
            .iter_mut()
            .filter(|role| !target.roles.contains(&role.name));
        let with_it: Vec<&mut ServerRole> = new
            .filter_map(|role| (*flag(role)).then_some(role))
            .collect();
        if with_it.is_empty() || may_create_role(session, word).await? {
            continue;
        }
        for role in with_it {
            *flag(role) = false;
            let object = format!("the attribute {word} of role {}", role.name.escape_debug());
            let finding = Finding::missing(object, "the restoring role may not give it");
            findings.push(finding.help(format!("ALTER ROLE {} {word}", quote(&role.name))));
        }
    }
    Ok(findings)
}

/// Tries to create a role with an attribute. Managed services have rules of their own for this.
async fn may_create_role(session: &Session, attribute: &str) -> Result<bool, Fault> {
    let sql = format!(
        "CREATE ROLE holdfast_trial_{} {attribute}",
        session.info().pid
    );
    run(session, CONTEXT, "BEGIN").await?;
    let refusal = try_in_savepoint(session, CONTEXT, &sql).await?;
    run(session, CONTEXT, "ROLLBACK").await?;
    Ok(refusal.is_none())
}

/// Returns the statements that make the restoring role a member of the new roles among `owners`.
fn join_owners(
    globals: &Globals,
    owners: &BTreeSet<String>,
    known: &BTreeSet<String>,
) -> Vec<GlobalStatement> {
    // On RDS, a member of `rds_iam` can no longer log in with a password.
    let uses_iam = |role: &String| {
        (globals.memberships.iter())
            .any(|membership| membership.member == *role && membership.group == "rds_iam")
    };
    let new = globals.roles.iter().map(|role| &role.name);
    let joined =
        new.filter(|name| owners.contains(*name) && !known.contains(*name) && !uses_iam(name));
    let join = |name: &String| GlobalStatement {
        is_of_parameter: false,
        name: format!(
            "membership of the restoring role in {}",
            name.escape_debug()
        ),
        sql: format!("GRANT {} TO CURRENT_USER", quote(name)),
    };
    joined.map(join).collect()
}

/// Returns a copy of the roles and memberships, without password hashes.
fn without_passwords(globals: &Globals) -> Globals {
    let mut globals = globals.clone();
    globals.tablespaces.clear();
    for role in &mut globals.roles {
        role.password = None;
    }
    globals
}
