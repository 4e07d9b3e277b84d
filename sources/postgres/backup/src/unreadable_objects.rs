//! Handles objects that turn out to be unreadable for a permanent reason specific to them. The
//! backup continues without them.
//!
//! A worker that cannot read a page range records that on the server, and the relation is copied in
//! full when the backup settles. A partly read relation therefore never counts, whichever process
//! crashes in between. If the full copy also fails, the catalog file omits the relation.

use holdfast_postgres_log::hold;
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::{Session, is_permanent_read_error, sql_state};
use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault, Party};

use crate::preflight::{Finding, Severity};
use crate::{PostgresMember, any_database};

/// A relation that cannot be read, and why.
#[derive(Debug, Clone)]
pub(crate) struct UnreadRelation {
    pub(crate) layout: Layout,
    pub(crate) fault: Fault,
    /// The approximate page at which reading failed, if known.
    pub(crate) page: Option<u32>,
}

/// Returns `fault` as the reason to omit a relation, if the backup may continue without it.
///
/// # Errors
/// `fault` itself if it is transient or not specific to the relation. `FailedPrecondition` if the
/// job is strict.
pub(crate) fn of_relation(backup: &LoggedBackup, fault: Fault) -> Result<Fault, Fault> {
    match (is_permanent_read_error(&fault), backup.notes.is_strict()) {
        (true, false) => Ok(fault),
        (true, true) => Err(Fault {
            code: ErrorCode::FailedPrecondition,
            ..fault
        }),
        (false, _) => Err(fault),
    }
}

/// Whether a backup may omit a database that fails with this error, provided that the server is
/// healthy.
pub(crate) fn is_of_database(backup: &LoggedBackup, fault: &Fault) -> bool {
    if matches!(fault.party, Some(Party::Store(_))) {
        return false;
    }
    let is_refused = matches!(
        fault.code,
        ErrorCode::FailedPrecondition | ErrorCode::NotFound
    );
    (is_refused || is_permanent_read_error(fault)) && !backup.notes.is_strict()
}

/// Abandons a relation's page ranges, because the range that starts at `page` cannot be read.
///
/// # Errors
/// As [`of_relation`], or any error from recording it.
pub(crate) async fn give_up_ranges(
    member: &PostgresMember,
    backup: &LoggedBackup,
    database: &str,
    hold: &HoldNames,
    layout: &Layout,
    page: u32,
    fault: Fault,
) -> Result<(), Fault> {
    let fault = of_relation(backup, fault)?;
    let session = member.control(database).await?;
    if session.info().in_recovery {
        let message = format!(
            "{} cannot be read on the standby: {}",
            layout.display_name(),
            fault.message
        );
        return Err(Fault::precondition(message).hint(
            "exclude the table, or register the primary with this standby as its --replica",
        ));
    }
    hold::give_up_relation(&session, hold, layout.oid, page).await?;
    backup.notes.add(format!(
        "database {database}: {} cannot be read, and will be retried at the end of the backup: {}",
        layout.display_name(),
        fault.message
    ));
    Ok(())
}

/// Abandons the page ranges of an inaccessible database by dropping its slot, so that they cannot
/// be mistaken for complete. If the database returns before the end, the backup fails.
///
/// # Errors
/// `fault` itself if it is transient or not specific to the database, or any error from dropping
/// the slot.
pub(crate) async fn give_up_database(
    member: &PostgresMember,
    backup: &LoggedBackup,
    hold: &HoldNames,
    fault: Fault,
) -> Result<(), Fault> {
    if !is_of_database(backup, &fault) {
        return Err(fault);
    }
    let session = server_session(member, fault).await?;
    hold::drop_slot(&session, &hold.slot).await
}

/// Opens a session in any database of the server, after one database failed with `fault`.
///
/// # Errors
/// `fault`, if the server accepts no connection at all. A transient connection error is returned
/// unchanged, so that it is retried.
pub(crate) async fn server_session(
    member: &PostgresMember,
    fault: Fault,
) -> Result<Session, Fault> {
    let session = any_database(member).await;
    session.map_err(|other| if other.is_retryable() { other } else { fault })
}

/// Builds the finding for an omitted relation, with the reason and a remedy.
pub(crate) fn finding(database: &str, layout: &Layout, fault: Fault) -> Finding {
    let about = layout.display_name();
    let message = fault.message.strip_prefix(&format!("{about}: "));
    let message = message.unwrap_or(&fault.message).to_owned();
    let is_damaged = |state: &str| state.starts_with("XX") || state.starts_with("58");
    let remedy = if sql_state(&fault).is_some_and(is_damaged) {
        Some(format!(
            "REINDEX TABLE {}; or, if its rows are damaged, recover it from an earlier backup with `holdfast restore --table {database}.{about} --as-of TIME`",
            qualified(&layout.schema, &layout.name)
        ))
    } else {
        fault.hint
    };
    Finding {
        remedy,
        ..Finding::new(Severity::Blocks, about, message)
    }
}
