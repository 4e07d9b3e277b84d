//! What turns out to be unreadable while it is read, for a reason of its own that does not pass: the backup goes on without it.
//!
//! A worker that cannot read a page range takes the relation out of the hold's publication. Whatever was not published throughout is read whole when the
//! backup settles, so that a relation that was read in part never counts, whoever dies in between. What cannot be read there either is in no catalog.

use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault};

use super::{PostgresMember, any_database};
use crate::hold::{self, HoldNames};
use crate::identifier::qualified;
use crate::layout::Layout;
use crate::preflight::{Finding, Severity};
use crate::session::{Session, is_lasting, sql_state};

/// A relation that cannot be read, and why.
#[derive(Debug, Clone)]
pub(super) struct UnreadRelation {
    pub(super) layout: Layout,
    pub(super) fault: Fault,
    /// Near which page reading it failed, if that is known.
    pub(super) page: Option<u32>,
}

/// Why a relation cannot be read, if the backup goes on without it.
///
/// # Errors
/// The error itself, if it passes or is none of the relation's; `FailedPrecondition` if the job is strict.
pub(super) fn of_relation(backup: &LoggedBackup, fault: Fault) -> Result<Fault, Fault> {
    match (is_lasting(&fault), backup.notes.is_strict()) {
        (true, false) => Ok(fault),
        (true, true) => Err(Fault {
            code: ErrorCode::FailedPrecondition,
            ..fault
        }),
        (false, _) => Err(fault),
    }
}

/// Whether a backup goes on without a database that gives this error, if the server itself is well.
pub(super) fn is_of_database(backup: &LoggedBackup, fault: &Fault) -> bool {
    let is_refused = matches!(
        fault.code,
        ErrorCode::FailedPrecondition | ErrorCode::NotFound
    );
    (is_refused || is_lasting(fault)) && !backup.notes.is_strict()
}

/// Gives up the page ranges of a relation of which one, from `page` on, cannot be read.
///
/// # Errors
/// As [`of_relation`]; what keeps it from being given up.
pub(super) async fn give_up_ranges(
    member: &PostgresMember,
    backup: &LoggedBackup,
    (database, hold): (&str, &HoldNames),
    (layout, page): (&Layout, u32),
    fault: Fault,
) -> Result<(), Fault> {
    let fault = of_relation(backup, fault)?;
    let session = member.control(database).await?;
    // The span is done after this: a crash of the server must not undo it.
    session.execute("SET synchronous_commit = local").await?;
    hold::unpublish(&session, &hold.publication, layout.oid).await?;
    hold::note_bad_page(&session, &hold.publication, layout.oid, page).await;
    backup.notes.add(format!(
        "database {database}: {} cannot be read, and is tried once more when the backup ends: {}",
        layout.display_name(),
        fault.message
    ));
    Ok(())
}

/// Gives up the page ranges of a database that cannot be entered. Without its slot nobody takes them for read: should it come back before the end, the backup
/// fails.
///
/// # Errors
/// The error itself, if it passes or is none of the database's; what keeps it from being given up.
pub(super) async fn give_up_database(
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

/// A session with the server, one database of which gave an error.
///
/// # Errors
/// That error, if the server does not let anybody in; what passes by itself, so that it is tried again.
pub(super) async fn server_session(
    member: &PostgresMember,
    fault: Fault,
) -> Result<Session, Fault> {
    let session = any_database(member).await;
    session.map_err(|other| match other.is_retryable() {
        true => other,
        false => fault,
    })
}

/// Why a relation is left out, with what mends it.
pub(super) fn finding(database: &str, layout: &Layout, fault: Fault) -> Finding {
    let about = layout.display_name();
    let message = fault.message.strip_prefix(&format!("{about}: "));
    let message = message.unwrap_or(&fault.message).to_owned();
    let is_damaged = |state: &str| state.starts_with("XX") || state.starts_with("58");
    let mend = match sql_state(&fault).is_some_and(is_damaged) {
        true => Some(format!(
            "REINDEX TABLE {}; or, if its rows are damaged, bring it back from an earlier backup with `holdfast restore --table {database}.{about} --as-of TIME`",
            qualified(&layout.schema, &layout.name)
        )),
        false => fault.hint,
    };
    Finding {
        mend,
        ..Finding::new(Severity::Blocks, about, message)
    }
}
