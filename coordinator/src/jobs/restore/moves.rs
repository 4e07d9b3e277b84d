//! Finds the databases of a restore that have moved. Their backups must not pass for the newest state.

use holdfast_collection::MoveRecord;
use holdfast_format::Manifest;
use holdfast_types::{Fault, Shortfall, TimeRequest};

use super::members::chosen_members;
use super::read_chain::RestoreChain;
use super::request::RestoreRequest;
use crate::core::Core;

/// Describes each requested database that goes on elsewhere, unless the request names a time or a backup. `newest`
/// is the last layer that the restore reads.
pub(super) async fn find_moves(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
    newest: &Manifest,
) -> Result<Vec<Shortfall>, Fault> {
    if parsed.time_request() != TimeRequest::Latest || parsed.names_chain() {
        return Ok(Vec::new());
    }
    // The backups have moved too, and show that the new database does not have the tables either.
    if found.has_dropped_tables {
        return Ok(Vec::new());
    }
    let what = format!("reading the records of moves in {}", parsed.collection);
    let records = core.bounded(what, found.store.read_moves()).await?;
    let chosen = chosen_members(&parsed.members);
    let mut shortfalls = Vec::new();
    for member in &newest.members {
        if !chosen.is_empty() && !chosen.iter().any(|name| **name == member.name) {
            continue;
        }
        let names = member.databases().map(|database| &database.name.database);
        for name in names.filter(|name| parsed.target.has_database(name)) {
            let database = member.identify_database(name);
            let record = database.and_then(|database| records.find(database));
            let record = record.filter(|record| record.outdates(newest.end.wall));
            shortfalls.extend(record.map(|record| describe(name, record)));
        }
    }
    Ok(shortfalls)
}

fn describe(database: &str, record: &MoveRecord) -> Shortfall {
    let place = match (&record.to.name, record.to.server.as_str()) {
        (_, "") => "another server".to_owned(),
        (Some(name), server) => format!("{name} on {server}"),
        (None, server) => server.to_owned(),
    };
    Shortfall::new(
        "moved",
        format!(
            "database {database} has moved to {place} at {}, and these backups lack all commits there",
            record.at
        ),
        "restore it from a backup of the new server, or name a time before the move",
    )
}
