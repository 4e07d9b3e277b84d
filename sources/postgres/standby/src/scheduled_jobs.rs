//! Keeps pg_cron out of a standby, so that no job runs there. The transaction of the promotion adds the extension,
//! the objects that depend on it, and its jobs.
//!
//! The extension's *launcher* connects to the database that `cron.database_name` names as soon as that exists, and
//! stays. If it is ended, it may not come back before the server restarts. So Holdfast never ends it, and cannot
//! rename or swap its database.

use futures::FutureExt;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_restore::destination::fallbacks::reason;
use holdfast_postgres_restore::for_standby::pg_cron::{find_job_entries, has_extension};
use holdfast_postgres_restore::load::absent_tables::is_present;
use holdfast_postgres_restore::plan::definitions::{DatabaseSchema, read_definitions};
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_restore::select::{SelectedDatabase, broken};
use holdfast_postgres_restore::{IS_LOCAL_JOB, TargetFacts, try_in_savepoint, without_values};
use holdfast_postgres_schema::{Plan, PlanOptions};
use holdfast_postgres_server::identifier::{identifier_list, literal, qualified, quote};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_postgres_state::TableReader;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::Fault;
use std::sync::Arc;
use std::time::Duration;

use super::creation::{create_all, list_after_rows, record_missing, record_problem};
use super::table_writer::{STAGED, TableWriter};
use super::{NextState, change, select_next, silence};

const CONTEXT: &str = "cannot move the jobs of pg_cron";

/// The launcher's `application_name`. Unlike its `backend_type`, every role can see that.
const LAUNCHER: &str = "pg_cron scheduler";

/// The launcher tries to connect once a second, so a new standby may not have it yet.
const LAUNCHER_POLLS: u32 = 30;
const LAUNCHER_POLL_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn has_launcher(session: &Session, database: &str) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_stat_activity WHERE datname = {} AND application_name = '{LAUNCHER}'",
        literal(database)
    );
    run(
        session,
        CONTEXT,
        "SELECT pg_catalog.pg_stat_clear_snapshot()",
    )
    .await?;
    Ok(!query_rows(session, CONTEXT, &sql).await?.is_empty())
}

/// Refuses to build a standby whose name an empty database has, if the launcher is in that.
pub(crate) async fn check_name_is_free(
    session: &Session,
    database: &SelectedDatabase,
) -> Result<(), Fault> {
    let name = &database.name;
    if !has_extension(database)? || !has_launcher(session, name).await? {
        return Ok(());
    }
    let message = format!(
        "database {} exists, and cannot be replaced because the launcher of pg_cron is connected to it",
        name.escape_debug()
    );
    Err(Fault::precondition(message).hint(format!(
        "if it is empty, run DROP DATABASE {} WITH (FORCE), and restart the server; the launcher then waits for the standby",
        quote(name)
    )))
}

/// Lets the sessions of a new standby write by default, if it will get pg_cron. The launcher keeps the settings that
/// it finds when it connects, and must record the first job after the promotion.
pub(crate) async fn let_launcher_write(
    session: &Session,
    database: &SelectedDatabase,
) -> Result<(), Fault> {
    if !has_extension(database)? {
        return Ok(());
    }
    let name = quote(&session.info().database);
    change(
        session,
        &format!("ALTER DATABASE {name} RESET default_transaction_read_only"),
    )
    .await
}

/// Returns the steps for pg_cron and its dependents, as far as they are no late definitions anyway.
fn plan_definitions(definitions: &DatabaseSchema) -> Plan {
    let entries = find_job_entries(&definitions.archive);
    let is_early = definitions.choose_early();
    let mut subset = definitions.subset.clone();
    subset
        .entries
        .retain(|entry| entries.contains(&entry.id) && is_early(entry));
    let options = PlanOptions {
        owners: false,
        ..definitions.options.clone()
    };
    Plan::of(&subset, &options)
}

/// Gives a standby pg_cron and its jobs, if its source has them. `session` is in the transaction that promotes it,
/// after the last step, and before the sequences and the late definitions. No job runs before that commits.
pub(crate) async fn add_scheduled_jobs(
    resources: &Resources,
    restore: &LoggedRestore,
    session: &Session,
    next: &NextState,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let database = next.database();
    if !has_extension(database)? {
        return Ok(());
    }
    let target = TargetFacts::read(&resources.server.maintenance().await?).await?;
    let definitions =
        read_definitions(&resources.server, restore, database, &target, layer_reader).await?;
    let plan = plan_definitions(&definitions);
    let steps = plan.before.iter().chain(list_after_rows(&plan));
    let rejected = create_all(session, &restore.steps, steps.collect()).await?;
    record_missing(session, &rejected).await?;

    let mut tables = database.job_tables.iter();
    let whole = if tables.any(|table| database.state.lacks_known_changes(table)) {
        Some(select_next(&resources.selector, &silence(restore), None, layer_reader).await?)
    } else {
        None
    };
    let database = whole.as_ref().unwrap_or(next).database();
    for table in &database.job_tables {
        let layout = &table.layout;
        let opening = TableReader::open(
            &database.state,
            table,
            None,
            &resources.scratch_dirs,
            layer_reader,
        );
        let reader = opening.boxed().await?;
        let Some(why) = load_job_table(
            &resources.scratch_dirs,
            restore,
            session,
            database,
            &reader,
            layer_reader,
        )
        .boxed()
        .await?
        else {
            continue;
        };
        let what = format!(
            "the rows of {} are missing: {why}",
            layout.display_name().escape_debug()
        );
        let remedy = "schedule the jobs again with cron.schedule; `holdfast query` shows them";
        record_problem(session, &format!("kept/jobs/{}", layout.oid), &what, remedy).await?;
    }
    if rejected.is_empty() {
        check_launcher(session, &database.name).await?;
    }
    Ok(())
}

