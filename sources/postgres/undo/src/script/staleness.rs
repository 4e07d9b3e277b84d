//! Lets a script refuse a table that has changed in ways which only the log could explain.
//!
//! A script is reviewed, and may run days after it was written. It cannot read the log of those days.

use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use crate::planner::conversions::MIN_ROWS;
use crate::staging::{list_columns, text_of};
use crate::writes::fail_if;
use crate::{CONTEXT, UndoTable};

/// The number of rows in which a script looks for a conversion.
const FIRST_ROWS: usize = 1000;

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
                "many rows of {name} were written since this script was written, perhaps by a conversion: write a new one, or undo without a script"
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

    /// Returns the condition that rows are to be written, although later transactions have written the table's first
    /// rows in bulk, or nearly all of them. New rows are seldom among the first.
    async fn write_conversion_test(&self, session: &Session) -> Result<String, Fault> {
        let next = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())";
        let next = read_value(session, next).await?.parse();
        let next = next.map_err(|_| Fault::internal("the server has no snapshot"))?;
        let mut first_rows = format!("SELECT xmin FROM ONLY {} l", self.live.quoted);
        if self.columns.has_key() {
            first_rows += &format!(" ORDER BY {}", list_columns("l.", self.key_names()));
        }
        let count = format!("SELECT count(*) FROM ({first_rows} LIMIT {FIRST_ROWS}) AS first");
        let count = read_value(session, &count).await?;
        Ok(format!(
            include_str!("is_converted.sql"),
            table = self.live.regclass(),
            oid = self.live.oid,
            target = self.target(),
            first_rows = first_rows,
            count = count,
            is_recent = is_recent_condition(next),
            MIN_ROWS = MIN_ROWS
        ))
    }
}
