//! Compares what the roles can do in a live database with what they could do after its move. It changes nothing.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::globals::{Globals, ServerRole, StoredSetting};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::comparison::{Cause, Comparison, Differences};
use super::live::LiveDatabase;
use super::report::{RoleProblem, list_problems};
use super::rights::{Access, ObjectKind, Privilege, Rights};
use super::roles::RoleGraph;
use crate::plan::globals::find_prepared_roles;
use crate::plan::needed_roles::add_members;
use crate::provider_share::ProviderShare;

const POLICY_ROLES: &str = "SELECT DISTINCT pg_catalog.unnest(roles) FROM pg_catalog.pg_policies";

/// What a promotion takes over from the source.
#[derive(Debug, Clone, Copy)]
pub struct RoleTransfer {
    pub owners: bool,
    pub grants: bool,
    /// Whether the roles that the new server lacks are created.
    pub creates_roles: bool,
}

impl RoleTransfer {
    /// Returns whether the promotion checks the roles, and gives them the settings that they lack.
    pub fn mends_roles(self) -> bool {
        self.owners && self.grants
    }
}

/// The roles of both servers, and what the move would change for them.
#[derive(Debug)]
pub struct RoleForecast {
    pub old: Globals,
    pub new: Globals,
    /// The roles that the promotion will create.
    pub created: BTreeSet<String>,
    /// The customer's roles that log in, and that the database names or that are connected to it.
    pub logins: BTreeSet<String>,
    pub connected: BTreeSet<String>,
    /// The settings of the old database, for one role or for all.
    pub settings: Vec<(Option<String>, StoredSetting)>,
    pub problems: Vec<RoleProblem>,
    pub remarks: Vec<String>,
}

impl RoleForecast {
    /// `old` is in the old database, and `new` has the standby's role. `connected` are the roles with a session
    /// in the old database.
    pub async fn make(
        old: &Session,
        new: &Session,
        connected: &BTreeSet<String>,
        transfer: RoleTransfer,
    ) -> Result<Self, Fault> {
        let present = LiveDatabase::read(old).await?;
        let old_globals = Globals::capture(old).await?;
        let new_globals = Globals::capture(new).await?;
        let mut share = ProviderShare::of(
            Provider::find(old).await?,
            &old_globals,
            &list_table_owners(&present.access),
        );
        share.count_as_used(connected);
        let mut users = list_named_roles(&present);
        add_members(&old_globals, &mut users);
        let of_policies = query_rows(old, "cannot read the policies", POLICY_ROLES).await?;
        let of_policies: BTreeSet<String> = of_policies.iter().map(|row| row.text(0)).collect();
        let mut created = BTreeSet::new();
        let mut prepared = BTreeSet::new();
        if transfer.creates_roles {
            prepared = find_prepared_roles(new, &old_globals, &share).await?;
            created = users.clone();
            // Of the provider's roles, only those that policies name are created.
            created.retain(|name| !share.has_role(name) || of_policies.contains(name));
            created.retain(|name| !new_globals.roles.iter().any(|role| role.name == *name));
        }
        users.extend(connected.iter().cloned());

        let moved = LiveDatabase {
            access: foresee_access(
                &present.access,
                RoleGraph::new(&add_created(
                    &new_globals,
                    &old_globals,
                    &created,
                    &prepared,
                    &new.info().user,
                )),
                &new.info().user,
                transfer,
            ),
            references: present.references.clone(),
            expired_roles: LiveDatabase::list_expired_roles(new).await?,
            settings: present.settings.clone(),
        };
        // What a provider's admin can do afterwards depends on that provider. The promotion's own check shows it.
        let mut compared = users.clone();
        compared.retain(|role| {
            !transfer.mends_roles() || !share.is_admin(role) || connected.contains(role)
        });
        let comparison = Comparison {
            backup: &present.access,
            live: &moved,
            users: &compared,
            share: &share,
            may_lack_roles: false,
            roles_have_moved_on: false,
        };
        let differences = keep_lasting(comparison.compare(), transfer);
        let mut logins = BTreeSet::new();
        for role in &old_globals.roles {
            let is_user = users.contains(&role.name) && share.may_serve_application(&role.name);
            // A superuser that owns no table still serves the application, if that logs in as one.
            let is_connected =
                connected.contains(&role.name) && !share.profile().roles.has(&role.name);
            if role.login && (is_user || is_connected) {
                logins.insert(role.name.clone());
            }
        }
        let mut problems = list_problems(&differences);
        let is_customers =
            |group: &str| present.access.roles.role(group).is_some() && !share.has_role(group);
        for role in logins
            .iter()
            .filter(|role| compared.contains(*role) && **role != new.info().user)
        {
            let graphs = [&present.access.roles, &moved.access.roles];
            problems.extend(compare_groups(role, graphs, is_customers, &of_policies));
        }
        let mut remarks = Vec::new();
        for role in logins.intersection(connected) {
            let access = [&present.access, &moved.access];
            problems.extend(find_hidden_rows(
                role,
                access,
                &share,
                [&old.info().database, &new.info().user],
            ));
            remarks.extend(find_lost_groups(role, access, &share));
        }
        Ok(Self {
            remarks,
            old: old_globals,
            new: new_globals,
            created,
            logins,
            connected: connected.clone(),
            settings: present.settings,
            problems,
        })
    }
}

