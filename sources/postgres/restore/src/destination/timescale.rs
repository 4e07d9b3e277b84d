//! Puts TimescaleDB into its restore mode, and takes it out again.
//!
//! In that mode the extension does not create chunks, indexes or constraints of its own, and runs
//! no jobs. The backup's definitions and rows can then be restored as those of plain tables.

use super::database::DatabaseRestore;
use super::work_database::WorkDatabase;
use holdfast_postgres_schema::Step;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;

const CONTEXT: &str = "cannot restore TimescaleDB";

/// Returns the quoted schema of the extension, if the session's database has it.
async fn find_schema(session: &Session) -> Result<Option<String>, Fault> {
    let sql = "SELECT n.nspname FROM pg_catalog.pg_extension AS x \
               JOIN pg_catalog.pg_namespace AS n ON n.oid = x.extnamespace WHERE x.extname = 'timescaledb'";
    let rows = query_rows(session, CONTEXT, sql).await?;
    Ok(rows.first().map(|row| quote(&row.text(0))))
}

/// Splits steps after the one that creates the extension. The first part is empty without it.
pub(super) fn split_after_extension(steps: &[Step]) -> (&[Step], &[Step]) {
    let creates = |step: &Step| {
        step.sql
            .contains("CREATE EXTENSION IF NOT EXISTS \"timescaledb\" ")
    };
    steps.split_at(steps.iter().position(creates).map_or(0, |place| place + 1))
}

impl WorkDatabase {
    /// Enters the restore mode, for this session and all new ones.
    pub(super) async fn enter_timescale_mode(&self, session: &Session) -> Result<(), Fault> {
        self.call_timescale(session, "pre_restore", "").await
    }

    /// Leaves the restore mode, because only then do queries see compressed rows. Jobs stay
    /// stopped until the database is published.
    pub(super) async fn leave_timescale_mode(&self, session: &Session) -> Result<(), Fault> {
        // Earlier versions have the function in another schema.
        let stop = "DO $$ BEGIN EXECUTE (SELECT 'SELECT ' || oid::pg_catalog.regprocedure FROM pg_catalog.pg_proc \
                    WHERE proname = 'stop_background_workers' LIMIT 1); END $$;";
        self.call_timescale(session, "post_restore", stop).await
    }

    async fn call_timescale(
        &self,
        session: &Session,
        function: &str,
        more: &str,
    ) -> Result<(), Fault> {
        let Some(schema) = find_schema(session).await? else {
            return Ok(());
        };
        let step = Step {
            mark: format!("entry/timescaledb {function}"),
            name: "TimescaleDB".to_owned(),
            sql: format!("SELECT {schema}.timescaledb_{function}(); {more}"),
            ..Step::default()
        };
        self.marks.run_once(session, &step).await?;
        // The spare sessions would keep the previous mode, so they are closed.
        self.spare_sessions().clear();
        Ok(())
    }
}

impl DatabaseRestore {
    /// Starts the jobs of TimescaleDB in a published database.
    pub(crate) async fn start_timescale_jobs(&self, name: &str) -> Result<(), Fault> {
        if !self
            .facts
            .extensions
            .iter()
            .any(|extension| extension.name == "timescaledb")
        {
            return Ok(());
        }
        let session = self.work_db.target.local_session(name).await?;
        match find_schema(&session).await? {
            Some(schema) => {
                run(
                    &session,
                    CONTEXT,
                    &format!("SELECT {schema}.timescaledb_post_restore()"),
                )
                .await
            }
            None => Ok(()),
        }
    }
}
