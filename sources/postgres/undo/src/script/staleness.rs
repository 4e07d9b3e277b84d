//! Lets a script refuse a table that has changed in ways which only the log could explain.
//!
//! A script is reviewed, and may run days after it was written. It cannot read the log of those days.

use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use crate::later_changes::sample::SAMPLE_BYTES;
use crate::orm_records::write_deploy_test;
use crate::planner::thresholds::{BULK_ROWS, CONVERTED_SHARE};
use crate::staging::text_of;
use crate::writes::fail_if;
use crate::{CONTEXT, UndoTable};

async fn read_value(session: &Session, sql: &str) -> Result<String, Fault> {
    let rows = query_rows(session, CONTEXT, sql).await?;
    Ok(rows.first().map(|row| row.text(0)).unwrap_or_default())
}

impl UndoTable {
    /// Returns the statements that fail if the table was altered or perhaps converted since now, or if more of its rows
    /// are as before the changes while others are not. A table that the script alters itself has none.
    pub(super) async fn write_staleness_guards(&self, session: &Session) -> Result<String, Fault> {
        if !self.repair.is_empty() {
            return Ok(String::new());
        }
        let name = &self.live.name;
        let table = self.live.regclass();
        let columns = format!(include_str!("column_digest.sql"), table = table);
        // A copy of the database has other numbers, so this only tests the table itself.
        let is_rewritten = format!(
            "{table}::oid = {} AND pg_catalog.pg_relation_filenode({table}) <> {}",
            self.live.oid, self.live.file_node
        );
        let digest = literal(&read_value(session, &columns).await?);
        let mut guards = fail_if(
            &format!("({columns}) <> {digest} OR {is_rewritten}"),
            &format!("{name} was altered since this script was written: write a new one"),
        );
        guards += &fail_if(
            &self.write_conversion_test(session).await?,
            &format!(
                "a deploy or many writes may have converted {name} since this script was written: write a new one, or undo without a script"
            ),
        );
        if self.columns.has_key() {
            let done = format!(
                "SELECT count(*) FROM {} WHERE b.holdfast_copies IS NOT NULL AND l.ctid IS NOT NULL AND {} = {}",
                self.join_live(),
                self.text_of_live(),
                text_of("b.", self.names())
            );
            let has_more = format!(
                "({done}) > {} AND EXISTS (SELECT FROM {} WHERE holdfast_applies AND holdfast_conflict IS NULL)",
                read_value(session, &done).await?,
                self.target()
            );
            guards += &fail_if(
                &has_more,
                &format!(
                    "some rows of {name} were set back since this script was written: write a new one"
                ),
            );
        }
        Ok(guards)
    }

    /// Returns the condition that rows are to be written, although a deploy has run since now, or later transactions
    /// have written many rows in bulk, or nearly all rows. A script cannot compare values, so it takes a loop over rows
    /// for a migration only if that has left out less than a [`CONVERTED_SHARE`].
    async fn write_conversion_test(&self, session: &Session) -> Result<String, Fault> {
        let next = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())";
        let next = read_value(session, next).await?.parse();
        let next = next.map_err(|_| Fault::internal("the server has no snapshot"))?;
        Ok(format!(
            include_str!("is_converted.sql"),
            table = self.live.regclass(),
            oid = self.live.oid,
            target = self.target(),
            has_deploy = write_deploy_test(session, next).await?,
            sample = self.write_sample(SAMPLE_BYTES),
            is_recent = is_recent_condition(next),
            BULK_ROWS = BULK_ROWS,
            CONVERTED_SHARE = CONVERTED_SHARE
        ))
    }
}
