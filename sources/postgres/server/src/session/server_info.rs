//! Queries a server's properties.

use holdfast_types::Fault;

use std::time::Duration;

use super::Session;

/// The oldest supported version. It introduced TID range scans and `binary` in `pgoutput`.
pub(crate) const OLDEST: u32 = 14;

/// The newest version that the tests run against.
pub const NEWEST: u32 = 19;

/// An expression that changes with all that a session gets only at login, and with the server's
/// configuration.
pub(super) const LOGIN_DIGEST: &str = include_str!("server_info/login_digest.sql");

/// The properties of a server and a session.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerInfo {
    /// `server_version_num`, such as 150018.
    pub version: u32,
    /// The database's `server_encoding`, such as `UTF8`.
    pub server_encoding: String,
    /// `client_encoding` of the session.
    pub client_encoding: String,
    /// The database.
    pub database: String,
    /// The role.
    pub user: String,
    /// The backend's process id.
    pub pid: i32,
    /// Whether the backend itself answered the login, so that no pooler is in between.
    pub is_direct: bool,
    /// Whether the server is a standby.
    pub in_recovery: bool,
    /// Whether the role is a superuser.
    pub superuser: bool,
    /// `block_size`, the page size in bytes.
    pub page_bytes: u64,
    /// `deadlock_timeout`: how long a session waits for a lock before it looks for a deadlock.
    pub deadlock_timeout: Duration,
    /// A digest of the settings and rights with which the session started.
    pub login_digest: i64,
    /// `application_name`, after the server has shortened it and replaced what is not ASCII.
    pub application_name: String,
}

impl ServerInfo {
    /// Returns the major version, such as 15.
    #[must_use]
    pub fn major(&self) -> u32 {
        self.version / 10_000
    }
}

/// Queries the server's properties. This is the first statement of a session, so it runs under the
/// database's search path and must qualify every name.
pub(super) async fn read_server_info(session: &Session) -> Result<ServerInfo, Fault> {
    let sql = format!(
        include_str!("server_info/server_info.sql"),
        login_digest = LOGIN_DIGEST
    );
    let row = session.query_one(&sql, &[]).await?;
    let pid = row.get("pid");
    let info = ServerInfo {
        version: u32::try_from(row.get::<_, i64>("version")).unwrap_or(0),
        server_encoding: row.get("server_encoding"),
        client_encoding: row.get("client_encoding"),
        database: row.get("database"),
        user: row.get("role"),
        pid,
        is_direct: session.connection.block_queue.announced_pid() == Some(pid),
        in_recovery: row.get("in_recovery"),
        superuser: row.get("is_superuser"),
        page_bytes: u64::try_from(row.get::<_, i64>("block_size")).unwrap_or(0),
        deadlock_timeout: Duration::try_from_secs_f64(row.get("deadlock_seconds"))
            .unwrap_or_default(),
        login_digest: row.get("login_digest"),
        application_name: row.get("application_name"),
    };
    if info.major() < OLDEST {
        return Err(Fault::unsupported(format!(
            "the server is PostgreSQL {}, but the oldest supported version is {OLDEST}",
            info.major()
        ))
        .hint("upgrade the server"));
    }
    Ok(info)
}
