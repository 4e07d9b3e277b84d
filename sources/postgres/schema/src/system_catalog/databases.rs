//! The databases of a server.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::moved::{find_new_place, find_unfinished_place};
use holdfast_postgres_server::provider::is_provider_database;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, MovedDatabase};

/// The maximum number of databases that an error lists.
const MAX_DATABASES_IN_HINT: usize = 10;

/// The templates that every server has. A session in `template1` would hold up each `CREATE DATABASE`.
const OWN_TEMPLATES: [&str; 2] = ["template0", "template1"];

/// A database, as listed in `pg_database`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    /// The database's OID.
    pub oid: Oid,
    /// The database's name.
    pub name: String,
    /// The database's encoding, such as `UTF8`.
    pub encoding: String,
    /// Whether the database accepts connections at all.
    pub allows_connections: bool,
    /// Whether the database is a template.
    pub is_template: bool,
    /// Whether the role may connect.
    pub may_connect: bool,
    /// Whether the role may make a publication in it.
    pub may_create: bool,
    /// Whether the hosting provider owns the database. Users may still have data in it.
    pub is_providers: bool,
    /// The database's new location, if a cutover has closed the database.
    pub new_place: Option<String>,
    /// The database's planned location, if a cutover has closed the database and has not finished.
    pub unfinished_place: Option<String>,
}

/// Why a database cannot be entered, and the way out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closure {
    pub reason: String,
    pub remedy: String,
}

impl Closure {
    const TO_ALL: &str = "it accepts no connections";
    const TO_ROLE: &str = "the role may not connect to it";

    /// Whether a layer has left a database out because it was closed.
    pub fn is_reason(why: &str) -> bool {
        [Self::TO_ALL, Self::TO_ROLE].contains(&why) || MovedDatabase::is_reason(why)
    }
}

impl Database {
    /// Whether a backup of the whole server is meant to have the database.
    #[must_use]
    pub fn is_ordinary(&self) -> bool {
        !self.is_frozen_template()
            && self.new_place.is_none()
            && !OWN_TEMPLATES.contains(&self.name.as_str())
            && !self.name.starts_with(crate::HIDDEN)
    }

    /// Whether the database is a user's template that is closed on purpose, like `template0`.
    pub fn is_frozen_template(&self) -> bool {
        self.is_template && !self.allows_connections && !OWN_TEMPLATES.contains(&self.name.as_str())
    }

    /// Describes the cutover that has closed the database, if any.
    pub fn find_move(&self) -> Option<MovedDatabase> {
        Some(MovedDatabase {
            database: self.name.clone(),
            place: self.new_place.clone()?,
        })
    }

    /// Returns why `role`, which has listed the database, cannot enter it.
    pub fn find_closure(&self, role: &str) -> Option<Closure> {
        let name = quote(&self.name);
        if let Some(moved) = self.find_move() {
            return Some(Closure {
                reason: moved.to_string(),
                remedy: MovedDatabase::HINT.to_owned(),
            });
        }
        if let Some(place) = &self.unfinished_place {
            return Some(Closure {
                reason: Closure::TO_ALL.to_owned(),
                remedy: format!(
                    "a cutover to {} has not ended, and the application may wait: run that command again",
                    place.escape_debug()
                ),
            });
        }
        if !self.allows_connections {
            return Some(Closure {
                reason: Closure::TO_ALL.to_owned(),
                remedy: format!("ALTER DATABASE {name} ALLOW_CONNECTIONS true;"),
            });
        }
        (!self.may_connect).then(|| Closure {
            reason: Closure::TO_ROLE.to_owned(),
            remedy: format!("GRANT CONNECT ON DATABASE {name} TO {};", quote(role)),
        })
    }

    /// Builds the error for a requested database that the server does not have.
    pub fn missing(name: &str, present: &[Self]) -> Fault {
        let ordinary = present.iter().filter(|database| database.is_ordinary());
        let names: Vec<&str> = ordinary
            .map(|database| database.name.as_str())
            .take(MAX_DATABASES_IN_HINT)
            .collect();
        Fault::not_found(format!("there is no database {name}"))
            .hint(format!("the server has {}", names.join(", ")))
    }
}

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

/// Reads a cutover's mark. A comment is in the encoding of whichever database it was written from.
fn read_place(comment: Option<&[u8]>, find: fn(&str) -> Option<&str>) -> Option<String> {
    find(&String::from_utf8_lossy(comment?)).map(str::to_owned)
}

/// Returns all databases of the server, sorted by name.
///
/// # Errors
/// The query fails.
pub async fn databases(session: &Session) -> Result<Vec<Database>, Fault> {
    let sql = format!(
        include_str!("databases/databases.sql"),
        is_dropped = IS_DROPPED
    );
    let rows = session.query(&sql, &[]).await?;
    Ok(rows
        .iter()
        .map(|row| Database {
            oid: Oid(row.get("oid")),
            name: row.get("name"),
            encoding: row.get("encoding"),
            allows_connections: row.get("allows_connections"),
            is_template: row.get("is_template"),
            may_connect: row.get("may_connect"),
            may_create: row.get("may_create"),
            is_providers: row.get("is_owned_by_provider") || is_provider_database(row.get("name")),
            new_place: read_place(row.get("comment_if_closed"), find_new_place),
            unfinished_place: read_place(row.get("comment_if_closed"), find_unfinished_place),
        })
        .collect())
}
