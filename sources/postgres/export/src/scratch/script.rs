//! Writes an export as a script for `psql`. The definitions are the backup's own. Only the rows pass
//! through the scratch database, which turns them into text.

use futures::TryStreamExt;
use holdfast_postgres_restore::RestoreProgress;
use holdfast_postgres_restore::write_lengthening;
use holdfast_postgres_schema::large_objects::LargeObjectChunk;
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Entry, Kind, owner_statement};
use holdfast_postgres_server::identifier::{Spelling, literal, qualified, quote};
use holdfast_postgres_server::session::{Session, fault as session_fault};
use holdfast_postgres_server::text_row::run;
use holdfast_types::{ExportPart, Fault};
use std::collections::BTreeSet;

use super::query::{TextStyle, rejected};
use super::{CONTEXT, ScratchDatabase, is_of_cron, name_of};
use crate::contents::ExportedTable;
use crate::frames;
use crate::restriction::Restriction;
use crate::table_data::{name_columns, name_destination};
use crate::toc::{EntryData, list_entries};

/// The settings of pg_dump's own scripts.
const SETTINGS: &str = "SET statement_timeout = 0;\nSET lock_timeout = 0;\nSET idle_in_transaction_session_timeout = 0;\n\
    SET check_function_bodies = false;\nSET xmloption = content;\nSET client_min_messages = warning;\nSET row_security = off;\n";

/// Values that name objects must name their schemas too, and amounts must not depend on a locale.
const PORTABLE_TEXT: &str =
    "SET LOCAL search_path = ''; SET LOCAL lc_monetary = 'C'; SET LOCAL bytea_output = hex";

fn write_chunk(chunk: &LargeObjectChunk) -> String {
    let statement = write_lengthening(chunk).unwrap_or_else(|| {
        format!(
            "SELECT pg_catalog.lo_put({}, {}, E'\\\\x{:x}');",
            chunk.oid, chunk.offset, chunk.bytes
        )
    });
    statement + "\n"
}

