//! Restores into a [prepared](super::prepared) database.
//!
//! The restore claims the database with a schema that lists what was there before. Everything else belongs
//! to the restore until it is published, so discarding the restore leaves the database as it was.

use super::RestoreServer;
use super::database::DatabaseRestore;
use super::empty_databases::objects;
use super::name::RestoreName;
use super::prepared::PreparedDatabase;
use crate::plan::OWN_DATABASES;
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use std::sync::Arc;

const CONTEXT: &str = "cannot restore into the existing database";

/// The suffix that turns the name of the marks schema into that of the claim.
const EVERYTHING: &str = "_everything";

/// The claim's table of the objects that were there before. Claims of release 0.4.0 have no tables.
const EARLIER_OBJECTS: &str = "earlier_objects";

/// The claim's table with the [`PreparedDatabase`], as JSON.
const PREPARED: &str = "prepared";

impl DatabaseRestore {
    /// Restores into the existing database that has the final name. Without `prepared`, the restore is
    /// refused with the reason.
    #[must_use]
    pub(crate) fn in_place(mut self, prepared: Option<Arc<PreparedDatabase>>) -> Self {
        self.work_db.database.clone_from(&self.name);
        self.prepared = prepared;
        self
    }

    pub(crate) fn is_in_place(&self) -> bool {
        self.work_db.database == self.name
    }

    fn claim(&self) -> String {
        format!("{}{EVERYTHING}", self.work_db.marks.schema())
    }

    /// Checks that the existing database can receive the restore.
    ///
    /// # Errors
    /// The reason that it cannot, or a server error.
    pub(crate) async fn check_in_place(
        &self,
        maintenance: &Session,
    ) -> Result<&PreparedDatabase, Fault> {
        let shown = self.name.escape_debug();
        if !self
            .work_db
            .target
            .has_database(maintenance, &self.name)
            .await?
        {
            let message = format!(
                "database {shown} does not exist, and the restoring role may not create databases"
            );
            let hint = "create an empty database of that name, or ALTER ROLE … CREATEDB";
            return Err(Fault::precondition(message).hint(hint));
        }
        let prepared = self.prepared.as_deref().ok_or_else(|| self.taken_error())?;
        let present = &prepared.locale.encoding;
        let needed = &self.facts.locale.encoding;
        if present != needed {
            let message = format!(
                "cannot restore into database {shown}: its encoding is {present}, but the backup's is {needed}"
            );
            return Err(Fault::precondition(message).hint("recreate it with the backup's encoding"));
        }
        Ok(prepared)
    }

    /// Claims the database for the restore. Until the restore ends, only its owner can connect, and the
    /// role's default privileges rest.
    pub(super) async fn occupy(&self, maintenance: &Session) -> Result<(), Fault> {
        let prepared = self.check_in_place(maintenance).await?;
        let session = self.work_db.open().await?;
        let claim = self.claim();
        if has_schema(&session, &claim).await? {
            return Ok(());
        }
        let description = literal(&String::from_utf8_lossy(&to_json(prepared)?));
        let mut sql = format!(
            "BEGIN; {} CREATE SCHEMA {}; CREATE TABLE {} AS SELECT class::pg_catalog.oid, oid AS object FROM ({}) AS o; \
             CREATE TABLE {} AS SELECT {description}::pg_catalog.text AS description;",
            prepared.revoke_defaults,
            quote(&claim),
            qualified(&claim, EARLIER_OBJECTS),
            objects(),
            qualified(&claim, PREPARED),
        );
        // Poolers and the provider's services log in to the databases that every server has.
        if !OWN_DATABASES.contains(&self.name.as_str()) {
            sql += &format!(
                "DO $$ BEGIN EXECUTE pg_catalog.format('COMMENT ON SCHEMA {} IS %L', pg_catalog.concat_ws(', ', \
                   CASE WHEN pg_catalog.has_database_privilege('public', current_database(), 'CONNECT') THEN 'CONNECT' END, \
                   CASE WHEN pg_catalog.has_database_privilege('public', current_database(), 'TEMPORARY') THEN 'TEMPORARY' END)); END $$; \
                 REVOKE ALL ON DATABASE {} FROM PUBLIC;",
                quote(&claim),
                quote(&self.name)
            );
        }
        run(&session, CONTEXT, &format!("{sql} COMMIT")).await
    }

    /// Releases the restore's claim on the database. The default privileges that it was prepared with
    /// return, unless the backup has the same provider's, as the customer has changed them.
    pub(crate) async fn release_claim(&self, session: &Session) -> Result<(), Fault> {
        let mut sql = format!("DROP SCHEMA IF EXISTS {} CASCADE;", quote(&self.claim()));
        if let Some(prepared) = &self.prepared
            && self.provider_tables.is_empty()
        {
            sql += &prepared.grant_defaults;
        }
        run(session, CONTEXT, &sql).await
    }
}

async fn has_schema(session: &Session, name: &str) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_namespace WHERE nspname = {}",
        literal(name)
    );
    Ok(!query_rows(session, CONTEXT, &sql).await?.is_empty())
}

