//! Tells the follower of a database that the application is waiting for the log to be collected, as
//! in a cutover.
//!
//! The signal is an advisory lock, so it ends with the session that has raised it.

use holdfast_types::Fault;

use crate::session::Session;

/// The two halves of the lock's key: "hold" and "move" in ASCII.
pub const KEY: (i32, i32) = (0x686f_6c64, 0x6d6f_7665);

/// Asks the followers of a session's database to work without a rest, until the session ends.
///
/// # Errors
/// Any server error.
pub async fn ask_to_hurry(session: &Session) -> Result<(), Fault> {
    let (class, id) = KEY;
    let sql = format!("SELECT pg_catalog.pg_advisory_lock({class}, {id})");
    session.execute(&sql).await
}

/// Returns whether somebody has asked. The session must be outside a transaction.
///
/// # Errors
/// The connection is lost.
pub async fn is_hurried(session: &Session) -> Result<bool, Fault> {
    let (class, id) = KEY;
    let sql = format!("SELECT pg_catalog.pg_try_advisory_xact_lock_shared({class}, {id})");
    // A server may forbid the function. Nobody can have asked then.
    let tried = session.attempt(session.query_one(&sql, &[])).await?;
    Ok(tried.is_ok_and(|row| !row.get::<_, bool>(0)))
}
