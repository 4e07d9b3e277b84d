//! Runs the user's SQL in a restored database, before that takes its name.

use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within};
use holdfast_types::Fault;

use crate::{DatabaseRestore, RestoreProgress};

const MARK: &str = "own sql";
const CONTEXT: &str = "your SQL has failed";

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
        let before = self.read_old_database(&session).await?;
        // The statements may end in a comment, and may have changed the role.
        let sql = format!("BEGIN; {sql}\n; RESET ROLE");
        ask_within(LONG_DEADLINE, &session, CONTEXT, &sql).await?;
        if self.read_old_database(&session).await? != before {
            let name = self.name.escape_debug();
            let message = format!("your SQL changes database {name}, which is still the old one");
            return Err(Fault::precondition(message).hint(
                "run ALTER DATABASE and GRANT ON DATABASE once by hand instead: each replacement keeps what they set",
            ));
        }
        let commit = format!("{} COMMIT", self.marks().statement(MARK, None));
        ask_within(LONG_DEADLINE, &session, CONTEXT, &commit).await?;
        Ok(())
    }

    /// Describes the database that is to be replaced. A statement that names the database reaches that one.
    async fn read_old_database(&self, session: &Session) -> Result<Option<String>, Fault> {
        let query = format!(include_str!("old_database.sql"), name = literal(&self.name));
        let rows = ask_within(LONG_DEADLINE, session, CONTEXT, &query).await?;
        Ok(rows.first().map(|row| row.text(0)))
    }
}
