//! Checks the options with which a schedule's restore test refreshes a masked copy.

use holdfast_ledger::{RestoreTestChange, RestoreTestRecord};
use holdfast_types::{BackupTemplate, Fault, Refresh, Target};

use crate::access::call;

/// Checks a new or changed refresh, and the caller's rights. `before` and `change` give the schedule's restore test.
pub(crate) fn check_refresh(
    refresh: &Refresh,
    template: &BackupTemplate,
    before: Option<&RestoreTestRecord>,
    change: Option<&RestoreTestChange>,
) -> Result<(), Fault> {
    if refresh.is_empty() {
        return Ok(());
    }
    let refuse = |message: &str, hint: &str| Err(Fault::invalid(message).hint(hint));
    if refresh.database.is_empty() {
        return refuse(
            "the refresh names no database",
            "name the one to replace with --refresh",
        );
    }
    if refresh.mask.is_empty() {
        return refuse(
            "the refresh has no rules",
            "name their file with --refresh-mask; `holdfast export --mask` prints a draft for an empty one",
        );
    }
    if !matches!(&template.target, Target::Databases(names) if names.len() == 1) {
        return refuse(
            "a refresh is of one database, and the schedule backs up something else",
            "give that database a schedule of its own",
        );
    }
    let into = match change {
        Some(RestoreTestChange::Set { into, .. }) => into.as_ref(),
        Some(_) => None,
        None => before.and_then(|test| test.into.as_ref()),
    };
    let Some(into) = into.filter(|into| **into != template.source) else {
        return refuse(
            "a refresh needs a restore test on another source",
            "add --prove daily --prove-into SOURCE",
        );
    };
    call::check_restore_into(&template.source)?;
    call::check_restore_into(into)
}
