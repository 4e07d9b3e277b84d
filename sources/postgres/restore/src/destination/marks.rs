//! A restore's marks, which record its finished steps and parts. A mark is committed atomically
//! with the work that it records.

use super::name::RestoreName;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::collections::BTreeSet;

/// The prefix of the mark that holds a part's note.
const NOTED: &str = "noted/";

/// A note is stored in ASCII, because the database's encoding may lack its characters.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The location of one restored database's marks. They are stored in that database, and dropped
/// when the restore ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marks {
    schema: String,
}

impl Marks {
    /// The marks of a restore.
    #[must_use]
    pub fn of(name: &RestoreName) -> Self {
        Self {
            schema: name.schema().to_owned(),
        }
    }

    /// The marks of a standby. They belong to no job, so discarding a restore leaves them.
    pub fn of_standby() -> Self {
        Self {
            schema: "holdfast_standby".to_owned(),
        }
    }

    /// Returns the schema that contains the marks.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    pub fn table(&self) -> String {
        qualified(&self.schema, "marks")
    }

    /// Returns the unlogged table for the marks of unlogged data. A server crash empties both.
    pub fn fleeting_table(&self) -> String {
        qualified(&self.schema, "fleeting_marks")
    }

    /// Creates the marks tables if they do not exist.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn create(&self, session: &Session) -> Result<(), Fault> {
        let sql = format!(
            "CREATE SCHEMA IF NOT EXISTS {}; REVOKE ALL ON SCHEMA {} FROM PUBLIC; \
             CREATE TABLE IF NOT EXISTS {} (mark text PRIMARY KEY, note text); \
             CREATE UNLOGGED TABLE IF NOT EXISTS {} (mark text PRIMARY KEY)",
            quote(&self.schema),
            quote(&self.schema),
            self.table(),
            self.fleeting_table()
        );
        run(session, "cannot prepare the restore", &sql).await
    }

    /// Whether the marks table exists, which means that this restore is in progress in this
    /// database.
    ///
    /// # Errors
    /// The query fails.
    pub async fn exist(&self, session: &Session) -> Result<bool, Fault> {
        let sql = format!(
            "SELECT pg_catalog.to_regclass({}) IS NOT NULL",
            literal(&self.table())
        );
        let rows = query_rows(session, "cannot read the restore's progress records", &sql).await?;
        Ok(rows.first().is_some_and(|row| row.flag(0)))
    }

    /// Builds the statement that locks the marks until the end of the transaction. It fails if they
    /// are gone.
    pub(super) fn lock_statement(&self) -> String {
        format!("LOCK TABLE {};", self.table())
    }

    /// Builds the statement that drops the marks.
    #[must_use]
    pub fn drop_statement(&self) -> String {
        format!("DROP SCHEMA IF EXISTS {} CASCADE;", quote(&self.schema))
    }

    /// Returns all marks that begin with `prefix`, such as `part/` for loaded parts. After a server
    /// crash this overrides any earlier report, because unlogged tables are then empty.
    ///
    /// # Errors
    /// The query fails.
    pub async fn with_prefix(
        &self,
        session: &Session,
        prefix: &str,
    ) -> Result<BTreeSet<String>, Fault> {
        let sql = format!(
            "SELECT m.mark FROM (SELECT mark FROM {} UNION ALL SELECT mark FROM {}) AS m WHERE pg_catalog.starts_with(m.mark, {})",
            self.table(),
            self.fleeting_table(),
            literal(prefix)
        );
        let rows = query_rows(session, "cannot read the restore's progress records", &sql).await?;
        Ok(rows.into_iter().map(|row| row.text(0)).collect())
    }

    /// Returns the notes of the marks that begin with `prefix`, sorted by mark.
    pub async fn notes(
        &self,
        session: &Session,
        prefix: &str,
    ) -> Result<Vec<(String, String)>, Fault> {
        let sql = format!(
            "SELECT mark, note FROM {} WHERE pg_catalog.starts_with(mark, {}) ORDER BY mark COLLATE \"C\"",
            self.table(),
            literal(prefix)
        );
        let rows = query_rows(session, "cannot read the restore's progress records", &sql).await?;
        Ok(rows
            .into_iter()
            .map(|row| (row.text(0), read_note(&row.text(1))))
            .collect())
    }

    /// Builds the statement that stores a part's note. It replaces an older note, because a part of
    /// an unlogged table may be reloaded.
    pub(crate) fn note_statement(&self, part: &str, note: &str) -> String {
        self.replacing_statement(&format!("{NOTED}{part}"), note)
    }

    /// Builds the statement that records a mark, and fails if it exists. See [`Self::begin_fleeting`].
    pub(crate) fn adding_statement(&self, mark: &str, is_fleeting: bool) -> String {
        let table = if is_fleeting {
            self.fleeting_table()
        } else {
            self.table()
        };
        format!("INSERT INTO {table} (mark) VALUES ({});", literal(mark))
    }

    /// Builds the statement that records a mark, or replaces its note.
    pub fn replacing_statement(&self, mark: &str, note: &str) -> String {
        format!(
            "INSERT INTO {} VALUES ({}, {}) ON CONFLICT (mark) DO UPDATE SET note = excluded.note;",
            self.table(),
            literal(mark),
            quote_note(note)
        )
    }

    /// Returns the notes of all parts that have one, sorted by part.
    ///
    /// # Errors
    /// The query fails.
    pub(crate) async fn part_notes(
        &self,
        session: &Session,
    ) -> Result<Vec<(String, String)>, Fault> {
        let mut notes = self.notes(session, NOTED).await?;
        for (mark, _) in &mut notes {
            mark.drain(..NOTED.len());
        }
        Ok(notes)
    }

    /// Builds the statement that records a mark unless it exists.
    pub fn once(&self, mark: &str) -> String {
        format!(
            "INSERT INTO {} VALUES ({}) ON CONFLICT DO NOTHING;",
            self.table(),
            literal(mark)
        )
    }

    /// Builds the statement that records a mark. It waits for a concurrent insert of the same mark,
    /// and fails if the mark exists.
    pub fn statement(&self, mark: &str, note: Option<&str>) -> String {
        format!(
            "INSERT INTO {} VALUES ({}, {});",
            self.table(),
            literal(mark),
            note.map_or("NULL".to_owned(), quote_note)
        )
    }

    /// Begins a transaction and records a mark in it. Returns `false`, without a transaction, if
    /// the mark already exists. First rolls back any transaction that a cancelled call left open.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn begin(&self, session: &Session, mark: &str) -> Result<bool, Fault> {
        begin_in(session, &self.table(), mark).await
    }

    /// Like [`begin`](Self::begin), for the rows of an unlogged table. A server crash that empties
    /// the table also removes the mark.
    ///
    /// # Errors
    /// The server returns an error.
    pub(crate) async fn begin_fleeting(
        &self,
        session: &Session,
        mark: &str,
    ) -> Result<bool, Fault> {
        begin_in(session, &self.fleeting_table(), mark).await
    }

    /// Builds the expression for the transaction or savepoint that has recorded a mark.
    pub(crate) fn select_writer(&self, mark: &str) -> String {
        format!(
            "(SELECT m.xmin FROM {} AS m WHERE m.mark = {})",
            self.table(),
            literal(mark)
        )
    }

    /// Removes the marks that begin with `prefix`.
    pub(crate) async fn remove_with_prefix(
        &self,
        session: &Session,
        prefix: &str,
    ) -> Result<(), Fault> {
        let sql = format!(
            "DELETE FROM {} WHERE pg_catalog.starts_with(mark, {})",
            self.table(),
            literal(prefix)
        );
        run(session, "cannot end a phase of the restore", &sql).await
    }

    /// Makes the earlier commits of all sessions durable, and this session's later ones.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn flush(&self, session: &Session, phase: &str) -> Result<(), Fault> {
        let sql = format!(
            "SET synchronous_commit = local; INSERT INTO {} VALUES ({}, pg_catalog.now()::pg_catalog.text) \
             ON CONFLICT (mark) DO UPDATE SET note = excluded.note",
            self.table(),
            literal(&format!("phase/{phase}"))
        );
        run(session, "cannot end a phase of the restore", &sql).await
    }
}

