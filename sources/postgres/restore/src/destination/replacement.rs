//! Lets a restored database take the name of one that is in use, as in a nightly refresh of staging.
//!
//! One transaction swaps the names. The old database is dropped only if it is an earlier masked copy.

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::{Fault, with_ending};

use super::database::DatabaseRestore;
use super::progress::RestoreProgress;
use crate::finish::publish::end_sessions;
use crate::plan::OWN_DATABASES;

const CONTEXT: &str = "cannot replace the existing database";

impl DatabaseRestore {
    /// Checks that the role may rename and drop the database that has the name.
    pub(crate) async fn check_replaceable(&self, session: &Session) -> Result<(), Fault> {
        let name = self.name.escape_debug();
        if OWN_DATABASES.contains(&self.name.as_str()) {
            let message = format!(
                "database {name} cannot be replaced, because the server's own programs use it"
            );
            return Err(
                Fault::precondition(message).hint("restore under another name with new_db_name")
            );
        }
        let sql = format!(
            "SELECT pg_catalog.pg_get_userbyid(datdba) FROM pg_catalog.pg_database
             WHERE datname = {} AND NOT pg_catalog.pg_has_role(datdba, 'USAGE')",
            literal(&self.name)
        );
        let Some(row) = query_rows(session, CONTEXT, &sql).await?.pop() else {
            return Ok(());
        };
        let owner = row.text(0);
        let message = format!(
            "database {name} belongs to role {}, so the restoring role cannot replace it",
            owner.escape_debug()
        );
        let hint = format!("GRANT {} TO {}", quote(&owner), quote(&session.info().user));
        Err(Fault::precondition(message).hint(hint))
    }

    /// Drops the database whose name the restored one has taken, if it is empty or a masked copy. Any other may have
    /// rows that no backup has, and gets a visible name instead.
    pub(crate) async fn dispose_of_replaced(
        &self,
        session: &Session,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let target = &self.work_db.target;
        let replaced = self.replaced();
        if !target.has_database(session, &replaced).await? {
            return Ok(());
        }
        if target.is_half_dropped(session, &replaced).await?
            || self.has_replaced_copy(session).await?
            || target.is_vacant(&replaced).await?
            || self.is_masked_copy && target.is_without_rows(&replaced).await?
        {
            return target.drop_hidden(session, &replaced).await;
        }
        let mut kept = with_ending(&self.name, "_before_restore");
        let mut number = 1;
        while target.has_database(session, &kept).await? {
            number += 1;
            kept = with_ending(&self.name, &format!("_before_restore_{number}"));
        }
        end_sessions(session, &replaced).await?;
        let sql = format!(
            "ALTER DATABASE {} RENAME TO {}",
            quote(&replaced),
            quote(&kept)
        );
        run(session, "cannot preserve the existing database", &sql).await?;
        progress.warning(&format!(
            "the database that had this name is kept as {}, because it may have rows that no backup has; drop it when you no longer need it",
            kept.escape_debug()
        ));
        Ok(())
    }
}
