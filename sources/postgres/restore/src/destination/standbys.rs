//! Waits for the target's synchronous standbys once, at the end of a restore. If each commit waited,
//! an absent standby would stop the restore for ever.

use holdfast_postgres_server::session::Session;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;
use std::time::Duration;

use super::RestoreServer;

/// How long a standby that is connected may take to catch up.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(60);

/// Selects whether commits wait for a standby, and whether anything is connected that could be one.
const STANDBYS: &str = "SELECT pg_catalog.current_setting('synchronous_standby_names') <> ''
       AND (SELECT reset_val NOT IN ('off', 'local') FROM pg_catalog.pg_settings WHERE name = 'synchronous_commit'),
    EXISTS (SELECT FROM pg_catalog.pg_stat_replication)";

/// A commit that writes WAL and leaves nothing. A standby that has it has all earlier ones.
const REPLICATED_COMMIT: &str = "BEGIN; SET LOCAL synchronous_commit TO DEFAULT; \
     CREATE TEMPORARY TABLE holdfast_standby () ON COMMIT DROP; COMMIT";

impl RestoreServer {
    /// Waits until the synchronous standbys have all that was restored, or notes that they may not.
    pub async fn wait_for_standbys(&self, restore: &LoggedRestore) {
        let waiting = async { confirm_commits(&self.maintenance().await?, restore).await };
        if let Err(fault) = waiting.await {
            restore.notes.add(format!(
                "no synchronous standby has confirmed the restored data, so a failover may lose it: {}",
                fault.message
            ));
        }
    }
}

async fn confirm_commits(session: &Session, restore: &LoggedRestore) -> Result<(), Fault> {
    let row = session.query_one(STANDBYS, &[]).await?;
    let is_synchronous: bool = row.get(0);
    let is_connected: bool = row.get(1);
    if !is_synchronous {
        return Ok(());
    }
    if !is_connected {
        return Err(Fault::unavailable(
            "none is connected, and other commits wait for one; start it, or empty synchronous_standby_names",
        ));
    }
    restore
        .steps
        .begin("waiting for a synchronous standby", 0, 0);
    session
        .execute_within(CATCH_UP_DEADLINE, REPLICATED_COMMIT)
        .await
}