/// Reads what a claim has recorded. Returns `None` for a claim of release 0.4.0.
async fn read_prepared(session: &Session, claim: &str) -> Result<Option<PreparedDatabase>, Fault> {
    let table = qualified(claim, PREPARED);
    if !crate::exists(session, "to_regclass", &table).await? {
        return Ok(None);
    }
    let rows = query_rows(
        session,
        CONTEXT,
        &format!("SELECT description FROM {table}"),
    )
    .await?;
    rows.first()
        .map(|row| from_json(row.text(0).as_bytes()))
        .transpose()
}

/// Returns what a database had before the restore with this name claimed it, if that has claimed it.
pub(crate) async fn read_claim(
    server: &RestoreServer,
    database: &str,
    name: &RestoreName,
) -> Result<Option<PreparedDatabase>, Fault> {
    let session = match server.local_session(database).await {
        Ok(session) => session,
        Err(fault) if fault.is_retryable() => return Err(fault),
        Err(_) => return Ok(None),
    };
    let claim = format!("{}{EVERYTHING}", name.schema());
    if !has_schema(&session, &claim).await? {
        return Ok(None);
    }
    match read_prepared(&session, &claim).await? {
        Some(prepared) => Ok(Some(prepared)),
        None => Ok(Some(PreparedDatabase::read(&session).await?.into_empty())),
    }
}

impl RestoreServer {
    /// Drops what a restore has created in a database, if `schemas` contains its claim.
    ///
    /// # Errors
    /// The server returns an error.
    pub(crate) async fn empty_out(
        &self,
        session: &Session,
        schemas: &[String],
    ) -> Result<(), Fault> {
        let Some(sign) = schemas.iter().find(|name| name.ends_with(EVERYTHING)) else {
            return Ok(());
        };
        let prepared = read_prepared(session, sign).await?;
        let is_new = match prepared {
            Some(_) => format!(
                "(o.class::pg_catalog.oid, o.oid) NOT IN (SELECT class, object FROM {})",
                qualified(sign, EARLIER_OBJECTS)
            ),
            None => "true".to_owned(),
        };
        let list = format!(
            "SELECT i.type, i.identity, o.oid, o.place FROM ({}) AS o, pg_catalog.pg_identify_object(o.class, o.oid, 0) AS i \
             WHERE {is_new} AND i.identity <> {claim} AND i.schema IS DISTINCT FROM {claim} \
             ORDER BY o.place, i.type = 'schema' DESC, o.oid DESC LIMIT 1000",
            objects(),
            claim = literal(sign)
        );
        // Each drop cascades to its dependents. A drop that fails now may succeed after another
        // one.
        let mut before = Vec::new();
        loop {
            let objects = query_rows(session, CONTEXT, &list).await?;
            let now: Vec<String> = objects.iter().map(|row| row.text(1)).collect();
            if now.is_empty() {
                break;
            }
            if now == before {
                return Err(Fault::precondition(format!(
                    "cannot empty the database again: {} cannot be dropped",
                    now.concat()
                )));
            }
            for row in objects {
                let Some(sql) = drop_statement(&row.text(0), &row.text(1)) else {
                    continue;
                };
                match run(session, CONTEXT, &sql).await {
                    Err(fault) if fault.is_retryable() => return Err(fault),
                    _ => {}
                }
            }
            before = now;
        }
        let public = "DO $$ BEGIN IF pg_catalog.to_regnamespace('public') IS NULL THEN \
             CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC; END IF; END $$";
        run(session, CONTEXT, public).await?;
        if let Some(prepared) = prepared.filter(|prepared| !prepared.grant_defaults.is_empty()) {
            run(session, CONTEXT, &prepared.grant_defaults).await?;
        }
        let rights = format!(
            "SELECT pg_catalog.obj_description(oid, 'pg_namespace') FROM pg_catalog.pg_namespace WHERE nspname = {}",
            literal(sign)
        );
        let rights = query_rows(session, CONTEXT, &rights).await?;
        let rights = rights.first().map(|row| row.text(0)).unwrap_or_default();
        if !rights.is_empty() {
            let database = quote(&session.info().database);
            let sql = format!("GRANT {rights} ON DATABASE {database} TO PUBLIC");
            run(session, CONTEXT, &sql).await?;
        }
        Ok(())
    }
}

/// Builds the statement that drops an object, from PostgreSQL's identity for it. Returns `None` if
/// it is dropped with another object.
fn drop_statement(kind: &str, identity: &str) -> Option<String> {
    let kind = match kind {
        "large object" => return Some(format!("SELECT pg_catalog.lo_unlink({identity})")),
        "index" | "toast table" | "composite type" => return None,
        "statistics object" => "STATISTICS",
        "foreign-data wrapper" => "FOREIGN DATA WRAPPER",
        other => other,
    };
    Some(format!("DROP {kind} IF EXISTS {identity} CASCADE"))
}

#[cfg(test)]
mod tests {
    use super::drop_statement;

    #[test]
    fn objects_are_dropped_as_they_are_identified() {
        let of = |kind, identity| drop_statement(kind, identity).unwrap_or_default();
        assert_eq!(
            of("foreign-data wrapper", "\"x\""),
            "DROP FOREIGN DATA WRAPPER IF EXISTS \"x\" CASCADE"
        );
        assert_eq!(of("large object", "17"), "SELECT pg_catalog.lo_unlink(17)");
        assert_eq!(drop_statement("index", "public.i"), None);
    }
}
