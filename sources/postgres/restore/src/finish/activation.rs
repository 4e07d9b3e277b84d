//! Ends the inertness of a restored database, if the original is lost. A copy stays inert, with a note.
//!
//! Until then its jobs of pg_cron are inactive, and its subscriptions have no replication slots.

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, count_of};

use crate::original::find_sign_of_life;
use crate::pg_cron_jobs::{IS_LOCAL_JOB, list_active_jobs};
use crate::plan::definitions::DatabaseSchema;
use crate::resources::Resources;
use crate::select::SelectedDatabase;
use crate::{RestoreProgress, RestoreReporter, exists};

const CONTEXT: &str = "cannot activate the restored database";

/// Something of a database that acts by itself, or on another server.
struct Activation {
    /// Says that it is inactive.
    state: String,
    /// The statement that activates it.
    statement: String,
    /// The further statements that only the user may decide on.
    sequel: Option<String>,
}

/// Activates a database, or notes what stays inactive. `session` is in that database, which has all its contents.
pub(super) async fn activate_unless_copy(
    resources: &Resources,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    definitions: &DatabaseSchema,
    session: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let mut activations = list_subscriptions(session, definitions).await?;
    if restore.options.reads_rows() {
        let ids = list_active_jobs(database, &resources.scratch_dirs, layer_reader).await?;
        activations.extend(find_jobs(session, database, &ids).await?);
    }
    if activations.is_empty() {
        return Ok(());
    }
    let reporter = RestoreReporter::of(restore, &database.name);
    let sign = find_sign_of_life(&resources.server, restore, database).await?;
    for Activation {
        state,
        statement,
        sequel,
    } in activations
    {
        if let Some(sign) = &sign {
            let sequel = sequel
                .map(|sequel| format!(" {sequel}"))
                .unwrap_or_default();
            reporter.warning(&format!(
                "{state}, because {sign}; once this database takes its place: {statement}{sequel}"
            ));
            continue;
        }
        match run(session, CONTEXT, &statement).await {
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(fault) => {
                reporter.problem(&format!("{state}: {}", fault.message), Some(&statement))?
            }
            Ok(()) => {}
        }
        if let Some(sequel) = sequel {
            reporter.warning(&format!(
                "a subscription skips the changes that its slot has sent since the backup; to go on without them: {sequel}"
            ));
        }
    }
    Ok(())
}

async fn list_subscriptions(
    session: &Session,
    definitions: &DatabaseSchema,
) -> Result<Vec<Activation>, Fault> {
    let mut activations = Vec::new();
    for entry in &definitions.archive.entries {
        let Some(slot) = entry.find_slot() else {
            continue;
        };
        let sql = format!(
            "SELECT FROM pg_catalog.pg_subscription AS s JOIN pg_catalog.pg_database AS d ON d.oid = s.subdbid
             WHERE d.datname = pg_catalog.current_database() AND s.subname = {}",
            literal(&entry.name)
        );
        if query_rows(session, CONTEXT, &sql).await?.is_empty() {
            continue;
        }
        let alter = format!("ALTER SUBSCRIPTION {}", quote(&entry.name));
        activations.push(Activation {
            state: format!("{} has no replication slot", entry.display_name()),
            statement: format!("{alter} SET (slot_name = {slot});"),
            sequel: Some(format!(
                "{alter} ENABLE; {alter} REFRESH PUBLICATION WITH (copy_data = false);"
            )),
        });
    }
    Ok(activations)
}

/// Returns the activation of those among some jobs that the database has. A job that ran on the original's own server
/// gets this one's port, and this database's name in place of the original's.
async fn find_jobs(
    session: &Session,
    database: &SelectedDatabase,
    ids: &[i64],
) -> Result<Option<Activation>, Fault> {
    if ids.is_empty() || !exists(session, "to_regclass", "cron.job").await? {
        return Ok(None);
    }
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    let chosen = format!("jobid IN ({})", ids.join(", "));
    let sql = format!("SELECT FROM cron.job WHERE {chosen}");
    let reading = query_rows(session, CONTEXT, &sql);
    let count = session.attempt(reading).await?.unwrap_or_default().len();
    if count == 0 {
        return Ok(None);
    }
    let redirection = format!(
        "UPDATE cron.job SET nodeport = pg_catalog.current_setting('port')::int,
            database = CASE database WHEN {} THEN {} ELSE database END WHERE {IS_LOCAL_JOB}",
        literal(database.source_name()?),
        literal(&database.name)
    );
    // A role that may not do this cannot activate the jobs either.
    let redirecting = run(session, CONTEXT, &redirection);
    session.attempt(redirecting).await?.unwrap_or_default();
    Ok(Some(Activation {
        state: format!("pg_cron does not run {}", count_of(count, "job")),
        statement: format!("UPDATE cron.job SET active = true WHERE {chosen};"),
        sequel: None,
    }))
}
