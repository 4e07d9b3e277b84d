//! Cancels an undo's statements when a migration waits for the undo's transaction.
//!
//! An ordinary write waits only for the rows that the undo changes, which cannot be avoided. But DDL waits
//! for a whole table, and a concurrent index build waits for every snapshot in the database.

use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::Fault;
use std::convert::Infallible;
use std::time::Duration;

use super::PreparedUndo;

/// The interval between two checks for waiting DDL. A small undo ends before the first check, and so opens no
/// second session.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Cancels the statement of process `$1` if that has kept DDL waiting for half a second.
const CANCEL_IF_AWAITED: &str = "SELECT pg_catalog.pg_cancel_backend($1) WHERE EXISTS (
    SELECT FROM pg_catalog.pg_locks WHERE NOT granted AND locktype IN ('relation', 'virtualxid')
      AND waitstart < pg_catalog.clock_timestamp() - '500 ms'::interval AND $1 = ANY (pg_catalog.pg_blocking_pids(pid)))";

impl PreparedUndo {
    /// Runs `work` in the undo's session. If a migration waits for it, it fails as a cancelled statement.
    pub(crate) async fn yield_to_migrations<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        tokio::select! {
            biased;
            done = &mut work => done,
            Err(fault) = Box::pin(self.cancel_when_awaited()) => {
                tracing::warn!(%fault, "an undo cannot see whether a migration waits");
                work.await
            }
        }
    }

    async fn cancel_when_awaited(&self) -> Result<Infallible, Fault> {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let watcher = Session::connect(&self.env, &self.dsn, Purpose::Control).await?;
        loop {
            watcher
                .query(CANCEL_IF_AWAITED, &[&self.session.info().pid])
                .await?;
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}