/// Inserts the rows of one of the extension's tables. Returns the reason if they are missing.
///
/// They pass through a temporary table, because the server may have another version of the extension.
async fn load_job_table(
    scratch_dirs: &Arc<ScratchDirs>,
    restore: &LoggedRestore,
    session: &Session,
    database: &SelectedDatabase,
    reader: &Arc<TableReader>,
    layer_reader: &dyn LayerReader,
) -> Result<Option<String>, Fault> {
    let layout = &reader.layout;
    if !is_present(session, layout).await? {
        return Ok(Some("the table is missing".to_owned()));
    }
    let columns: Vec<String> = layout
        .columns
        .iter()
        .map(|column| format!("{} {}", quote(&column.name), column.type_name))
        .collect();
    let sql = format!(
        "DROP TABLE IF EXISTS pg_temp.{STAGED}; CREATE TEMPORARY TABLE {STAGED} ({}) ON COMMIT DROP",
        columns.join(", ")
    );
    run(session, CONTEXT, &sql).await?;
    let staged = Layout {
        schema: "pg_temp".to_owned(),
        name: STAGED.to_owned(),
        ..layout.clone()
    };
    let writer = TableWriter::open(session, database, &staged, scratch_dirs.take().await?).await?;
    if let Err(fault) = writer.load(reader, layer_reader).boxed().await? {
        restore
            .notes
            .problem(fault.message, fault.hint.as_deref())?;
    }
    if layout.name == "job" {
        redirect_jobs(restore, session, database).await?;
    }
    let table = qualified(&layout.schema, &layout.name);
    let shared = list_shared_columns(session, &table).await?;
    let sql = format!("INSERT INTO {table} ({shared}) SELECT {shared} FROM pg_temp.{STAGED}");
    let refusal = try_in_savepoint(session, CONTEXT, &sql).await?;
    Ok(refusal.map(|fault| reason(CONTEXT, &without_values(fault))))
}

/// Returns the columns that both a table and the staged rows have, as a list for SQL.
async fn list_shared_columns(session: &Session, table: &str) -> Result<String, Fault> {
    let select = |table: &str| {
        format!(
            "SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = {}::pg_catalog.regclass AND attnum > 0 AND NOT attisdropped",
            literal(table)
        )
    };
    let sql = format!(
        "{} INTERSECT {}",
        select(table),
        select(&format!("pg_temp.{STAGED}"))
    );
    let rows = query_rows(session, CONTEXT, &sql).await?;
    let names: Vec<String> = rows.iter().map(|row| row.text(0)).collect();
    if names.is_empty() {
        return Err(broken("a table of pg_cron has no known column"));
    }
    Ok(identifier_list(names.iter().map(String::as_str)))
}

/// Points the staged jobs at this server and this database. The jobs of any other database or host become inactive,
/// because those have not moved.
async fn redirect_jobs(
    restore: &LoggedRestore,
    session: &Session,
    database: &SelectedDatabase,
) -> Result<(), Fault> {
    let old = literal(database.source_name()?);
    let new = literal(&database.name);
    let sql = format!(
        "UPDATE pg_temp.{STAGED} SET active = false WHERE active AND NOT (database = {old} AND {IS_LOCAL_JOB})
         RETURNING jobid, database, nodename"
    );
    for job in query_rows(session, CONTEXT, &sql).await? {
        let id = job.text(0);
        restore.notes.add(format!(
            "job {id} of pg_cron is inactive, because it runs in database {} on {}; once it should run here: SELECT cron.alter_job({id}, active := true)",
            job.text(1).escape_debug(),
            job.text(2).escape_debug()
        ));
    }
    let sql = format!(
        "UPDATE pg_temp.{STAGED} SET nodeport = pg_catalog.current_setting('port')::int,
            database = CASE database WHEN {old} THEN {new} ELSE database END,
            nodename = coalesce((SELECT setting FROM pg_catalog.pg_settings WHERE name = 'cron.host' AND nodename = 'localhost'), nodename)
         WHERE {IS_LOCAL_JOB};
         SELECT jobid, username FROM pg_temp.{STAGED} WHERE active AND username NOT IN (SELECT rolname FROM pg_catalog.pg_roles)"
    );
    for job in query_rows(session, CONTEXT, &sql).await? {
        let id = job.text(0);
        let what = format!(
            "job {id} of pg_cron cannot run, because its role {} does not exist",
            job.text(1).escape_debug()
        );
        let remedy = format!("create the role, or SELECT cron.alter_job({id}, username := …)");
        record_problem(session, &format!("kept/job/{id}"), &what, &remedy).await?;
    }
    Ok(())
}

/// Records a problem if nothing would run the jobs.
async fn check_launcher(session: &Session, name: &str) -> Result<(), Fault> {
    for _ in 0..LAUNCHER_POLLS {
        if has_launcher(session, name).await? {
            return Ok(());
        }
        tokio::time::sleep(LAUNCHER_POLL_PAUSE).await;
    }
    let what = "no job of pg_cron runs, because its launcher is not connected";
    record_problem(session, "kept/launcher", what, "restart the server").await
}
