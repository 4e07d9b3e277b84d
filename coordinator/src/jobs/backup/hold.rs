//! Chooses the hold of a backup.

use holdfast_ledger::Ledger;
use holdfast_types::{ErrorCode, Fault, HoldId, HoldUse, SourceName, SourceRecord};

use super::{BackupRequest, LayerDestination, is_alone, writer};
use crate::core::Core;

/// Returns the hold that retains the history that the backup reads.
pub(super) fn hold_of(
    core: &Core,
    parsed: &BackupRequest,
    source: &SourceRecord,
    layer: &LayerDestination,
) -> Result<HoldUse, Fault> {
    let collection = parsed.collection.to_string();
    let full = &layer.path.full;
    if !source.kind.is_logged() {
        // The source keeps its own history, so a chain has a hold only while it is followed.
        let followed = core.replica.read(|ledger| {
            let mut holds = ledger.holds().filter(|hold| hold.releasing.is_none());
            let own = holds
                .find(|hold| hold.source == source.name && hold.is_of_chain(&collection, full));
            match own {
                Some(hold) if layer.parent.is_some() => Some(hold.id),
                _ => None,
            }
        });
        return Ok(match (followed, parsed.options.recovery_point) {
            (Some(hold), _) => HoldUse::Chain(hold),
            (None, Some(_)) => HoldUse::StartChain,
            (None, None) => HoldUse::Job,
        });
    }
    match (&layer.parent, parsed.start_chain) {
        (None, None | Some(true)) => Ok(HoldUse::StartChain),
        (None, Some(false)) => Ok(HoldUse::Job),
        (Some(_), _) => {
            let find = |ledger: &Ledger| chain_hold(ledger, &source.name, &collection, full);
            core.replica.read(find).map(HoldUse::Chain)
        }
    }
}

/// Returns the hold that retains the history needed to continue a chain.
fn chain_hold(
    ledger: &Ledger,
    source: &SourceName,
    collection: &str,
    full: &str,
) -> Result<HoldId, Fault> {
    let chain = format!("the chain '{full}' in '{collection}'");
    if let Some((job, _)) = writer(ledger, collection, full) {
        return Err(
            Fault::precondition(format!("job {} is writing to {chain}", job.id()))
                .hint("wait for that job, or cancel it"),
        );
    }
    let mut holds = ledger.holds().filter(|hold| hold.source == *source);
    let newest = ledger.catalogue().newest(collection, full);
    let is_alone = newest.is_some_and(|layer| is_alone(ledger, layer));
    if !is_alone && newest.is_some_and(|layer| !layer.keeps_history) {
        return Err(Fault::new(
            ErrorCode::ChainRule,
            format!(
                "no incremental can follow in {chain}: a server of source {source} was backed \
                 up in snapshot mode, which retains no WAL"
            ),
        )
        .hint(format!(
            "see what the server lacks with `holdfast source check {source}`; a full backup in \
             log mode then starts a new chain"
        )));
    }
    let why = match holds.find(|hold| hold.is_of_chain(collection, full)) {
        Some(hold) if hold.releasing.is_none() => return Ok(hold.id),
        Some(hold) => format!(
            "the history was dropped (number {} in `holdfast hold list`)",
            hold.id
        ),
        None if is_alone => "its full was taken without start_chain".to_owned(),
        None => {
            "its full was taken without start_chain, its schedule was removed, the history was \
             dropped, or a newer chain has replaced this chain"
                .to_owned()
        }
    };
    Err(Fault::new(
        ErrorCode::ChainRule,
        format!("source {source} no longer retains the history needed to continue {chain}: {why}"),
    )
    .hint("take a full backup with --start-chain"))
}
