//! Marks a masked copy, because a replacement may drop no other database.
//!
//! The mark is the database's comment, which its owner may set. It names the database, its OID, and the transaction
//! that wrote the comment. So it no longer fits after a rename, or after a restore or a script has written the same
//! text again. A copy from a template has no comment.

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;

use super::database::DatabaseRestore;
use super::progress::RestoreProgress;

const CONTEXT: &str = "cannot mark the database as a masked copy";

impl DatabaseRestore {
    fn write_copy_mark(&self, oid: &str, transaction: &str) -> String {
        let name = self.name.escape_default();
        format!("Holdfast may drop this masked copy when it replaces {name} ({oid}/{transaction})")
    }

    /// Marks the restored database if it is a masked copy. Call this after its properties are set.
    pub(crate) async fn mark_copy(
        &self,
        session: &Session,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        if !self.is_masked_copy {
            return Ok(());
        }
        // A row has only the lower half of its transaction's number.
        let begin = format!(
            "BEGIN; SELECT oid, pg_catalog.txid_current() % 4294967296 FROM pg_catalog.pg_database WHERE datname = {}",
            literal(self.hidden())
        );
        let row = query_rows(session, CONTEXT, &begin).await?.pop();
        let row = row.ok_or_else(|| self.gone())?;
        let mark = literal(&self.write_copy_mark(&row.text(0), &row.text(1)));
        let comment = format!(
            "COMMENT ON DATABASE {} IS {mark}; COMMIT",
            quote(self.hidden())
        );
        match run(session, CONTEXT, &comment).await {
            Err(fault) if !fault.is_retryable() => {
                progress.warning(&format!("a replacement will keep it: {}", fault.message));
                run(session, CONTEXT, "ROLLBACK").await
            }
            other => other,
        }
    }

    /// Returns whether the replaced database is a masked copy that a restore has put under this name.
    pub(super) async fn has_replaced_copy(&self, session: &Session) -> Result<bool, Fault> {
        // Another comment may have bytes that the session's encoding lacks.
        let sql = format!(
            "SELECT d.oid, c.xmin, c.description FROM pg_catalog.pg_database AS d
             JOIN pg_catalog.pg_shdescription AS c ON c.objoid = d.oid AND c.classoid = d.tableoid
             WHERE d.datname = {} AND pg_catalog.starts_with(c.description, 'Holdfast ')",
            literal(&self.replaced())
        );
        let rows = query_rows(session, "cannot inspect the replaced database", &sql).await?;
        Ok(rows
            .iter()
            .any(|row| row.text(2) == self.write_copy_mark(&row.text(0), &row.text(1))))
    }
}
