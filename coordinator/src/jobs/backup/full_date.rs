//! Dates a full after every backup of its collection.
//!
//! Readers of all releases take the chain with the latest date for the newest. So the order of
//! dates must be the order of history, even if an earlier backup was dated by a clock that was
//! ahead. The times that a restore asks for are those of the server, and do not depend on dates.

use holdfast_ledger::CLOCK_TOLERANCE;
use holdfast_types::{ErrorCode, Fault, Hlc, Millis, SourceKind};

use crate::core::Core;
use crate::location::Collection;

/// The distance to the latest date. It leaves room for the last incrementals of the chain before.
const STEP: Millis = Millis(1000);

/// The date of a full.
pub(super) struct FullDate {
    pub(super) end: Hlc,
    /// Why the date lies in the future, if it does.
    pub(super) note: Option<String>,
}

/// Returns the date of a full that begins `now`.
pub(super) async fn date_full(
    core: &Core,
    collection: &Collection,
    kind: SourceKind,
    now: Hlc,
) -> Result<FullDate, Fault> {
    // Any other source is read as of that date, which therefore cannot be chosen.
    let latest = if kind.is_logged() {
        find_latest_date(core, collection).await?
    } else {
        None
    };
    let Some(latest) = latest.filter(|latest| latest.wall > now.wall.plus(STEP)) else {
        return Ok(FullDate {
            end: now,
            note: None,
        });
    };
    let is_far_ahead = latest.wall.since(now.wall) > CLOCK_TOLERANCE;
    Ok(FullDate {
        end: Hlc::at(latest.wall.plus(STEP)),
        note: is_far_ahead.then(|| {
            format!(
                "a clock that was ahead has dated an earlier backup {}; this backup gets a later date, so that it counts as the newest",
                latest.wall
            )
        }),
    })
}

/// Returns the latest end of any layer. A new or damaged collection has none, and gets its full.
async fn find_latest_date(core: &Core, collection: &Collection) -> Result<Option<Hlc>, Fault> {
    let store = match core.open_existing(collection).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(None),
        opened => opened?,
    };
    let what = format!("reading the chains in {collection}");
    match core.bounded(what, store.summaries()).await {
        Ok(chains) => Ok(chains.iter().map(|chain| chain.end).max()),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) => Ok(None),
    }
}
