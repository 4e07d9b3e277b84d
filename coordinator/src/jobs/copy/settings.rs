//! Requests for a schedule's second collection. [`crate::jobs::copy`] keeps it current.

use holdfast_collection::CollectionStore;
use holdfast_proto::v1;
use holdfast_types::{CollectionAccess, CopyChange, ErrorCode, Fault, Keep, ScheduleCopy};
use std::time::Duration;

use super::submit::read_copy_target;
use crate::core::Core;
use crate::location::Collection;
use crate::schedule::create::read_keep;
use crate::stored_location::written;

/// How long a request waits to learn whether its two collections are the same place.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies options to the copy of a schedule that writes to the collection at the address `first`.
pub(crate) fn read_change(
    core: &Core,
    first: &str,
    before: Option<&ScheduleCopy>,
    options: v1::CopyOptions,
) -> Result<CopyChange, Fault> {
    let merges = options
        .merge_localities
        .or(before.map(|copy| copy.to.merges_localities))
        .unwrap_or_default();
    let mut to = match (options.to.as_deref().map(str::trim), before) {
        (Some(""), _) => return Ok(CopyChange::Drop),
        (Some(to), _) => read_copy_target(core, first, (to, &options.more_to), merges)?,
        (None, Some(before)) => before.to.clone(),
        (None, None) => {
            return Err(
                Fault::invalid("options of a copy are given, but the schedule has none")
                    .hint("also name the collection to copy to"),
            );
        }
    };
    to.merges_localities = merges;
    // A retention never moves to another collection by itself.
    let same = before.filter(|copy| copy.to.collection == to.collection);
    let change = read_keep(
        options.keep.as_deref(),
        options.keep_fulls,
        options.keep_calendar,
    )?;
    let keep = same
        .map_or(Keep::default(), |copy| copy.keep)
        .changed(change);
    let is_tested = options
        .tested
        .or(before.map(|copy| copy.is_tested))
        .unwrap_or_default();
    Ok(CopyChange::Set(ScheduleCopy {
        to,
        keep,
        is_tested,
    }))
}

/// Checks that a copy is another collection than the first, and has a store for each of its localities.
pub(crate) async fn check_copy(
    core: &Core,
    copy: &ScheduleCopy,
    first: &str,
    access: &CollectionAccess,
) -> Result<(), Fault> {
    if copy.to.collection == first {
        return Err(
            Fault::invalid(format!("{first} cannot be copied to itself"))
                .hint("name another collection"),
        );
    }
    // A store may not exist yet, or be unreachable. They are compared again before each copy.
    let comparing = async {
        let second = match open_existing(core, &copy.to.collection, &copy.to.access).await {
            // This process does not allow the place.
            Err(fault) if fault.code == ErrorCode::FailedPrecondition => return Some(fault),
            opened => opened,
        };
        let compared = async {
            open_existing(core, first, access)
                .await?
                .check_distinct_from(&second?)
                .await
        };
        compared
            .await
            .err()
            .filter(|fault| fault.code == ErrorCode::InvalidArgument)
    };
    if let Ok(Some(fault)) = tokio::time::timeout(COMPARISON_TIMEOUT, Box::pin(comparing)).await {
        return Err(fault);
    }
    let tiers = copy.to.access.tiers();
    match access.tiers().into_iter().find(|tier| !tiers.contains(tier) && !copy.to.merges_localities) {
        None => Ok(()),
        Some(tier) => Err(Fault::precondition(format!("the copy has no store for locality {tier}"))
            .hint("give it one with that HOLDFAST_LOCALITY, or allow its default store with merge_localities")),
    }
}

async fn open_existing(
    core: &Core,
    address: &str,
    access: &CollectionAccess,
) -> Result<CollectionStore, Fault> {
    let (first, more) = written(&core.config.cluster_key, address, access)?;
    core.open_existing(&Collection::to_read(core, &first, &more)?)
        .await
}
