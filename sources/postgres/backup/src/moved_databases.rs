//! The databases that a cutover has closed. Their data has moved to another server, so a backup
//! does not report them as missing, and no hint may advise opening them.

use holdfast_postgres_schema::system_catalog::{Database, databases};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::sql_state;
use holdfast_source::LoggedBackup;
use holdfast_types::{Fault, FaultKind, MovedDatabase, NoteKind, Target};
use tokio_postgres::error::SqlState;

use crate::{PostgresMember, any_database};

/// Notes the moved databases that a backup of the whole server leaves out.
///
/// # Errors
/// The backup has no other database to read.
pub(crate) fn note(
    backup: &LoggedBackup,
    present: &[Database],
    has_others: bool,
) -> Result<(), Fault> {
    let exclude = backup.options.exclude.read()?;
    let moved = present.iter().filter_map(Database::find_move);
    let mut last = None;
    for moved in moved.filter(|moved| !exclude.has_database(&moved.database)) {
        backup
            .notes
            .with_kind(NoteKind::MovedDatabase(moved.clone()))
            .add(format!("{moved}, so it is not in the backup"));
        last = Some(moved);
    }
    match last {
        Some(moved) if !has_others && !backup.partial => Err(describe(&moved)),
        _ => Ok(()),
    }
}

/// A follower takes this code as the end of its database, and asks for a layer.
fn describe(moved: &MovedDatabase) -> Fault {
    Fault::not_found(moved.to_string())
        .with_kind(FaultKind::MovedDatabase(moved.clone()))
        .hint(MovedDatabase::HINT)
}

/// Replaces the error of a refused connection, if the address's database has moved. A backup of other
/// databases then needs another address.
pub(crate) async fn explain_address<T>(
    member: &PostgresMember,
    target: &Target,
    result: Result<T, Fault>,
) -> Result<T, Fault> {
    let name = &member.dsn.database;
    let is_only = match target {
        Target::Source => false,
        Target::Databases(names) => names.iter().all(|other| other == name),
        Target::Tables(names) => names.iter().all(|table| table.database == *name),
    };
    let fault = match result {
        Ok(value) => return Ok(value),
        Err(fault) => fault,
    };
    let closed = find(member, &fault, |database| database.name == *name).await;
    Err(match closed.as_ref().and_then(Database::find_move) {
        Some(moved) if is_only => describe(&moved),
        Some(moved) => describe(&moved).hint(format!(
            "{}; for this server's other databases, put one of them into its address",
            MovedDatabase::HINT
        )),
        None => name_unfinished(fault, closed),
    })
}

/// Replaces the error of a refused connection, if this database has moved.
pub(crate) async fn explain<T>(
    member: &PostgresMember,
    database: Oid,
    result: Result<T, Fault>,
) -> Result<T, Fault> {
    let fault = match result {
        Ok(value) => return Ok(value),
        Err(fault) => fault,
    };
    let closed = find(member, &fault, |other| other.oid == database).await;
    Err(match closed.as_ref().and_then(Database::find_move) {
        Some(moved) => describe(&moved),
        None => name_unfinished(fault, closed),
    })
}

/// Looks for the closed database that has caused an error. If that fails, the error stands.
async fn find(
    member: &PostgresMember,
    fault: &Fault,
    is_meant: impl Fn(&Database) -> bool,
) -> Option<Database> {
    if sql_state(fault) != Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE.code()) {
        return None;
    }
    let session = any_database(member).await.ok()?;
    let present = databases(&session).await.ok()?;
    present.into_iter().find(is_meant)
}

/// Says so if a cutover that has not ended is the cause of an error.
fn name_unfinished(fault: Fault, closed: Option<Database>) -> Fault {
    let unfinished = closed.filter(|database| database.unfinished_place.is_some());
    match unfinished.and_then(|database| database.find_closure("")) {
        Some(closure) => fault.context(closure.remedy),
        None => fault,
    }
}
