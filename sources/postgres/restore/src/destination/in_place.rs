//! Restores into an existing empty database, for a role that may not create one. Some providers
//! offer nothing else.
//!
//! Everything in the database belongs to the restore until it is published. An empty marker schema
//! records this, so that discarding the restore empties the database again.

use super::RestoreServer;
use super::database::DatabaseRestore;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;

const CONTEXT: &str = "cannot restore into the existing database";

/// The suffix that turns the name of the marks schema into that of the marker schema, which claims
/// the whole database for the restore.
const EVERYTHING: &str = "_everything";

impl DatabaseRestore {
    /// Restores into the existing database that has the final name.
    #[must_use]
    pub fn in_place(mut self) -> Self {
        self.work_db.database.clone_from(&self.name);
        self
    }

    pub(crate) fn is_in_place(&self) -> bool {
        self.work_db.database == self.name
    }

    fn sign(&self) -> String {
        format!("{}{EVERYTHING}", self.work_db.marks.schema())
    }

    /// Checks that the existing empty database can receive the restore, and describes what will
    /// differ.
    ///
    /// # Errors
    /// The reason that it cannot, or a server error.
    pub(crate) async fn check_in_place(&self, maintenance: &Session) -> Result<String, Fault> {
        let target = &self.work_db.target;
        let name = &self.name;
        let shown = name.escape_debug();
        if !target.has_database(maintenance, name).await? {
            let message = format!(
                "database {shown} does not exist, and the restoring role may not create databases"
            );
            let hint = "create an empty database of that name, or ALTER ROLE … CREATEDB";
            return Err(Fault::precondition(message).hint(hint));
        }
        let session = self.work_db.open().await?;
        if !is_occupied(&session, &self.sign()).await? && !target.is_vacant(name).await? {
            return Err(self.taken_error());
        }
        let there = DatabaseFacts::capture(&session).await?;
        if let Some(why) = other_encoding(&self.facts, &there) {
            return Err(Fault::precondition(format!(
                "cannot restore into database {shown}: {why}"
            ))
            .hint("recreate it with the backup's encoding"));
        }
        let order = other_order(&self.facts, &there).map(|order| format!("; {order}"));
        Ok(format!(
            "the role may not create databases, so everything is restored into the existing empty \
             database{}",
            order.unwrap_or_default()
        ))
    }

    /// Claims the empty database for the restore, and revokes public access.
    pub(super) async fn occupy(&self, maintenance: &Session) -> Result<(), Fault> {
        self.check_in_place(maintenance).await?;
        let session = self.work_db.open().await?;
        if is_occupied(&session, &self.sign()).await? {
            return Ok(());
        }
        let sign = quote(&self.sign());
        let database = quote(&self.name);
        let sql = format!(
            "BEGIN; CREATE SCHEMA {sign}; \
             DO $$ BEGIN EXECUTE pg_catalog.format('COMMENT ON SCHEMA {} IS %L', pg_catalog.concat_ws(', ', \
               CASE WHEN pg_catalog.has_database_privilege('public', current_database(), 'CONNECT') THEN 'CONNECT' END, \
               CASE WHEN pg_catalog.has_database_privilege('public', current_database(), 'TEMPORARY') THEN 'TEMPORARY' END)); END $$; \
             REVOKE ALL ON DATABASE {database} FROM PUBLIC; COMMIT",
            sign.replace('%', "%%").replace('\'', "''")
        );
        run(&session, CONTEXT, &sql).await
    }

    /// Releases the restore's claim on the database.
    pub(crate) async fn release_claim(&self) -> Result<(), Fault> {
        let session = self.work_db.open().await?;
        let sql = format!("DROP SCHEMA IF EXISTS {}", quote(&self.sign()));
        run(&session, CONTEXT, &sql).await
    }
}

async fn is_occupied(session: &Session, sign: &str) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_namespace WHERE nspname = {}",
        literal(sign)
    );
    Ok(!query_rows(session, CONTEXT, &sql).await?.is_empty())
}

/// Describes an encoding mismatch, which prevents loading the rows.
fn other_encoding(facts: &DatabaseFacts, there: &DatabaseFacts) -> Option<String> {
    let from = &facts.locale.encoding;
    let to = &there.locale.encoding;
    (from != to).then(|| format!("its encoding is {to}, but the backup's is {from}"))
}

/// Describes a difference in sort order between the source and the existing database.
fn other_order(facts: &DatabaseFacts, there: &DatabaseFacts) -> Option<String> {
    let order = |facts: &DatabaseFacts| {
        let locale = &facts.locale;
        locale.locale.clone().unwrap_or(locale.collate.clone())
    };
    let from = order(facts);
    let to = order(there);
    (from != to).then(|| format!("its collation is {to}, but the source's is {from}"))
}

impl RestoreServer {
    /// Empties a database that a restore claimed, if `schemas` contains the marker schema.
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
        let list = format!(
            "SELECT i.type, i.identity, o.oid, o.place FROM ({}) AS o, pg_catalog.pg_identify_object(o.class, o.oid, 0) AS i \
             WHERE i.identity <> {} ORDER BY o.place, i.type = 'schema' DESC, o.oid DESC",
            super::empty_databases::objects(),
            literal(sign)
        );
        let list = format!("{list} LIMIT 1000");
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
