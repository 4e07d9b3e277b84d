//! Plans the roles, memberships and tablespaces that a restore brings.

use super::logins::Passwordless;
use super::needed_roles::{self, NamedRoles};
use super::target_facts::TargetFacts;
use super::{Finding, owners};
use crate::destination::fallbacks::{reason, try_in_savepoint};
use crate::finish::publish::without_secrets;
use crate::provider_share::ProviderShare;
use crate::select::Selection;
use holdfast_postgres_schema::globals::{GlobalStatement, Globals, Membership, ServerRole};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{ErrorCode, Fault, Target};
use std::collections::{BTreeMap, BTreeSet};

const CONTEXT: &str = "cannot create roles";

const THERE: &str = "it already exists, and is left unchanged";

/// The hint for a role that cannot be created.
const MAKE_FIRST: &str = "create the role first, restore as a superuser, or restore databases by name: they only need their own roles";

/// Selects the roles that somebody has created for the restore, usually to give them a password. They own
/// nothing and have no privileges, except on databases.
const PREPARED_ROLES: &str = "SELECT r.rolname FROM pg_catalog.pg_roles r
    WHERE NOT r.rolsuper AND r.rolname !~ '^pg_' AND r.rolname <> CURRENT_USER
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_shdepend d WHERE d.refobjid = r.oid AND d.dbid <> 0)";

/// The roles, memberships and tablespaces that a restore creates.
#[derive(Debug, Default)]
pub struct GlobalsPlan {
    pub(crate) statements: Vec<GlobalStatement>,
    /// The same statements without passwords, for a server that turns out to refuse their hashes.
    pub(crate) without_passwords: Vec<GlobalStatement>,
    pub(crate) passwordless: Passwordless,
    /// The roles that are created without a password.
    pub(crate) roles_without_password: Vec<String>,
}

/// Plans the globals. A whole source brings all of them, and databases the missing roles that they need.
/// A restore test brings none. `target` gets the roles that will exist.
pub(super) async fn plan(
    restore: &LoggedRestore,
    selection: &Selection,
    target: &mut TargetFacts,
    session: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<(GlobalsPlan, Vec<Finding>), Fault> {
    let has_globals = match restore.target {
        Target::Source => true,
        Target::Databases(_) => {
            restore.options.rights.owners && !restore.options.rights.skip_missing_roles
        }
        Target::Tables(_) => false,
    };
    let is_wanted = has_globals
        && restore.options.globals
        && !restore.into_existing
        && !restore.purpose.is_test();
    if !is_wanted {
        return Ok(Default::default());
    }
    let Some(first) = selection.databases.first() else {
        return Ok(Default::default());
    };
    let catalog = &first.newest()?.catalog;
    let is_alive = needed_roles::is_alive(session, catalog).await?;
    let is_whole = restore.target == Target::Source;
    if is_alive && !is_whole {
        return Ok(Default::default());
    }
    let share = first
        .source
        .find_share(target.is_superuser, layer_reader)
        .await?;
    let mut globals = first.source.globals.clone();
    let mut prepared = BTreeSet::new();
    if !is_alive {
        prepared = find_prepared_roles(session, &globals, &share).await?;
    }
    let mut named = NamedRoles::default();
    if !is_whole || share.provider != Provider::Own {
        named = NamedRoles::read(selection, layer_reader).await?;
    }
    if !is_whole {
        let is_new = |role: &str| !target.roles.contains(role) || prepared.contains(role);
        let is_given = |role: &str| share.has_role(role) || share.is_admin(role);
        needed_roles::keep_needed(&mut globals, named.all, is_new, is_given);
    }
    share.remove_from_globals(&mut globals, &named.of_policies, &target.roles);
    prepared.retain(|name| globals.roles.iter().any(|role| role.name == *name));
    let mut joined = BTreeSet::new();
    if !target.is_superuser && restore.options.rights.owners && !restore.options.globals_only {
        joined = owners(selection, layer_reader).await?;
        joined.retain(|role| !target.member_of.contains(role) && !share.has_role(role));
    }
    let planner = RolePlanner {
        session,
        share: &share,
        prepared,
        joined,
    };
    let (plan, mut findings) = planner.plan(globals, target).await?;
    if !is_whole {
        needed_roles::adapt_findings(&mut findings);
    }
    Ok((plan, findings))
}

/// Finds the backup's roles that exist, but have never been used. They get their memberships.
pub(crate) async fn find_prepared_roles(
    session: &Session,
    globals: &Globals,
    share: &ProviderShare,
) -> Result<BTreeSet<String>, Fault> {
    let unused = query_rows(session, CONTEXT, PREPARED_ROLES).await?;
    let unused: BTreeSet<String> = unused.iter().map(|row| row.text(0)).collect();
    let names = globals.roles.iter().map(|role| &role.name);
    let mut prepared: BTreeSet<String> = names
        .filter(|name| unused.contains(*name) && !share.has_role(name))
        .cloned()
        .collect();
    if prepared.is_empty() {
        return Ok(prepared);
    }
    // A member of a role that is not the provider's is in use through that role.
    let profile = Provider::find(session).await?.profile();
    for grant in Globals::capture(session).await?.memberships {
        if grant.gives_access() && !profile.roles.has(&grant.group) {
            prepared.remove(&grant.member);
        }
    }
    Ok(prepared)
}

/// Tries roles and memberships in a transaction that is rolled back. This reveals what the server rejects,
/// and which roles will exist.
struct RolePlanner<'a> {
    session: &'a Session,
    share: &'a ProviderShare,
    prepared: BTreeSet<String>,
    /// The owners that the restoring role must join, so that it can give them objects.
    joined: BTreeSet<String>,
}

