//! Describes the server at a standby's address, which may have been replaced.

use holdfast_postgres_restore::{RestoreName, RestoreServer};
use holdfast_postgres_server::session::Session;
use holdfast_source::{LoggedRestore, StandbyName, StandbyServer};
use holdfast_types::Fault;
use std::time::Duration;

use super::{enter_standby, find_name, is_standby};

/// Selects the server's time in seconds, its uptime in milliseconds, and whether two databases exist. One
/// statement reads both, because a job renames one to the other.
const STATE: &str = include_str!("server_state.sql");

const SYSTEM_ID: &str = "SELECT system_identifier FROM pg_catalog.pg_control_system()";

const HAS_TABLES: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_class c
    WHERE c.oid >= 16384 AND c.relkind IN ('r', 'p') AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d
        WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e'))";

/// The upper half of a system identifier is the second in which `initdb` ran.
const CREATION_SHIFT: u32 = 32;

/// Reads the server's identity and age, and finds out what has the standby's name there.
pub(crate) async fn inspect_standby_server(
    server: &RestoreServer,
    restore: &LoggedRestore,
) -> Result<StandbyServer, Fault> {
    let name = find_name(restore)?;
    let hidden = RestoreName::new(restore.job, 0);
    let session = server.maintenance().await?;
    let row = session
        .query_one(STATE, &[&name, &hidden.database()])
        .await?;
    let read_count = |column: &str| u64::try_from(row.get::<_, i64>(column)).unwrap_or(0);
    let name = if !row.get::<_, bool>("has_named_database") {
        StandbyName::Free
    } else if is_standby(&session, name).await? || is_in_use(server, name).await? {
        StandbyName::Taken
    } else {
        StandbyName::EmptyDatabase
    };
    let id = read_system_id(&session).await?;
    Ok(StandbyServer {
        id,
        age: id.map(|id| {
            Duration::from_secs(read_count("now_seconds").saturating_sub(id >> CREATION_SHIFT))
        }),
        uptime: Duration::from_millis(read_count("uptime_millis")),
        name,
        has_loaded_database: row.get("has_loaded_database"),
    })
}

/// Whether a database has tables, or keeps the role out.
async fn is_in_use(server: &RestoreServer, name: &str) -> Result<bool, Fault> {
    match enter_standby(server, name).await {
        Ok(session) => Ok(session.query_one(HAS_TABLES, &[]).await?.get(0)),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) => Ok(true),
    }
}

async fn read_system_id(session: &Session) -> Result<Option<u64>, Fault> {
    match session.query_one(SYSTEM_ID, &[]).await {
        Ok(row) => Ok(Some(row.get::<_, i64>(0).cast_unsigned())),
        Err(fault) if fault.is_retryable() => Err(fault),
        // A provider may deny the function.
        Err(_) => Ok(None),
    }
}
