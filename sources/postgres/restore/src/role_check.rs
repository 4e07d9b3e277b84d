//! Compares a restored database with its backup, as the application's roles see it.
//!
//! `rights` and `roles` model what a role can do. `backup` fills that model from the backup, and `live` from
//! the server. `comparison` finds the differences with their causes, and `report` words them. `forecast`
//! compares a live database with what a cutover would make of it.
//!
//! A role may have had a privilege through one of the provider's roles, or through owning the database. If
//! the restore has left that way out, it grants the privilege directly. Any other difference is a problem.

mod backup;
mod comparison;
mod forecast;
mod live;
mod report;
mod rights;
mod roles;

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run_alone;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use self::comparison::{Cause, Comparison, Differences};
use self::live::LiveDatabase;
use self::rights::ObjectKind;
use crate::plan::definitions::DatabaseSchema;
use crate::plan::needed_roles::{NamedRoles, add_members, is_alive};
use crate::select::SelectedDatabase;
use crate::{RestoreProgress, RestoreReporter, RestoreServer};

pub use self::forecast::{RoleForecast, RoleTransfer};
pub use self::report::RoleProblem;

/// The number of direct grants in one transaction.
const GRANTS_AT_ONCE: usize = 500;

/// The user who gives up owners or privileges expects the roles to differ. A masked copy's server has its own.
fn is_checked(restore: &LoggedRestore, database: &SelectedDatabase) -> bool {
    database.mask.is_none()
        && restore.options.rights.owners
        && restore.options.rights.grants
        && !database.source.globals.roles.is_empty()
}

/// Checks the session's database, and reports what differs.
pub async fn check_roles_in(
    session: &Session,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &DatabaseSchema,
) -> Result<Vec<RoleProblem>, Fault> {
    if !is_checked(restore, database) {
        return Ok(Vec::new());
    }
    match session
        .attempt(Box::pin(LiveDatabase::read(session)))
        .await?
    {
        Ok(live) => compare_and_mend(session, live, restore, database, definitions).await,
        Err(fault) => {
            note_unchecked(restore, database, &fault);
            Ok(Vec::new())
        }
    }
}

fn note_unchecked(restore: &LoggedRestore, database: &SelectedDatabase, fault: &Fault) {
    RestoreReporter::of(restore, &database.name).warning(&format!(
        "its roles are not compared with the backup's: {}",
        fault.message
    ));
}

/// Checks the database that has `name` at present.
pub(crate) async fn check_roles(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &DatabaseSchema,
    name: &str,
) -> Result<(), Fault> {
    if !is_checked(restore, database) {
        return Ok(());
    }
    match server.keeping_role().local_session(name).await {
        Ok(session) => {
            check_roles_in(&session, restore, database, definitions).await?;
        }
        Err(fault) if fault.is_retryable() => return Err(fault),
        Err(fault) => note_unchecked(restore, database, &fault),
    }
    Ok(())
}

async fn compare_and_mend(
    session: &Session,
    mut live: LiveDatabase,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &DatabaseSchema,
) -> Result<Vec<RoleProblem>, Fault> {
    let reporter = RestoreReporter::of(restore, &database.name);
    let catalog = &database.newest()?.catalog;
    let is_test = restore.purpose.is_test();
    if is_test {
        // A scratch database gets none of the database's properties.
        live.access
            .objects
            .retain(|object, _| object.kind != ObjectKind::Database && !object.is_public_schema());
        live.access.database_owner.clone_from(&catalog.facts.owner);
    }
    let mut named = NamedRoles::default();
    named.add(&definitions.archive, &catalog.facts);
    let share = &database.placed()?.share;
    for role in &database.source.globals.roles {
        if share.profile().application_roles.has(&role.name) {
            named.all.insert(role.name.clone());
        }
    }
    add_members(&database.source.globals, &mut named.all);
    let comparison = Comparison {
        backup: &backup::read_access(
            &definitions.archive,
            &catalog.facts,
            &database.source.globals,
        ),
        live: &live,
        users: &named.all,
        share,
        may_lack_roles: restore.options.rights.skip_missing_roles || !restore.options.globals,
        roles_have_moved_on: is_test || is_alive(session, catalog).await?,
    };
    let mut differences = comparison.compare();
    if restore.purpose.is_private() {
        // Its roles are meant to lack their logins and settings.
        differences.remarks.clear();
    }
    if !is_test {
        revoke_defaults(session, &mut differences).await?;
        give_directly(
            session,
            &session.info().database,
            &mut differences,
            &reporter,
        )
        .await?;
    }
    report::report(&differences, &database.name, &restore.notes)?;
    Ok(report::list_problems(&differences))
}

/// Revokes what the customer had revoked at the source. What a role can still do becomes a difference.
async fn revoke_defaults(session: &Session, differences: &mut Differences) -> Result<(), Fault> {
    let revocations = std::mem::take(&mut differences.revocations);
    if revocations.is_empty() {
        return Ok(());
    }
    for grant in &revocations {
        match run_alone(
            session,
            "cannot revoke a privilege",
            &grant.revoke_statement(),
        )
        .await
        {
            Err(fault) if !fault.is_retryable() => {}
            revoked => revoked?,
        }
    }
    let live = LiveDatabase::read(session).await?;
    for grant in &revocations {
        if live
            .access
            .allows(&grant.role, &grant.object, grant.privilege)
        {
            differences.add(
                Cause::Gained,
                &grant.role,
                grant.privilege,
                &[(&grant.object, &grant.reference)],
            );
        }
    }
    Ok(())
}

/// Gives roles the privileges and settings that the restore may give in this database alone. A refusal
/// becomes a difference.
async fn give_directly(
    session: &Session,
    database: &str,
    differences: &mut Differences,
    reporter: &RestoreReporter,
) -> Result<(), Fault> {
    const CONTEXT: &str = "cannot give a role what it had";
    let grants = std::mem::take(&mut differences.direct_grants);
    for batch in grants.chunks(GRANTS_AT_ONCE) {
        let sql: String = batch
            .iter()
            .map(comparison::DirectGrant::statement)
            .collect();
        match run_alone(session, CONTEXT, &sql).await {
            Err(fault) if !fault.is_retryable() => {}
            granted => granted?,
        }
    }
    if !grants.is_empty() {
        // The server only warns of a grant that the role may not make.
        let live = LiveDatabase::read(session).await?;
        let mut roles = BTreeSet::new();
        for grant in &grants {
            if live
                .access
                .allows(&grant.role, &grant.object, grant.privilege)
            {
                roles.insert(grant.role.as_str());
            } else {
                differences.add(
                    Cause::NotGranted,
                    &grant.role,
                    grant.privilege,
                    &[(&grant.object, &grant.reference)],
                );
            }
        }
        if !roles.is_empty() {
            reporter.warning(&format!(
                "these roles get directly what they had through the provider's roles, or through the database's owner: {}",
                list(&roles.into_iter().collect::<Vec<_>>())
            ));
        }
    }
    for (role, setting) in std::mem::take(&mut differences.missing_settings) {
        let sql = format!(
            "ALTER ROLE {} IN DATABASE {} SET {}",
            quote(&role),
            quote(database),
            setting.assignment()
        );
        match run_alone(session, CONTEXT, &sql).await {
            Ok(()) => reporter.warning(&format!(
                "role {} lacked its setting {}, and gets it for this database",
                role.escape_debug(),
                setting.name.escape_debug()
            )),
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(_) => differences.add_role(Cause::Setting(setting.name, sql), &role),
        }
    }
    Ok(())
}