impl RolePlanner<'_> {
    async fn plan(
        &self,
        mut globals: Globals,
        target: &mut TargetFacts,
    ) -> Result<(GlobalsPlan, Vec<Finding>), Fault> {
        let session = self.session;
        let mut lacks = self.limit_attributes(&mut globals, target).await?;
        let passwordless = Passwordless::find(session, &globals, self.share, target).await?;
        limit_own_memberships(&mut globals, target);
        // The server logs rejected statements, and password hashes must not appear in its log.
        let tried = self.list_statements(&without_passwords(&globals), target);
        let statements = if target.provider.profile().takes_password_hashes {
            self.list_statements(&globals, target)
        } else {
            tried.clone()
        };
        let known = target.roles.clone();
        let mut plan = GlobalsPlan {
            passwordless,
            ..GlobalsPlan::default()
        };
        let mut refused = BTreeMap::new();
        if !tried.is_empty() {
            run(session, CONTEXT, "BEGIN").await?;
            let all: Vec<&str> = tried
                .iter()
                .map(|(statement, _)| statement.sql.as_str())
                .collect();
            let is_refused = try_in_savepoint(session, CONTEXT, &all.join(";\n"))
                .await?
                .is_some();
            for ((statement, is_optional), (tried, _)) in statements.into_iter().zip(tried) {
                let mut fault = None;
                if is_refused {
                    fault = try_in_savepoint(session, CONTEXT, &tried.sql).await?;
                }
                match fault {
                    None => {
                        plan.statements.push(statement);
                        plan.without_passwords.push(tried);
                    }
                    Some(fault) if tried.sql.starts_with("CREATE ROLE ") => {
                        refused.insert(statement.name, reason(CONTEXT, &fault));
                    }
                    // The statement refers to a role that was rejected.
                    Some(fault) if !refused.is_empty() && fault.code == ErrorCode::NotFound => {}
                    Some(fault) => lacks.push(describe_refusal(&statement, is_optional, &fault)),
                }
            }
            target.read_roles(session).await?;
            run(session, CONTEXT, "ROLLBACK").await?;
        }
        let mut findings = Vec::new();
        for role in &globals.roles {
            let object = format!("role {}", role.name.escape_debug());
            let refusal = refused.remove(&object);
            // Another restore, or a worker that began this one and died, may have just created the role.
            let is_new = refusal.is_some() && target.roles.contains(&role.name);
            findings.push(match refusal {
                _ if self.prepared.contains(&role.name) => {
                    Finding::remark(object, "it exists, and gets its memberships")
                }
                _ if is_new || known.contains(&role.name) => Finding::remark(object, THERE),
                Some(why) => Finding::blocks(object, why, MAKE_FIRST),
                None => match plan.passwordless.explain(&role.name) {
                    Some(why) => {
                        let what = format!("without a password: {why}");
                        plan.roles_without_password.push(role.name.clone());
                        Finding::changed(object, what)
                    }
                    None => Finding::restored(object),
                },
            });
        }
        findings.extend(lacks);
        findings.extend(plan.add_tablespaces(&globals, target));
        Ok((plan, findings))
    }

    /// Lists the statements for roles and memberships, each with whether the application can do without it.
    fn list_statements(
        &self,
        globals: &Globals,
        target: &TargetFacts,
    ) -> Vec<(GlobalStatement, bool)> {
        let roles = Globals {
            roles: globals.roles.clone(),
            ..Globals::default()
        };
        let created = roles.statements(&target.roles, &BTreeSet::new(), target.major);
        let mut statements: Vec<_> = created
            .into_iter()
            .map(|statement| (statement, false))
            .collect();
        let is_created = |role: &String| !target.roles.contains(role);
        let token_groups = self.share.profile().token_groups;
        for grant in &globals.memberships {
            // A role of the source may only share its name with this server's admin, or with a superuser.
            let is_to_other_admin =
                grant.group == target.role && self.share.is_admin(&grant.member);
            if is_to_other_admin || target.superusers.contains(&grant.member) {
                continue;
            }
            if is_created(&grant.member)
                || is_created(&grant.group)
                || self.prepared.contains(&grant.member)
            {
                // The check of the roles grants directly what a member had through the provider.
                let is_gift = self.share.has_role(&grant.group) && !token_groups.has(&grant.group)
                    || self.share.is_admin(&grant.member) && grant.group.starts_with("pg_");
                statements.push((grant.statement(target.major), is_gift));
            }
        }
        for owner in &self.joined {
            // On RDS, a member of `rds_iam` can no longer log in with a password.
            let is_for_token =
                |grant: &Membership| grant.member == *owner && token_groups.has(&grant.group);
            let is_known = globals.roles.iter().any(|role| role.name == *owner);
            if is_known
                && (is_created(owner) || self.prepared.contains(owner))
                && !globals.memberships.iter().any(is_for_token)
            {
                statements.push((join(owner), false));
            }
        }
        statements
    }

    /// Takes the attributes from new roles that the restoring role cannot give, and reports each.
    async fn limit_attributes(
        &self,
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
        let has_new = globals
            .roles
            .iter()
            .any(|role| !target.roles.contains(&role.name));
        if target.is_superuser || !has_new || !may_create_role(self.session, "").await? {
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
            if with_it.is_empty() || may_create_role(self.session, word).await? {
                continue;
            }
            for role in with_it {
                *flag(role) = false;
                let object = format!("the attribute {word} of role {}", role.name.escape_debug());
                // The check of the roles reports it if the application needs such an attribute.
                let is_impossible = word == "SUPERUSER" && target.provider != Provider::Own;
                findings.push(
                    if is_impossible
                        || self.share.is_admin(&role.name)
                        || self.share.has_role(&role.name)
                    {
                        Finding::changed(object, "left out: the restoring role may not give it")
                    } else {
                        let finding =
                            Finding::missing(object, "the restoring role may not give it");
                        finding.help(format!("ALTER ROLE {} {word}", quote(&role.name)))
                    },
                );
            }
        }
        Ok(findings)
    }
}

