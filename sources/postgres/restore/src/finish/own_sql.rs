//! Runs the user's SQL in a restored database, before that takes its name.

use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within};
use holdfast_types::Fault;

use crate::{DatabaseRestore, RestoreProgress};

const MARK: &str = "own sql";

impl DatabaseRestore {
    /// Runs the statements once, in one transaction, with the application's search path.
    pub(super) async fn run_own_sql(
        &self,
        sql: &str,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        if sql.is_empty() {
            return Ok(());
        }
        let session = self.work_db.open_as_application().await?;
        if !self.marks().with_prefix(&session, MARK).await?.is_empty() {
            return Ok(());
        }
        progress.phase("your SQL", 0, 0);
        // The statements may end in a comment, and may have changed the role.
        let sql = format!(
            "BEGIN; {sql}\n; RESET ROLE; {} COMMIT",
            self.marks().statement(MARK, None)
        );
        let ran = ask_within(LONG_DEADLINE, &session, "your SQL has failed", &sql).await;
        ran.map(drop)
    }
}
