//! What a cutover, its promotion and the standby's job tell each other. A signal is an advisory lock, so it ends with its process.

use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::time::Duration;

/// The first half of the locks' keys.
const CLASS: u32 = u32::from_be_bytes(*b"Hold");

/// The server needs a moment to notice that the last holder has died.
const MAX_ATTEMPTS: u32 = 30;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(crate) enum Signal {
    /// A cutover is running, so the standby's job looks for new states more often.
    Hurry = 1,
    /// The cutover's promotion has the standby, so its job takes no step.
    Stay = 2,
    /// The transaction of that promotion is prepared, and still open.
    Prepared = 3,
}

impl Signal {
    pub(super) async fn raise(self, session: &Session) -> Result<(), Fault> {
        let sql = format!(
            "SELECT pg_catalog.pg_try_advisory_lock({CLASS}, {})",
            self as u8
        );
        for _ in 0..MAX_ATTEMPTS {
            if session.query_one(&sql, &[]).await?.get(0) {
                return Ok(());
            }
            tokio::time::sleep(ATTEMPT_INTERVAL).await;
        }
        let message = "another cutover to this standby is running";
        match self {
            Self::Hurry => Err(Fault::precondition(message)),
            // The promotion of a command that has died is about to notice that.
            Self::Stay | Self::Prepared => Err(Fault::unavailable(message)),
        }
    }

    pub(crate) async fn is_raised(self, session: &Session) -> Result<bool, Fault> {
        let sql = format!(
            "SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database \
             WHERE datname = pg_catalog.current_database() AND (locktype, classid, objid, objsubid) = ('advisory', {CLASS}, {}, 2)",
            self as u8
        );
        Ok(!session.query(&sql, &[]).await?.is_empty())
    }
}
