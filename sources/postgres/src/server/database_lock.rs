//! Gives way to a statement that needs a database for itself: one that drops, renames, copies or moves
//! it.
//!
//! Such a statement waits 5 s for the other sessions to leave, and then fails. New connections wait
//! behind it. So whoever keeps one session while opening another would make it fail.

use holdfast_types::Fault;
use std::time::Duration;

use super::session::Session;

/// The interval at which a session looks whether it is in the way.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const DATABASE_IS_WANTED: &str = "SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.objid
    WHERE l.locktype = 'object' AND l.classid = 'pg_catalog.pg_database'::pg_catalog.regclass
      AND l.mode IN ('ShareLock', 'AccessExclusiveLock') AND d.datname = pg_catalog.current_database()";

impl Session {
    /// Returns whether such a statement waits for this session's database.
    pub(crate) async fn is_database_wanted(&self) -> Result<bool, Fault> {
        Ok(!self.query(DATABASE_IS_WANTED, &[]).await?.is_empty())
    }

    /// Waits for `connecting`, which opens another session and must not use this one.
    ///
    /// # Errors
    /// Its own, or `Unavailable` if this session is in the way. The caller must then close it.
    pub async fn connect_another<T>(
        &self,
        connecting: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut connecting = Box::pin(connecting);
        loop {
            if let Ok(connected) = tokio::time::timeout(CHECK_INTERVAL, &mut connecting).await {
                return connected;
            }
            if self.is_database_wanted().await? {
                let message = "a statement needs the database for itself, and Holdfast yields";
                return Err(Fault::unavailable(message));
            }
        }
    }
}
