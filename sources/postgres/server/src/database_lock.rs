//! Gives way to a statement that needs exclusive use of a database, in order to drop, rename, copy
//! or move the database.
//!
//! Such a statement waits 5 s for the other sessions to leave, and then fails. New connections wait
//! behind the statement. So if Holdfast kept one session while opening another, the statement would
//! fail.
//!
//! `DROP DATABASE` even fails at once if a slot of the database is in use. A follower therefore holds
//! the weakest lock on the database while it uses its slot, which makes the statement wait instead.
//! The lock's transaction has neither an id nor a snapshot, so it delays neither vacuum nor an index build.

use holdfast_types::Fault;
use std::time::Duration;

use crate::session::{LOCK_TIMEOUT, Session, is_lock_timeout};

/// The interval at which a session looks whether it is in the way.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time in which the creation of a slot notices by itself that it is in the way, and ends.
pub const SLOT_GRACE: Duration = Duration::from_millis(500);

const DATABASE_IS_WANTED: &str = "SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.objid
    WHERE l.locktype = 'object' AND l.classid = 'pg_catalog.pg_database'::pg_catalog.regclass
      AND l.mode IN ('ShareLock', 'AccessExclusiveLock') AND d.datname = pg_catalog.current_database()";

/// Takes the lock. The first timeout ends the transaction of a frozen process, and the second shows
/// that a statement wants the database.
const LOCK_DATABASE: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;
    SET LOCAL idle_in_transaction_session_timeout = '10s';
    SET LOCAL lock_timeout = '200ms';
    SELECT FROM pg_catalog.pg_get_object_address('database', ARRAY[pg_catalog.current_database()::text], '{}')";

/// Returns the error after which the caller closes its sessions.
pub fn yield_database() -> Fault {
    Fault::unavailable("a statement needs the database for itself, and Holdfast yields")
}

impl Session {
    /// Begins a transaction that holds the lock. Returns `false`, outside a transaction, if a statement
    /// wants the database.
    pub async fn try_lock_database(&self) -> Result<bool, Fault> {
        // A cancelled statement aborts the transaction before it frees the slot. With the
        // savepoint, the lock survives that abort.
        let sql = format!(
            "{LOCK_DATABASE}; SET LOCAL lock_timeout = {}; SAVEPOINT locked",
            LOCK_TIMEOUT.as_millis()
        );
        match self.execute(&sql).await {
            Ok(()) => Ok(true),
            Err(fault) if is_lock_timeout(&fault) => self.execute("ROLLBACK").await.map(|()| false),
            Err(fault) => Err(fault),
        }
    }

    /// Runs `work`, which uses a slot in this session, under the lock.
    ///
    /// # Errors
    /// Its own, or `Unavailable` if a statement wants the database.
    pub async fn with_database_locked<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        if !self.try_lock_database().await? {
            return Err(yield_database());
        }
        let done = work.await;
        // A statement that was abandoned may still run. Its session is closed instead.
        if done.is_ok() || !self.is_spoilt() {
            self.execute("ROLLBACK").await?;
        }
        done
    }

    /// Returns whether such a statement waits for this session's database.
    pub async fn is_database_wanted(&self) -> Result<bool, Fault> {
        Ok(!self.query(DATABASE_IS_WANTED, &[]).await?.is_empty())
    }

    /// Waits for `work`, unless a statement wants the database meanwhile. Use this while opening
    /// another session, and during long work in another session.
    ///
    /// # Errors
    /// Its own, or `Unavailable` if this session is in the way. The caller must then close it.
    pub async fn unless_database_wanted<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut work = Box::pin(work);
        loop {
            if let Ok(done) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return done;
            }
            self.check_database_unwanted().await?;
        }
    }

    /// Like [`Self::unless_database_wanted`], for work that creates a slot. That gets time to end its slot first.
    ///
    /// # Errors
    /// The same.
    pub async fn unless_database_stays_wanted<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut work = Box::pin(work);
        match self
            .unless_database_wanted(async { Ok((&mut work).await) })
            .await
        {
            Ok(done) => done,
            Err(fault) => tokio::time::timeout(SLOT_GRACE, work)
                .await
                .unwrap_or(Err(fault)),
        }
    }

    /// Fails with `Unavailable` if such a statement waits. The caller must then close this session.
    pub(crate) async fn check_database_unwanted(&self) -> Result<(), Fault> {
        if self.is_database_wanted().await? {
            return Err(yield_database());
        }
        Ok(())
    }
}