fn quote_note(note: &str) -> String {
    literal(&utf8_percent_encode(note, ESCAPED).to_string())
}

fn read_note(stored: &str) -> String {
    percent_decode_str(stored).decode_utf8_lossy().into_owned()
}

/// Lets a session commit without waiting for the disk, for a phase of many small steps. The phase
/// must end with [`Marks::flush`] on a session that was open throughout. That fails after a server
/// crash, and the next attempt repeats the lost steps.
pub(crate) async fn commit_asynchronously(session: &Session) -> Result<(), Fault> {
    run(
        session,
        "cannot set up a session",
        "SET synchronous_commit = off",
    )
    .await
}

/// Rolls back a transaction that a cancelled call left open. Sends nothing if there is none, to
/// avoid a warning in the server's log.
pub(crate) async fn leave_transaction(session: &Session) -> Result<(), Fault> {
    if session.may_be_in_transaction() && !session.is_enclosed() {
        run(session, "cannot end a transaction", "ROLLBACK").await
    } else {
        Ok(())
    }
}

async fn begin_in(session: &Session, table: &str, mark: &str) -> Result<bool, Fault> {
    let context = "cannot mark a part as loaded";
    leave_transaction(session).await?;
    let unit = session.unit();
    let sql = format!(
        "{}; INSERT INTO {table} VALUES ({}) ON CONFLICT DO NOTHING RETURNING mark",
        unit.begin,
        literal(mark)
    );
    if query_rows(session, context, &sql).await?.is_empty() {
        run(session, context, unit.rollback).await?;
        return Ok(false);
    }
    Ok(true)
}
