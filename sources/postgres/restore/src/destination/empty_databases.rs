//! Detects databases without user data, such as those that a provider creates or that every server
//! has. A restore may replace them.

use super::RestoreServer;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

const CONTEXT: &str = "cannot inspect the existing database of that name";

/// The system catalogs of user objects, in a valid drop order.
const CATALOGS: [&str; 23] = [
    "pg_event_trigger",
    "pg_publication",
    "pg_extension",
    "pg_namespace",
    "pg_class",
    "pg_proc",
    "pg_type",
    "pg_operator",
    "pg_opclass",
    "pg_opfamily",
    "pg_cast",
    "pg_transform",
    "pg_language",
    "pg_foreign_server",
    "pg_foreign_data_wrapper",
    "pg_largeobject_metadata",
    "pg_am",
    "pg_collation",
    "pg_conversion",
    "pg_ts_config",
    "pg_ts_dict",
    "pg_ts_parser",
    "pg_ts_template",
];

/// The first user OID. Objects with lower OIDs are built in.
const FIRST_USER_OID: u32 = 16384;

/// The template for new databases.
const TEMPLATE_DATABASE: &str = "template1";

/// Returns a query for the user objects in the session's database: catalog, OID and position in the
/// drop order. Omits members of extensions, the schema `public` and temporary tables.
pub(crate) fn objects() -> String {
    let lists: Vec<String> = CATALOGS
        .iter()
        .enumerate()
        .map(|(place, catalog)| {
            format!("SELECT 'pg_catalog.{catalog}'::pg_catalog.regclass AS class, oid, {place} AS place FROM pg_catalog.{catalog} WHERE oid >= {FIRST_USER_OID}")
        })
        .collect();
    format!(
        include_str!("user_objects.sql"),
        catalogs = lists.join(" UNION ALL ")
    )
}

impl RestoreServer {
    /// Returns whether an existing database belongs to the role and contains only what every new
    /// database on the server does. Returns `false` if the role cannot connect to it.
    ///
    /// # Errors
    /// Transient errors.
    pub(crate) async fn is_vacant(&self, database: &str) -> Result<bool, Fault> {
        let session = self.maintenance().await?;
        let sql = format!(
            "SELECT FROM pg_catalog.pg_database WHERE datname = {} AND pg_catalog.pg_has_role(datdba, 'USAGE')",
            literal(database)
        );
        if query_rows(&session, CONTEXT, &sql).await?.is_empty() {
            return Ok(false);
        }
        drop(session);
        let mut objects = match self.names_of_objects(database).await {
            Err(fault) if !fault.is_retryable() => return Ok(false),
            other => other?,
        };
        if !objects.is_empty() && database != TEMPLATE_DATABASE {
            let common = match self.names_of_objects(TEMPLATE_DATABASE).await {
                // Some providers let nobody into the template.
                Err(fault) if !fault.is_retryable() => return Ok(false),
                other => other?,
            };
            objects.retain(|object| !common.contains(object));
            // A table from the template may have gained rows since.
            return Ok(objects.is_empty() && !self.holds_rows(database).await?);
        }
        Ok(objects.is_empty())
    }

    /// Returns whether an interrupted `DROP DATABASE` left the database behind. Such a database
    /// accepts no connections.
    ///
    /// # Errors
    /// Any server error.
    pub(crate) async fn is_half_dropped(
        &self,
        session: &Session,
        database: &str,
    ) -> Result<bool, Fault> {
        let sql = format!(
            "SELECT FROM pg_catalog.pg_database WHERE datname = {} AND datconnlimit = -2",
            literal(database)
        );
        Ok(!query_rows(session, CONTEXT, &sql).await?.is_empty())
    }

    /// Returns whether a database has never had a row. Returns `false` if the role cannot connect to it.
    pub(crate) async fn is_without_rows(&self, database: &str) -> Result<bool, Fault> {
        match self.holds_rows(database).await {
            Err(fault) if !fault.is_retryable() => Ok(false),
            other => Ok(!other?),
        }
    }

    /// Returns whether the database has large objects, or non-extension tables that have ever held
    /// a row.
    async fn holds_rows(&self, database: &str) -> Result<bool, Fault> {
        let session = self.local_session(database).await?;
        let sql = format!(
            "SELECT FROM ({}) AS o WHERE o.class = 'pg_catalog.pg_largeobject_metadata'::pg_catalog.regclass \
               OR o.class = 'pg_catalog.pg_class'::pg_catalog.regclass AND EXISTS (SELECT FROM pg_catalog.pg_class AS c \
                 WHERE c.oid = o.oid AND c.relkind IN ('r', 'm') AND pg_catalog.pg_relation_size(c.oid) > 0) LIMIT 1",
            objects()
        );
        Ok(!query_rows(&session, CONTEXT, &sql).await?.is_empty())
    }

    async fn names_of_objects(&self, database: &str) -> Result<BTreeSet<String>, Fault> {
        let session = self.local_session(database).await?;
        let sql = format!(
            "SELECT pg_catalog.pg_describe_object(o.class, o.oid, 0) FROM ({}) AS o LIMIT 10000",
            objects()
        );
        let rows = query_rows(&session, CONTEXT, &sql).await?;
        Ok(rows.into_iter().map(|row| row.text(0)).collect())
    }
}