/// Finds the groups that a role joins by the move, and those with policies that it leaves. Privileges alone do not
/// show that it will see other rows.
fn compare_groups(
    role: &str,
    graphs: [&RoleGraph; 2],
    is_customers: impl Fn(&str) -> bool,
    of_policies: &BTreeSet<String>,
) -> Vec<RoleProblem> {
    let [old, new] = graphs.map(|graph| graph.find_powers_through(role, |_| true));
    if old.is_superuser || graphs[1].role(role).is_none() {
        return Vec::new();
    }
    let gained = new
        .roles
        .difference(&old.roles)
        .filter(|group| is_customers(group));
    let lost = old
        .roles
        .difference(&new.roles)
        .filter(|group| of_policies.contains(*group) && is_customers(group));
    let describe = |group: &String, has_joined: bool| {
        let member = quote(role);
        let named = quote(group);
        let (place, remedy) = if has_joined {
            ("new", format!("REVOKE {named} FROM {member};"))
        } else {
            ("old", format!("GRANT {named} TO {member};"))
        };
        RoleProblem {
            roles: BTreeSet::from([role.to_owned()]),
            what: format!(
                "role {} is a member of {} only on the {place} server, so it can do or see other things",
                role.escape_debug(),
                group.escape_debug()
            ),
            remedy,
        }
    };
    let gained = gained.map(|group| describe(group, true));
    gained
        .chain(lost.map(|group| describe(group, false)))
        .collect()
}

/// Finds the provider's tables with the customer's rows, such as Supabase's `auth.users`, in which a role that is in
/// use will no longer see all rows. A restore cannot know that the role serves the application, and is silent.
fn find_hidden_rows(
    role: &str,
    [old, new]: [&Access; 2],
    share: &ProviderShare,
    [database, keeper]: [&str; 2],
) -> Option<RoleProblem> {
    let before = old.roles.find_powers(role, &old.database_owner);
    let after = new.roles.find_powers(role, &new.database_owner);
    let mut tables = Vec::new();
    for (name, rights) in &old.objects {
        let has_customers_rows = !share
            .profile()
            .has_table(database, &name.schema, &name.name);
        let saw_all =
            before.allow(name.kind, rights, Privilege::Select) && before.see_all_rows(rights);
        let sees_all = new
            .objects
            .get(name)
            .is_none_or(|rights| after.see_all_rows(rights));
        if rights.has_row_security
            && share.is_staff(&rights.owner)
            && has_customers_rows
            && saw_all
            && !sees_all
        {
            tables.push(format!("{}.{}", name.schema, name.name));
        }
    }
    (!tables.is_empty()).then(|| RoleProblem {
        roles: BTreeSet::from([role.to_owned()]),
        what: format!(
            "role {} will see no rows, or fewer, because row security applies to it in these tables: {}",
            role.escape_debug(),
            list(&tables)
        ),
        remedy: format!("ALTER ROLE {0} BYPASSRLS; or GRANT {1} TO {0};", quote(role), quote(keeper)),
    })
}

