//! Keeps an undo from taking back commits that the server has lost, by a failover or by a return to a snapshot.
//!
//! The server then gives the same numbers and positions to other transactions, and a new chain begins.

use holdfast_postgres_history::windows::{CLOCK_SLACK, DatabaseHistory};
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_types::undo::Undo;
use holdfast_types::{ErrorCode, Fault};

use super::undone_changes::UndoneChanges;

/// Refuses commits that a later full backup lacks, or that the server may have lost before it. A restored copy
/// may have them, so whoever allows another database decides.
pub(crate) fn check(
    changes: &UndoneChanges<'_>,
    chains: &[Vec<DatabaseHistory<'_>>],
    undo: &Undo,
) -> Result<(), Fault> {
    if undo.allows_other_database {
        return Ok(());
    }
    let own = changes.history.last();
    let identify = |history: &DatabaseHistory<'_>| (history.newest().system_id, history.id);
    let histories = chains.iter().flatten();
    let later = histories.skip_while(|history| !std::ptr::eq(*history, own));
    let later_fulls: Vec<&DatabaseCatalog> = later
        .skip(1)
        .filter(|history| identify(history) == identify(own))
        .map(|history| history.catalog(0))
        .filter(|full| undo.scope.until.plus(CLOCK_SLACK) < full.ended_at)
        .collect();
    // A full has every commit until its time.
    let mut fulls = later_fulls.iter();
    if let Some(full) = fulls.find(|full| full.end < changes.commits.range.end) {
        let message = format!(
            "the server went back in time, and has lost these changes: they were committed by {}, but its backup of {} lacks them",
            undo.scope.until, full.ended_at
        );
        return Err(Fault::new(ErrorCode::FailedPrecondition, message).hint(
            "a newer transaction may have the same number: undo it once `holdfast changes` lists it",
        ));
    }
    if let Some(next) = later_fulls.first()
        && own.kept_until() < next.ended_at
        && own.newest().server_started_at != next.server_started_at
    {
        let message = format!(
            "the server may have lost these changes: their chain ends at {}, and the server was restarted before the next one began",
            own.kept_until()
        );
        return Err(Fault::new(ErrorCode::FailedPrecondition, message).hint(
            "if the server has not gone back to before them, by a snapshot or a failover, add --other-database",
        ));
    }
    Ok(())
}
