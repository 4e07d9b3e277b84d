//! What the source of a backup without a cluster is called: by its server, so that all backups of one server are known as such.

use holdfast_client::ControlApi;
use holdfast_env::Env;
use holdfast_postgres::dsn::{Dsn, Host};
use holdfast_postgres::session::Session;
use holdfast_types::{Digest, Fault, SourceName};
use std::sync::Arc;

/// What the source of a local job is called, where no server gives it a name.
pub(crate) const LOCAL_SOURCE: &str = "local";

/// Where Linux says what this machine is called.
const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// The name of the source: the one that a kept state has, or else one that is made of what tells the server from all others.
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

/// Whether a host is the machine of whoever connects.
pub(crate) fn is_here(host: &Host) -> bool {
    match host {
        Host::Local(_) => true,
        Host::Tcp(host) => is_this_machine(host),
    }
}

/// Whether a host name or address is that of the machine which uses it.
pub(crate) fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host.starts_with("127.") || host == "::1"
}

/// A copy of a server has its system identifier too, and every machine has a server at localhost: only together do they name one. `None` if not all of it
/// can be had; then nothing is known to be of the same server.
async fn identity(env: &Env, dsn: &Dsn, session: &Session) -> Option<Digest> {
    let sql = "SELECT system_identifier FROM pg_catalog.pg_control_system()";
    let system: i64 = session.query_one(sql, &[]).await.ok()?.try_get(0).ok()?;
    let is_here = is_here(&dsn.host);
    let machine = match is_here {
        false => String::new(),
        true => {
            let disk = Arc::clone(&env.disk);
            let name = env.blocking(move || disk.read(HOST_NAME)).await.ok()?;
            let name = String::from_utf8(name).ok()?.trim().to_owned();
            (!name.is_empty()).then_some(name)?
        }
    };
    let place = match is_here {
        // However it is reached.
        true => dsn.port.to_string(),
        false => dsn.address(),
    };
    let text = format!("{system}\n{place}\n{machine}");
    Some(Digest::of(text.as_bytes()))
}