/// Names the provider's roles for applications that a role in use can no longer become.
fn find_lost_groups(role: &str, [old, new]: [&Access; 2], share: &ProviderShare) -> Option<String> {
    let groups = old
        .roles
        .memberships_of(role)
        .iter()
        .map(|grant| &grant.group);
    let is_lost = |group: &&String| {
        let is_kept = new
            .roles
            .memberships_of(role)
            .iter()
            .any(|grant| grant.group == **group);
        share.profile().application_roles.has(group) && !is_kept
    };
    let lost: Vec<&String> = groups.filter(is_lost).collect();
    (!lost.is_empty()).then(|| {
        format!(
            "if the application uses SET ROLE, role {} needs these roles on the new server: {}",
            role.escape_debug(),
            list(&lost)
        )
    })
}

fn list_table_owners(access: &Access) -> BTreeSet<String> {
    let objects = access.objects.iter();
    let tables = objects.filter(|(name, _)| name.kind == ObjectKind::Table);
    tables.map(|(_, rights)| rights.owner.clone()).collect()
}

fn list_named_roles(database: &LiveDatabase) -> BTreeSet<String> {
    let mut roles = BTreeSet::new();
    for rights in database.access.objects.values() {
        roles.insert(rights.owner.clone());
        roles.extend(rights.grants.iter().filter_map(|(role, _)| role.clone()));
    }
    roles.extend(
        database
            .settings
            .iter()
            .filter_map(|(role, _)| role.clone()),
    );
    roles
}

/// Returns the new server's roles, with those that the promotion creates. Those get their memberships, and so do
/// the roles that the user has only prepared.
fn add_created(
    new: &Globals,
    old: &Globals,
    created: &BTreeSet<String>,
    prepared: &BTreeSet<String>,
    keeper: &str,
) -> Globals {
    let is_new = |role: &String| created.contains(role) || prepared.contains(role);
    let mut all = new.clone();
    let roles = old.roles.iter().filter(|role| created.contains(&role.name));
    // A role can only give the attributes that it has.
    let keeper = new.roles.iter().find(|role| role.name == keeper);
    all.roles.extend(roles.map(|role| ServerRole {
        superuser: role.superuser && keeper.is_some_and(|keeper| keeper.superuser),
        bypass_rls: role.bypass_rls
            && keeper.is_some_and(|keeper| keeper.superuser || keeper.bypass_rls),
        ..role.clone()
    }));
    for grant in &old.memberships {
        let has_group =
            grant.group.starts_with("pg_") || all.roles.iter().any(|role| role.name == grant.group);
        if has_group && (is_new(&grant.member) || is_new(&grant.group)) {
            all.memberships.push(grant.clone());
        }
    }
    all
}

fn foresee_access(old: &Access, roles: RoleGraph, keeper: &str, transfer: RoleTransfer) -> Access {
    let choose_owner = |owner: &str| {
        let stays = owner.starts_with("pg_") || transfer.owners && roles.role(owner).is_some();
        if stays { owner } else { keeper }.to_owned()
    };
    let mut objects = old.objects.clone();
    for (name, rights) in &mut objects {
        let owner = choose_owner(&rights.owner);
        let mut grants = Rights::new(name.kind, &owner).grants;
        if transfer.grants && owner == rights.owner {
            continue;
        }
        if transfer.grants || name.is_public_schema() {
            // A dump leaves out what an owner has by default.
            let of_others = rights.grants.iter();
            grants.extend(
                of_others
                    .filter(|(role, _)| role.as_ref() != Some(&rights.owner))
                    .cloned(),
            );
        }
        rights.grants = grants;
        rights.owner = owner;
    }
    Access {
        database_owner: choose_owner(&old.database_owner),
        roles,
        objects,
    }
}

/// Leaves the differences that the promotion will not mend. Settings are compared elsewhere, with those of the
/// servers.
fn keep_lasting(mut differences: Differences, transfer: RoleTransfer) -> Differences {
    let problems = &mut differences.problems;
    problems.retain(|(cause, _), _| !matches!(cause, Cause::Setting(..)));
    if !transfer.mends_roles() {
        for grant in std::mem::take(&mut differences.direct_grants) {
            let objects = [(&grant.object, &grant.reference)];
            differences.add(Cause::NotGranted, &grant.role, grant.privilege, &objects);
        }
    }
    differences
}
