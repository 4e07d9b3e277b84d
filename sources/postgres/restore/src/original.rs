//! Tells a copy from a recovery, by whether the database that was backed up goes on beside the restored one.

use holdfast_postgres_server::session::is_listening;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LoggedRestore;
use holdfast_types::{Fault, Timestamp};

use crate::RestoreServer;
use crate::select::SelectedDatabase;

const CONTEXT: &str = "cannot identify the server";

/// What the restore's server has in common with the one that was backed up.
struct Likeness {
    has_address: bool,
    /// A replica and a clone have the same system identifier too.
    has_identifier: bool,
    /// Whether it has been running since the backup.
    has_start_time: bool,
    /// The name of its database that has the original's OID.
    database: Option<String>,
}

/// Returns the sign that the original may be alive, as a clause. `None` if it is lost, or the restore replaces it.
pub(crate) async fn find_sign_of_life(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
) -> Result<Option<String>, Fault> {
    let mut layers = database.state.layers.iter().rev();
    let address = layers.find_map(|layer| layer.catalog.server_address.as_deref());
    let likeness = compare_servers(server, database, address).await?;
    if let Some(name) = &likeness.database
        && (likeness.has_identifier || likeness.has_start_time)
        && !(restore.options.replace && *name == database.name)
    {
        let name = name.escape_debug();
        return Ok(Some(format!("the original is database {name}")));
    }
    if likeness.has_start_time || likeness.has_identifier && likeness.has_address {
        return Ok(None);
    }
    let log = restore.resolved.log_point.as_ref();
    if log.is_some_and(|log| log.is_growing) {
        return Ok(Some("the original is still being backed up".to_owned()));
    }
    let Some(address) = address else {
        return Ok(Some(
            "the backup does not say where the original is".to_owned(),
        ));
    };
    let answers = !likeness.has_address && is_listening(server.env(), address).await;
    let address = address.escape_debug();
    Ok(answers.then(|| format!("the original's server answers at {address}")))
}

async fn compare_servers(
    server: &RestoreServer,
    database: &SelectedDatabase,
    address: Option<&str>,
) -> Result<Likeness, Fault> {
    let catalog = &database.newest()?.catalog;
    let session = server.maintenance().await?;
    let has_address = address == Some(server.dsn().address().as_str());
    let sql = format!(
        "SELECT FROM pg_catalog.pg_control_system() WHERE system_identifier = '{}'",
        catalog.system_id.cast_signed()
    );
    // A managed service may hide the identifier, now or from the backup.
    let has_identifier = match session.attempt(query_rows(&session, CONTEXT, &sql)).await? {
        Ok(rows) if catalog.system_id != 0 => !rows.is_empty(),
        _ => has_address,
    };
    let sql = format!(
        "SELECT (EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()) * 1000000)::int8,
            (SELECT datname FROM pg_catalog.pg_database WHERE oid = {})",
        catalog.database
    );
    let row = query_rows(&session, CONTEXT, &sql).await?.pop();
    let row = row.ok_or_else(|| Fault::internal(CONTEXT))?;
    let started_at = Some(Timestamp::from_micros(row.number(0)?));
    let mut layers = database.state.layers.iter();
    Ok(Likeness {
        has_address,
        has_identifier,
        has_start_time: layers.any(|layer| layer.catalog.server_started_at == started_at),
        database: row.maybe(1).map(str::to_owned),
    })
}
