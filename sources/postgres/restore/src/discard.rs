//! Discards the unpublished objects of a restore. All their names contain the job's id.

use holdfast_postgres_schema::HIDDEN;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::provider::is_provider_database;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::{Fault, JobId};

use crate::{REPLACED, RestoreServer, mark_in};

const CONTEXT: &str = "cannot discard a restore";

/// Drops the hidden databases and schemas of a job.
pub(crate) async fn discard_restore(server: &RestoreServer, job: JobId) -> Result<(), Fault> {
    let prefix = literal(&format!("{HIDDEN}{job}_"));
    let maintenance = server.maintenance().await?;
    let hidden = format!(
        "SELECT datname FROM pg_catalog.pg_database WHERE starts_with(datname::text, {prefix})"
    );
    let hidden = query_rows(&maintenance, CONTEXT, &hidden).await?;
    let hidden: Vec<String> = hidden.iter().map(|row| row.text(0)).collect();
    if hidden.iter().any(|name| mark_in(name).is_some()) {
        // A restore test creates only scratch databases. Drop as many as possible.
        let mut outcome = Ok(());
        for name in hidden.iter().filter(|name| mark_in(name).is_some()) {
            outcome = outcome.and(server.drop_test_database(&maintenance, name).await);
        }
        return outcome;
    }
    for name in hidden {
        // A replaced database was not created by the restore, so drop it only if it is still
        // empty or half dropped.
        if !name.ends_with(REPLACED)
            || server.is_half_dropped(&maintenance, &name).await?
            || server.is_vacant(&name).await?
        {
            server.drop_hidden(&maintenance, &name).await?;
        }
    }
    // Tables are staged in hidden schemas of their destination database, which the job's id
    // does not identify. Search every database that the role can connect to, because it cannot
    // have created anything in the others.
    let databases = "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn AND NOT datistemplate \
             AND has_database_privilege(oid, 'CONNECT') ORDER BY 1";
    for row in query_rows(&maintenance, CONTEXT, databases).await? {
        let name = row.text(0);
        if !is_provider_database(&name) {
            discard_schemas(server, &name, &prefix).await?;
        }
    }
    Ok(())
}

async fn discard_schemas(
    server: &RestoreServer,
    database: &str,
    prefix: &str,
) -> Result<(), Fault> {
    let session = match server.local_session(database).await {
        Ok(session) => session,
        // The database was dropped, or rejects the connection for another reason.
        Err(fault) if !fault.is_retryable() => return Ok(()),
        Err(fault) => return Err(fault),
    };
    let schemas = format!(
        "SELECT nspname FROM pg_catalog.pg_namespace WHERE starts_with(nspname::text, {prefix}) ORDER BY 1"
    );
    let schemas = query_rows(&session, CONTEXT, &schemas).await?;
    if schemas.is_empty() {
        return Ok(());
    }
    let schemas: Vec<String> = schemas.into_iter().map(|row| row.text(0)).collect();
    server.empty_out(&session, &schemas).await?;
    drop_tables(&session, &schemas).await?;
    let drops: Vec<String> = schemas
        .iter()
        .map(|name| format!("DROP SCHEMA IF EXISTS {} CASCADE;", quote(name)))
        .collect();
    let sql = format!("BEGIN; {} COMMIT", drops.join(" "));
    let dropped = run(&session, CONTEXT, &sql).await;
    if dropped.is_err() {
        let _ = run(&session, CONTEXT, "ROLLBACK").await;
    }
    dropped
}

/// Drops the tables of `schemas` in batches, because the server may not be able to lock them all.
/// The restore's marks go first, so that the remains cannot be published. Partitions are dropped
/// before their parents.
async fn drop_tables(session: &Session, schemas: &[String]) -> Result<(), Fault> {
    let schemas: Vec<String> = schemas.iter().map(|name| literal(name)).collect();
    let some = format!(
        "SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) FROM pg_catalog.pg_class AS c \
         JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace \
         WHERE c.relkind IN ('r', 'p') AND n.nspname IN ({}) ORDER BY n.nspname ~ '_s[0-9]+$', c.relkind = 'p', c.oid LIMIT 100",
        schemas.join(", ")
    );
    loop {
        let tables = query_rows(session, CONTEXT, &some).await?;
        if tables.is_empty() {
            return Ok(());
        }
        let tables: Vec<String> = tables.into_iter().map(|row| row.text(0)).collect();
        let drop = format!("DROP TABLE IF EXISTS {} CASCADE", tables.join(", "));
        run(session, CONTEXT, &drop).await?;
    }
}
