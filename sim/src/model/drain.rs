//! Moves the log of a full backup into its work files, as production code does while spans are read.

use futures::TryStreamExt;
use holdfast_postgres::server::layout::WalPosition;
use holdfast_source::{LoggedBackup, WorkFolder};
use holdfast_types::{ErrorCode, Fault};
use std::ops::Range;

use super::catalog::encode;
use super::client::ModelClient;
use super::follow::parse_records;
use super::log::LogRecord;
use super::server::ModelServer;
use crate::mutant::Mutant;

fn log_folder(backup: &LoggedBackup) -> WorkFolder {
    WorkFolder::new(&backup.work_files, "log".to_owned())
}

/// Stores the log that the slot retains, and then advances the slot. The model takes no lock for
/// that, so the rounds of different tasks overlap as those of a lost worker may.
pub(super) async fn drain(client: &ModelClient, backup: &LoggedBackup) -> Result<(), Fault> {
    let server = &client.server;
    let window = server.confirmed(backup.hold)?..server.end();
    let mut extent = log_folder(backup).begin_extent(window.start.0, client.env.entropy.next_u64());
    for record in server.records(window.clone()) {
        extent.write(&encode(&record)?).await?;
    }
    if client.is(Mutant::DrainsWithoutStoring) {
        drop(extent);
    } else {
        extent.finish(window.end.0).await?;
    }
    server.gate().await?;
    server.confirm(backup.hold, window.end);
    Ok(())
}

/// Returns the commits of a full's window: first those that were drained, and then the rest from the slot.
pub(super) async fn read_window(
    server: &ModelServer,
    backup: &LoggedBackup,
    window: Range<WalPosition>,
) -> Result<Vec<LogRecord>, Fault> {
    let released = server.confirmed(backup.hold)?;
    let rest = server.records(released..window.end);
    let folder = log_folder(backup);
    let extents = folder.list_from(window.start.0).await?;
    let stored = extents
        .last()
        .map_or(window.start, |last| WalPosition(last.end));
    if stored < released {
        let seen = format!(
            "hold {} was moved to {released}; the drained log ends at {stored}",
            backup.hold
        );
        server.violated(seen.clone());
        return Err(Fault::new(ErrorCode::HistoryGone, seen));
    }
    let chunks: Vec<_> = folder.read(extents).try_collect().await?;
    let mut records = parse_records(&chunks.concat(), window.start..released.min(window.end))?;
    records.extend(rest);
    Ok(records)
}