impl ScratchDatabase<'_> {
    /// Writes the script, with the rows that meet `condition`.
    ///
    /// # Errors
    /// Any error of the server, the export or `output`.
    pub async fn write_script(
        &mut self,
        condition: Option<&str>,
        output: &mut impl AsyncFnMut(&[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.load_all_tables().await?;
        if let Some(condition) = condition {
            self.prepare_condition(condition).await?;
        }
        self.report_absent_tables().await?;
        self.reporter.notes.check_shortfalls()?;
        let session = self.open_for_text(TextStyle::Exact).await?;
        let mut entries = list_entries(self.contents);
        let triggers: BTreeSet<_> = entries
            .iter()
            .filter(|(entry, _)| entry.kind() == Kind::EventTrigger)
            .map(|(entry, _)| entry.id)
            .collect();
        entries.retain(|(entry, _)| entry.kind() != Kind::Database);
        // As in `pg_restore`, privileges come late, and whatever runs under them later still.
        entries.sort_by_key(|(entry, _)| match entry.kind() {
            Kind::Rights => 1,
            Kind::EventTrigger => 2,
            _ if entry.label == "MATERIALIZED VIEW DATA"
                || entry.needs.iter().any(|id| triggers.contains(id)) =>
            {
                2
            }
            _ => 0,
        });
        let restriction = Restriction::new(self.target.env(), &self.archive.dump_version);
        output(restriction.first_line.as_bytes()).await?;
        output(format!("{SETTINGS}SET lc_monetary = 'C';\n").as_bytes()).await?;
        for (entry, data) in &entries {
            match data {
                EntryData::None => output(&text::write(&write_definition(entry))).await?,
                EntryData::Rows(table) => {
                    self.write_rows(&session, table, condition, output).await?
                }
                EntryData::LargeObjects => {
                    let mut chunks =
                        frames::read_chunks(self.export.read(ExportPart::LargeObjects));
                    output(b"\nBEGIN;\n").await?;
                    while let Some(chunk) = chunks.try_next().await? {
                        output(write_chunk(&chunk).as_bytes()).await?;
                    }
                    output(b"COMMIT;\n").await?;
                }
            }
        }
        output(restriction.last_line.as_bytes()).await
    }

    /// Gives the database what a condition needs beside the rows of tables.
    async fn prepare_condition(&mut self, condition: &str) -> Result<(), Fault> {
        self.prepare_queries(condition).await?;
        let contents = self.contents;
        let session = self.open_for_text(TextStyle::Exact).await?;
        for table in contents
            .tables
            .iter()
            .filter(|table| table.layout.filter.is_none())
        {
            self.load_for(&session, &select_places(table, condition))
                .await?;
        }
        Ok(())
    }

    async fn write_rows(
        &self,
        session: &Session,
        table: &ExportedTable,
        condition: Option<&str>,
        output: &mut impl AsyncFnMut(&[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let layout = &table.layout;
        let name = table.layout.display_name();
        if self.empty.contains(&name_of(table)) || is_of_cron(self.contents, table) {
            // The lack of any other table is a shortfall, which the user has accepted.
            if !table.is_of_extension() {
                return Ok(());
            }
            return self.reporter.problem(
                &format!(
                    "the rows of {} are missing, because the scratch database lacks the table",
                    name.escape_debug()
                ),
                None,
            );
        }
        self.reporter.progress.show(&format!("text of {name}"));
        let table_name = qualified(&layout.schema, &layout.name);
        let columns = name_columns(table, Spelling::Direct);
        run(session, CONTEXT, "BEGIN").await?;
        // The filter of an extension's table leaves out the rows that the extension creates itself.
        let mut filter = layout.filter.clone();
        if let Some(condition) = condition
            && filter.is_none()
        {
            // The condition is evaluated under the source's settings.
            let select = select_places(table, condition);
            let choose = format!("CREATE TEMPORARY TABLE holdfast_chosen AS {select}");
            let chosen = session.client().execute(&choose, &[]).await;
            chosen.map_err(|error| rejected(&error).context(format!("table {name}")))?;
            filter = Some("WHERE ctid IN (TABLE pg_temp.holdfast_chosen)".to_owned());
        }
        run(session, CONTEXT, PORTABLE_TEXT).await?;
        let source = match filter {
            Some(filter) => format!(
                "(SELECT {} FROM ONLY {table_name} {filter})",
                columns.trim().trim_start_matches('(').trim_end_matches(')')
            ),
            None => format!("{table_name}{columns}"),
        };
        let fault = |error: tokio_postgres::Error| {
            session_fault(&error).context(format!("cannot read {name}"))
        };
        let copy = format!("COPY {source} TO STDOUT");
        let copy = session.client().prepare(&copy).await.map_err(fault)?;
        // Rows keep the database's encoding, because not every character has one form in UTF-8.
        let encoding = &self.contents.facts.locale.encoding;
        let spelling = Spelling::of(encoding);
        if spelling == Spelling::Escaped {
            let setting = format!("SET client_encoding = {};\n", literal(encoding));
            run(session, CONTEXT, &setting).await?;
            output(format!("\n{setting}").as_bytes()).await?;
        }
        let destination = name_destination(table, spelling);
        output(&text::write(&format!("\nCOPY {destination} FROM stdin;\n"))).await?;
        let mut rows = std::pin::pin!(session.client().copy_out(&copy).await.map_err(fault)?);
        while let Some(bytes) = rows.try_next().await.map_err(fault)? {
            output(&bytes).await?;
        }
        run(session, CONTEXT, "ROLLBACK").await?;
        output(b"\\.\n").await?;
        if spelling == Spelling::Escaped {
            output(b"SET client_encoding = 'UTF8';\n").await?;
        }
        Ok(())
    }
}

/// Builds the statement that selects the addresses of a table's rows that meet a condition.
fn select_places(table: &ExportedTable, condition: &str) -> String {
    let table = qualified(&table.layout.schema, &table.layout.name);
    format!("SELECT ctid AS place FROM ONLY {table} WHERE ({condition}\n)")
}

fn write_definition(entry: &Entry) -> String {
    let mut sql = "\n".to_owned();
    if let Some(name) = &entry.tablespace {
        sql += &format!("SET default_tablespace = {};\n", literal(name));
    }
    if let Some(name) = &entry.access_method {
        sql += &format!("SET default_table_access_method = {};\n", quote(name));
    }
    sql += entry.definition.trim_end();
    sql.push('\n');
    let set_owner = match &entry.owner {
        Some(owner) if entry.label == "BLOB" => Some(format!(
            "ALTER LARGE OBJECT {} OWNER TO {}",
            entry.oid,
            quote(owner)
        )),
        _ => owner_statement(entry),
    };
    if let Some(statement) = set_owner {
        sql += &format!("{statement};\n");
    }
    sql
}
