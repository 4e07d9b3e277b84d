//! Names the source of a backup without a cluster after its server, so that all backups of one
//! server are recognised as related.

use holdfast_client::ControlApi;
use holdfast_env::Env;
use holdfast_postgres::server::dsn::{Dsn, Host};
use holdfast_postgres::server::session::Session;
use holdfast_types::{Digest, Fault, SourceName};
use std::sync::Arc;

/// The source name of a local job, if no server provides one.
pub(crate) const LOCAL_SOURCE: &str = "local";

/// The file with this machine's host name on Linux.
const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// Returns the source's name: the one in a retained state, or else one derived from the server's
/// unique identity.
pub(crate) async fn source_name(
    env: &Env,
    api: &dyn ControlApi,
    dsn: &Dsn,
    session: &Session,
) -> Result<String, Fault> {
    if let Some(source) = api.list_sources().await?.sources.pop() {
        return Ok(source.name);
    }
    let identity = identity(env, dsn, session).await;
    Ok(identity.map_or_else(
        || LOCAL_SOURCE.to_owned(),
        |identity| SourceName::of_server(&identity).to_string(),
    ))
}

/// Returns whether a host is the local machine.
pub(crate) fn is_here(host: &Host) -> bool {
    match host {
        Host::Local(_) => true,
        Host::Tcp(host) => is_this_machine(host),
    }
}

/// Returns whether a host name or address refers to the local machine.
pub(crate) fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host.starts_with("127.") || host == "::1"
}

/// Returns a digest of the server's system identifier and location. Neither is unique alone: a copy
/// of a server has the same identifier, and every machine has a localhost. Returns `None` if a part
/// is unavailable, and then no backups count as being of the same server.
async fn identity(env: &Env, dsn: &Dsn, session: &Session) -> Option<Digest> {
    let sql = "SELECT system_identifier FROM pg_catalog.pg_control_system()";
    let system: i64 = session.query_one(sql, &[]).await.ok()?.try_get(0).ok()?;
    let is_here = is_here(&dsn.host);
    let machine = if is_here {
        let disk = Arc::clone(&env.disk);
        let name = env.blocking(move || disk.read(HOST_NAME)).await.ok()?;
        let name = String::from_utf8(name).ok()?.trim().to_owned();
        (!name.is_empty()).then_some(name)?
    } else {
        String::new()
    };
    let place = if is_here {
        // A local server is the same however it is reached.
        dsn.port.to_string()
    } else {
        dsn.address()
    };
    let text = format!("{system}\n{place}\n{machine}");
    Some(Digest::of(text.as_bytes()))
}
