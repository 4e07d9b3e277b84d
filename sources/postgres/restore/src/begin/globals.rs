//! Creates the roles, memberships and tablespaces that a restore has planned.

use holdfast_postgres_schema::globals::GlobalStatement;
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::run;
use holdfast_source::{LoggedRestore, Notes};
use holdfast_types::Fault;
use std::collections::BTreeSet;

use crate::RestoreServer;
use crate::plan::GlobalsPlan;

const CONTEXT: &str = "cannot create roles";

fn is_of_tablespace(statement: &GlobalStatement) -> bool {
    statement.name.starts_with("tablespace ")
}

/// Creates all roles in one transaction, then grants their privileges on parameters, and then creates
/// each tablespace. Returns the roles that cannot log in for lack of a password.
pub async fn make_globals(
    server: &RestoreServer,
    restore: &LoggedRestore,
    session: &Session,
    mut plan: GlobalsPlan,
) -> Result<Vec<String>, Fault> {
    let notes = &restore.notes;
    match create_roles(session, &plan.statements).await {
        // A provider may refuse the hash of a password only at the commit, which no trial reaches.
        Err(fault) if !fault.is_retryable() => {
            create_roles(session, &plan.without_passwords)
                .await
                .map_err(|_| fault)?;
            plan.passwordless.refuse_hashes();
        }
        created => created?,
    }
    for statement in plan
        .statements
        .iter()
        .filter(|statement| statement.is_of_parameter)
    {
        let missing = format!("{} is missing", statement.name);
        if let Err(fault) = run(session, &missing, &statement.sql).await {
            run(session, CONTEXT, "SELECT 1").await?;
            notes.problem(fault.message, Some(&format!("{};", statement.sql)))?;
        }
    }
    create_tablespaces(session, &plan.statements, notes).await?;
    // A user who restores only the roles sets the passwords next, so locked-out roles are not reported.
    if restore.options.globals_only {
        return Ok(Vec::new());
    }
    plan.passwordless.report_locked_out(server, notes).await
}

async fn create_roles(session: &Session, statements: &[GlobalStatement]) -> Result<(), Fault> {
    let of_roles = statements
        .iter()
        .filter(|statement| !statement.is_of_parameter && !is_of_tablespace(statement));
    let sql: Vec<&str> = of_roles.map(|statement| statement.sql.as_str()).collect();
    if sql.is_empty() {
        return Ok(());
    }
    match run(session, CONTEXT, &sql.join(";\n")).await {
        // The next attempt plans without the role.
        Err(fault) if matches!(sql_state(&fault), Some("23505" | "42710")) => Err(
            Fault::unavailable("another session has just created one of the roles"),
        ),
        created => created,
    }
}

/// If a tablespace cannot be created, for example because its directory is missing, the default one is used.
async fn create_tablespaces(
    session: &Session,
    statements: &[GlobalStatement],
    notes: &Notes,
) -> Result<(), Fault> {
    let mut failed = BTreeSet::new();
    for statement in statements
        .iter()
        .filter(|statement| is_of_tablespace(statement))
    {
        if failed.contains(&statement.name) {
            continue;
        }
        if let Err(fault) = run(session, &statement.name, &statement.sql).await {
            // The directory may belong to another server. That "in use" error is not transient, so
            // continue unless the session is lost.
            run(session, CONTEXT, "SELECT 1").await?;
            notes.add(format!(
                "cannot create a tablespace, so the default one is used: {fault}"
            ));
            failed.insert(&statement.name);
        }
    }
    Ok(())
}
