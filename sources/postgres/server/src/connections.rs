//! The connections that Holdfast may open, under the limits of the server, its role and the database.

mod open_sessions;

pub use open_sessions::{OpenSession, OpenSessions};

use holdfast_types::Fault;
use tokio_postgres::Row;

use crate::identifier::quote;
use crate::session::{CLIENTS, ServerInfo, Session};

/// The number of connections left free for the application, in addition to the server's reserved
/// ones.
pub const SPARE_CONNECTIONS: i64 = 3;

/// The connections with which a backup never waits for its own.
pub const BACKUP_CONNECTIONS: i64 = 9;

/// The object that has a `CONNECTION LIMIT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LimitOwner {
    Role,
    Database,
}

impl LimitOwner {
    fn as_str(self) -> &'static str {
        match self {
            Self::Role => "role",
            Self::Database => "database",
        }
    }

    fn write_limit(self, name: &str, size: i64) -> String {
        let kind = self.as_str().to_uppercase();
        format!("ALTER {kind} {} CONNECTION LIMIT {size};", quote(name))
    }
}

/// A `CONNECTION LIMIT`, and its use.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimit {
    owner: LimitOwner,
    size: i64,
    sessions: i64,
    /// The part of the sessions that is not Holdfast's.
    applications: i64,
}

impl ConnectionLimit {
    fn read(row: &Row, owner: LimitOwner) -> Option<Self> {
        let prefix = owner.as_str();
        let column = |name: &str| -> i64 { row.get(format!("{prefix}_{name}").as_str()) };
        let is_superuser: bool = row.get("is_superuser");
        let limit = Self {
            owner,
            size: column("limit"),
            sessions: column("sessions"),
            applications: column("applications"),
        };
        (limit.size >= 0 && !is_superuser).then_some(limit)
    }

    /// Returns the connections that stay free. A role that only Holdfast uses needs none.
    fn count_spare(self) -> i64 {
        self.applications.min(SPARE_CONNECTIONS)
    }

    /// Returns the connections that Holdfast may still open.
    fn count_available(self) -> i64 {
        self.size - self.sessions - self.count_spare()
    }

    /// Returns the connections that Holdfast may have in all.
    pub fn count_share(self) -> i64 {
        self.size - self.applications - self.count_spare()
    }

    fn name_owner(self, server: &ServerInfo) -> &str {
        match self.owner {
            LimitOwner::Role => &server.user,
            LimitOwner::Database => &server.database,
        }
    }
}

/// The connections that the server gives to roles without special rights.
#[derive(Debug, Clone, Copy)]
pub struct Connections {
    pub usable: i64,
    /// The number of connections that Holdfast may still open, under all limits. Negative if Holdfast
    /// should close some.
    pub available: i64,
    /// The limits of the role and of the database, unless the role is a superuser.
    pub limits: [Option<ConnectionLimit>; 2],
}

impl Connections {
    /// An expression for the number of connections that are not reserved.
    pub const USABLE: &str = "pg_catalog.current_setting('max_connections')::pg_catalog.int8
        - pg_catalog.current_setting('superuser_reserved_connections')::pg_catalog.int8
        - coalesce(pg_catalog.current_setting('reserved_connections', true)::pg_catalog.int8, 0)";

    /// Counts only against the server's limit.
    pub fn of(usable: i64, clients: i64) -> Self {
        Self {
            usable,
            available: usable - clients - SPARE_CONNECTIONS,
            limits: [None; 2],
        }
    }

    pub async fn read(session: &Session) -> Result<Self, Fault> {
        let sql = format!(
            include_str!("connections/counts.sql"),
            usable = Self::USABLE,
            clients = CLIENTS
        );
        let row = session.query_one(&sql, &[]).await?;
        let mut connections = Self::of(row.get("usable"), row.get("clients"));
        let owners = [LimitOwner::Role, LimitOwner::Database];
        connections.limits = owners.map(|owner| ConnectionLimit::read(&row, owner));
        let available = connections
            .list_limits()
            .map(ConnectionLimit::count_available);
        connections.available = available.fold(connections.available, i64::min);
        Ok(connections)
    }

    pub fn list_limits(self) -> impl Iterator<Item = ConnectionLimit> {
        self.limits.into_iter().flatten()
    }

    /// Checks that `more` connections can be opened, and the application keeps its spare ones.
    ///
    /// # Errors
    /// `Unavailable` if not. The caller can retry later.
    pub fn check_available(self, session: &Session, more: i64) -> Result<(), Fault> {
        if self.available >= more {
            return Ok(());
        }
        let Some(limit) = self
            .list_limits()
            .find(|limit| limit.count_available() == self.available)
        else {
            return Err(Fault::unavailable(format!(
                "the server has only {} free connections, which are left for the application",
                (self.available + SPARE_CONNECTIONS).max(0)
            ))
            .hint("Holdfast will retry; raise max_connections, or give backups fewer streams"));
        };
        let name = limit.name_owner(session.info());
        let own = limit.sessions - limit.applications;
        let message = format!(
            "{} {name} has a connection limit of {}, which leaves too few free: Holdfast uses {own}, and others use {}",
            limit.owner.as_str(),
            limit.size,
            limit.applications
        );
        let size = (own + more).max(BACKUP_CONNECTIONS) + limit.applications + limit.count_spare();
        let statement = limit.owner.write_limit(name, size);
        Err(Fault::unavailable(message).hint(format!(
            "Holdfast will retry; to raise the limit, run: {statement}"
        )))
    }
}

/// A `CONNECTION LIMIT` that is too low for some work, so that no wait can help.
#[derive(Debug)]
pub struct LowLimit {
    /// The database that has it, or `None` for the role.
    pub database: Option<String>,
    pub message: String,
    pub remedy: String,
}

/// Lists the limits of the session's role and of `databases` that are below the `least` connections of some
/// `work`, such as "a backup".
pub async fn list_low_limits(
    session: &Session,
    databases: &[&str],
    work: &str,
    least: i64,
) -> Result<Vec<LowLimit>, Fault> {
    let sql = include_str!("connections/low_limits.sql");
    let rows = session.query(sql, &[&databases, &least]).await?;
    let limits = rows.iter().map(|row| {
        let is_role: bool = row.get("is_role");
        let name: &str = row.get("name");
        let size: i64 = row.get("size");
        let owner = if is_role {
            LimitOwner::Role
        } else {
            LimitOwner::Database
        };
        // An application may already use the whole limit.
        let statement = owner.write_limit(name, size + least + SPARE_CONNECTIONS);
        LowLimit {
            database: (!is_role).then(|| name.to_owned()),
            message: format!(
                "{} {name} has a connection limit of {size}, but {work} needs {least} connections",
                owner.as_str()
            ),
            remedy: format!("to raise the limit, run: {statement}"),
        }
    });
    Ok(limits.collect())
}

/// Checks that the session's role may have the `least` connections of some `work`.
///
/// # Errors
/// `FailedPrecondition` if not.
pub async fn check_role_limit(session: &Session, work: &str, least: i64) -> Result<(), Fault> {
    match list_low_limits(session, &[], work, least).await?.pop() {
        Some(limit) => Err(Fault::precondition(limit.message).hint(limit.remedy)),
        None => Ok(()),
    }
}

/// Checks that the server has spare connections for its application.
///
/// # Errors
/// `Unavailable` if it does not. The caller can retry later.
pub async fn check_spare_connections(session: &Session) -> Result<(), Fault> {
    Connections::read(session)
        .await?
        .check_available(session, 0)
}
