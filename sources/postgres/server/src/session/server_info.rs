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
pub(super) const LOGIN_DIGEST: &str = "pg_catalog.hashtextextended(pg_catalog.concat(
    pg_catalog.encode(pg_catalog.timestamptz_send(pg_catalog.pg_conf_load_time()), 'hex'),
    (SELECT pg_catalog.concat(rolname, rolsuper) FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) session_user),
    (SELECT pg_catalog.sum(pg_catalog.hashtextextended(s.xmin::pg_catalog.text, 0)) FROM pg_catalog.pg_db_role_setting AS s
     WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_database AS d
         WHERE d.oid OPERATOR(pg_catalog.=) s.setdatabase AND d.datname OPERATOR(pg_catalog.<>) pg_catalog.current_database()))), 0)";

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
    let row = session
        .query_one(
            &format!("SELECT pg_catalog.current_setting('server_version_num')::pg_catalog.int8,
                    pg_catalog.current_setting('server_encoding'),
                    pg_catalog.current_setting('client_encoding'),
                    pg_catalog.current_database()::pg_catalog.text, current_user::pg_catalog.text, pg_catalog.pg_backend_pid(),
                    pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('is_superuser')::pg_catalog.bool,
                    pg_catalog.current_setting('block_size')::pg_catalog.int8,
                    pg_catalog.date_part('epoch', pg_catalog.current_setting('deadlock_timeout')::pg_catalog.interval),
                    {LOGIN_DIGEST}, pg_catalog.current_setting('application_name')"),
            &[],
        )
        .await?;
    let pid = row.get(5);
    let info = ServerInfo {
        version: u32::try_from(row.get::<_, i64>(0)).unwrap_or(0),
        server_encoding: row.get(1),
        client_encoding: row.get(2),
        database: row.get(3),
        user: row.get(4),
        pid,
        is_direct: session.connection.block_queue.announced_pid() == Some(pid),
        in_recovery: row.get(6),
        superuser: row.get(7),
        page_bytes: u64::try_from(row.get::<_, i64>(8)).unwrap_or(0),
        deadlock_timeout: Duration::try_from_secs_f64(row.get(9)).unwrap_or_default(),
        login_digest: row.get(10),
        application_name: row.get(11),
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
