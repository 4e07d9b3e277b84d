//! The databases of a server.

use holdfast_types::Fault;

use crate::server::layout::Oid;
use crate::server::session::Session;

/// The maximum number of databases that an error lists.
const MAX_DATABASES_IN_HINT: usize = 10;

/// A database, as listed in `pg_database`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    /// The database's OID.
    pub oid: Oid,
    /// The database's name.
    pub name: String,
    /// The database's encoding, such as `UTF8`.
    pub encoding: String,
    /// Whether it accepts connections at all.
    pub allows_connections: bool,
    /// Whether it is a template for others.
    pub is_template: bool,
    /// Whether the role may connect.
    pub may_connect: bool,
    /// Whether the role may make a publication in it.
    pub may_create: bool,
    /// Whether the database belongs to the hosting provider and is not for users.
    pub is_providers: bool,
}

impl Database {
    /// Whether the database holds user data: it accepts connections, and is neither a template nor
    /// a restore in progress.
    #[must_use]
    pub fn is_ordinary(&self) -> bool {
        self.allows_connections
            && !self.is_template
            && !self.name.starts_with(crate::schema::HIDDEN)
    }

    /// Builds the error for a requested database that the server does not have.
    pub(crate) fn missing(name: &str, present: &[Self]) -> Fault {
        let ordinary = present.iter().filter(|database| database.is_ordinary());
        let names: Vec<&str> = ordinary
            .map(|database| database.name.as_str())
            .take(MAX_DATABASES_IN_HINT)
            .collect();
        Fault::not_found(format!("there is no database {name}"))
            .hint(format!("the server has {}", names.join(", ")))
    }
}

/// The providers' internal databases, which users cannot connect to. Others are recognised by their
/// owner.
const PROVIDERS: &str = "'rdsadmin', 'cloudsqladmin', 'alloydbadmin', 'alloydbmetadata', 'azure_maintenance', 'azure_sys', '_dodb', '_aiven'";

/// Matches a database whose `DROP` was interrupted. PostgreSQL marks it in `datconnlimit`, and it
/// accepts no connections.
const IS_DROPPED: &str = "d.datconnlimit = -2";

/// Returns the sorted names of the databases left by an interrupted `DROP DATABASE`. They are
/// unusable, and [`databases`] omits them.
///
/// # Errors
/// The query fails.
pub async fn half_dropped(session: &Session) -> Result<Vec<String>, Fault> {
    let sql = format!(
        "SELECT d.datname::text FROM pg_catalog.pg_database d WHERE {IS_DROPPED} ORDER BY 1"
    );
    let rows = session.query(&sql, &[]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Returns all databases of the server, sorted by name.
///
/// # Errors
/// The query fails.
pub async fn databases(session: &Session) -> Result<Vec<Database>, Fault> {
    let sql = format!(
            "SELECT d.oid, d.datname::text, pg_catalog.pg_encoding_to_char(d.encoding)::text, d.datallowconn, d.datistemplate,
                    coalesce(pg_catalog.has_database_privilege(d.oid, 'CONNECT'), false),
                    coalesce(pg_catalog.has_database_privilege(d.oid, 'CREATE'), false),
                    d.datname IN ({PROVIDERS}) OR coalesce(o.rolsuper, false) AND EXISTS (
                        SELECT FROM pg_catalog.pg_settings s
                        WHERE split_part(s.name, '.', 1) IN ('rds', 'cloudsql', 'alloydb', 'azure'))
             FROM pg_catalog.pg_database d LEFT JOIN pg_catalog.pg_roles o ON o.oid = d.datdba
             WHERE NOT ({IS_DROPPED}) ORDER BY d.datname"
    );
    let rows = session.query(&sql, &[]).await?;
    Ok(rows
        .iter()
        .map(|row| Database {
            oid: Oid(row.get(0)),
            name: row.get(1),
            encoding: row.get(2),
            allows_connections: row.get(3),
            is_template: row.get(4),
            may_connect: row.get(5),
            may_create: row.get(6),
            is_providers: row.get(7),
        })
        .collect())
}