impl GlobalsPlan {
    /// Adds the statements for the missing tablespaces, and returns a finding for each tablespace.
    fn add_tablespaces(&mut self, globals: &Globals, target: &mut TargetFacts) -> Vec<Finding> {
        let there: BTreeSet<String> = target.tablespaces.keys().cloned().collect();
        let tablespaces = Globals {
            tablespaces: globals.tablespaces.clone(),
            ..Globals::default()
        };
        self.statements
            .extend(tablespaces.statements(&BTreeSet::new(), &there, target.major));
        let mut findings = Vec::new();
        for tablespace in &globals.tablespaces {
            let object = format!("tablespace {}", tablespace.name.escape_debug());
            if there.contains(&tablespace.name) {
                findings.push(Finding::remark(object, THERE));
                continue;
            }
            // Whether the tablespace can be created is only known, and noted, when it is tried.
            let how = format!(
                "created if its directory {} is usable; otherwise the default tablespace is used",
                tablespace.location.escape_debug()
            );
            findings.push(Finding::remark(object, how));
            target.tablespaces.insert(tablespace.name.clone(), true);
        }
        findings
    }
}

fn describe_refusal(statement: &GlobalStatement, is_optional: bool, fault: &Fault) -> Finding {
    let name = &statement.name;
    let why = reason(CONTEXT, fault);
    if is_optional {
        return Finding::changed(name, format!("left out: {why}"));
    }
    let object = if name.starts_with("role ") {
        format!("a part of {name}")
    } else {
        name.clone()
    };
    Finding::missing(object, why).help(without_secrets(&statement.sql))
}

/// Takes `ADMIN OPTION` from the restoring role's own memberships. From version 16 on, it gets that option
/// by creating a role, and cannot grant it to itself again.
fn limit_own_memberships(globals: &mut Globals, target: &TargetFacts) {
    if target.is_superuser || target.major < 16 {
        return;
    }
    globals.memberships.retain_mut(|grant| {
        if grant.member != target.role {
            return true;
        }
        grant.admin = false;
        grant.gives_access()
    });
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

/// Returns the statement that makes the restoring role a member of a role.
fn join(role: &str) -> GlobalStatement {
    GlobalStatement {
        is_of_parameter: false,
        name: format!(
            "membership of the restoring role in {}",
            role.escape_debug()
        ),
        sql: format!("GRANT {} TO CURRENT_USER", quote(role)),
    }
}

/// Returns a copy of the roles and memberships, without password hashes.
fn without_passwords(globals: &Globals) -> Globals {
    let mut globals = globals.clone();
    for role in &mut globals.roles {
        role.password = None;
    }
    globals
}
