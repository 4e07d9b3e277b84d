//! Tells a follower that a backup waits for its next segment.
//!
//! The signal is a shared advisory lock. Unlike a notification it is no commit, so an idle server
//! stays provably unchanged. Nothing but the length of the wait depends on it.

use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

/// The two halves of the lock's key: "hold" and "fast" in ASCII.
pub(super) const KEY: (i32, i32) = (0x686f_6c64, 0x6661_7374);

const IS_LOCKED: &str = "SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database
WHERE l.locktype = 'advisory' AND l.classid = $1::int4::oid AND l.objid = $2::int4::oid AND l.objsubid = 2
AND d.datname = pg_catalog.current_database()";

/// Asks the followers of a session's database for a segment in every round, until the session ends.
pub(crate) async fn ask_for_segments(session: &Session) {
    let sql = "SELECT pg_catalog.pg_try_advisory_lock_shared($1::int4, $2::int4)";
    if let Err(fault) = session.query(sql, &[&KEY.0, &KEY.1]).await {
        tracing::debug!(%fault, "cannot ask the follower for a segment");
    }
}

/// Returns whether a backup of the session's database asks for segments.
pub(super) async fn is_awaited(session: &Session) -> Result<bool, Fault> {
    let locks = session.query(IS_LOCKED, &[&KEY.0, &KEY.1]).await?;
    Ok(!locks.is_empty())
}
