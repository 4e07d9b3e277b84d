//! Requests for a schedule's second collection. [`crate::copies`] keeps it current.

use holdfast_proto::v1;
use holdfast_types::{CollectionAccess, CopyChange, Fault, Keep, ScheduleCopy};

use super::create::read_keep;
use crate::core::Core;
use crate::submit::read_copy_target;

/// Applies options to the copy of a schedule that writes to the collection at the address `first`.
pub(super) fn read_change(
    core: &Core,
    first: &str,
    before: Option<&ScheduleCopy>,
    options: v1::CopyOptions,
) -> Result<CopyChange, Fault> {
    let merges = options
        .merge_localities
        .or(before.map(|it| it.to.merges_localities))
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
    let same = before.filter(|it| it.to.collection == to.collection);
    let change = read_keep(
        options.keep.as_deref(),
        options.keep_fulls,
        options.keep_calendar,
    )?;
    let keep = same.map_or(Keep::default(), |it| it.keep).changed(change);
    let is_tested = options
        .tested
        .or(before.map(|it| it.is_tested))
        .unwrap_or_default();
    Ok(CopyChange::Set(ScheduleCopy {
        to,
        keep,
        is_tested,
    }))
}

/// Checks that a copy is another collection than the first, and has a store for each of its localities.
pub(super) fn check_copy(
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
    let tiers = copy.to.access.tiers();
    match access.tiers().into_iter().find(|tier| !tiers.contains(tier) && !copy.to.merges_localities) {
        None => Ok(()),
        Some(tier) => Err(Fault::precondition(format!("the copy has no store for locality {tier}"))
            .hint("give it one with that HOLDFAST_LOCALITY, or allow its default store with merge_localities")),
    }
}
