//! Reads relations: keyed ones in page ranges, each under its own snapshot, and others in full
//! under a given snapshot.
//!
//! # Invariants
//! * Bounds are computed once and stored in the plan. The last range is open-ended, because the
//!   relation may grow.
//! * A read sees its relation as planned. Before the first row, it takes a lock that blocks
//!   rewrites and column changes. It then compares the OID, the columns and the filenode, both in
//!   the snapshot and at present. Any difference yields [`OpenOutcome::Changed`] and no rows,
//!   because after a `TRUNCATE` or a rewrite an older snapshot silently sees an empty relation.
//!
//! # Concurrency
//! Any session can read ranges in any order, before or after a crash. A read holds a snapshot and
//! an `ACCESS SHARE` lock until [`PartRead::finish`]. If it is dropped earlier, it cancels the
//! statement and closes the session.

use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use holdfast_postgres_server::copy::CopyBlocks;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::{FileNode, Layout, WalPosition};
use holdfast_postgres_server::search_path::{AS_PLANNED, HAS_EXPRESSIONS, set_path, widen_path};
use holdfast_postgres_server::session::{CopyOut, Session, name_holders};
use holdfast_postgres_server::tuple::take;
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::sync::Arc;

use crate::changes::wait_until_flushed;
use crate::snapshot::log_end;

/// The size of a part in bytes. It bounds the work that is repeated after losing a worker, and how
/// long a snapshot is held. Any size from 1 to 256 MiB costs the server the same.
pub const PART_BYTES: u64 = 64 << 20;

/// A half-open range of a relation's heap pages. A relation's last range has no end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PageRange {
    /// The first page.
    pub start: u32,
    /// The page after the last one. `None` also covers pages that are added later.
    pub end: Option<u32>,
}

impl PageRange {
    /// The whole relation.
    pub const ALL: Self = Self {
        start: 0,
        end: None,
    };

    pub fn condition(self) -> String {
        let mut condition = format!("ctid >= '({},0)'::pg_catalog.tid", self.start);
        if let Some(end) = self.end {
            // Writing to a string cannot fail.
            let _ = write!(condition, " AND ctid < '({end},0)'::pg_catalog.tid");
        }
        condition
    }
}

/// Splits a relation into ranges of about [`PART_BYTES`], including TOAST data.
///
/// `page_bytes` is the server's `block_size`.
#[must_use]
pub fn plan(heap_bytes: u64, total_bytes: u64, page_bytes: u64) -> Vec<PageRange> {
    let pages = heap_bytes / page_bytes.max(1);
    // Each page is weighted with its share of the TOAST data.
    let page_weight = (total_bytes.max(heap_bytes) / pages.max(1)).max(1);
    let step = (PART_BYTES / page_weight).max(1);
    let mut ranges = Vec::new();
    let mut start = 0;
    while let Some(end) = u32::try_from(start + step)
        .ok()
        .filter(|end| u64::from(*end) < pages)
    {
        ranges.push(PageRange {
            start: u32::try_from(start).unwrap_or(u32::MAX),
            end: Some(end),
        });
        start += step;
    }
    ranges.push(PageRange {
        start: u32::try_from(start).unwrap_or(u32::MAX),
        end: None,
    });
    ranges
}

/// The result of opening a read.
#[derive(Debug)]
pub enum OpenOutcome {
    /// The read has started.
    Reading(Box<PartRead>),
    /// The relation differs from the plan. The session is still usable.
    Changed(Box<Session>, LayoutChange),
}

impl OpenOutcome {
    async fn copy(mut self, layout: &Layout, range: Option<PageRange>) -> Result<Self, Fault> {
        if let Self::Reading(part) = &mut self {
            part.copy(layout, range).await?;
        }
        Ok(self)
    }
}

/// The way in which a relation differs from its plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LayoutChange {
    /// The relation was dropped, or another relation has its name.
    Gone,
    /// The relation has a new file, because it was rewritten or truncated.
    Rewritten,
    /// The columns differ.
    Columns,
    /// Only the names of columns differ.
    ColumnNames,
}

/// A transaction that has locked a relation as planned, with the statement that it runs. Read each
/// statement to its end, and then call [`PartRead::finish`].
#[derive(Debug)]
pub struct PartRead {
    // Declared before the session, so that it is dropped first.
    stream: Option<CopyOut>,
    /// `None` once the statement's last rows were returned.
    blocks: Option<CopyBlocks>,
    session: Session,
    /// Whether the planner may inline functions from the relation's indexes.
    has_expressions: bool,
    /// If the read has its own transaction, the end of the WAL just after its snapshot was taken.
    /// Everything visible precedes it.
    log_end: Option<WalPosition>,
}

impl PartRead {
    /// Returns the session, for queries between two statements.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Returns a position that all visible commits precede, if the read has its own transaction.
    pub fn log_end(&self) -> Option<WalPosition> {
        self.log_end
    }

    /// Starts to read a range, or the whole relation.
    pub async fn copy(&mut self, layout: &Layout, range: Option<PageRange>) -> Result<(), Fault> {
        let sql = statement(layout, range, self.session.spelling(), self.has_expressions);
        self.start(layout, &sql).await
    }

    /// Starts to read some expressions of the rows that meet a condition. A `LIMIT` may follow that.
    pub async fn select(
        &mut self,
        layout: &Layout,
        columns: &str,
        condition: &str,
    ) -> Result<(), Fault> {
        let table = self
            .session
            .spelling()
            .qualified(&layout.schema, &layout.name);
        let first = if self.has_expressions {
            AS_PLANNED
        } else {
            "true"
        };
        let sql = format!(
            "COPY (SELECT {columns} FROM ONLY {table} WHERE {first} AND {condition}) TO STDOUT (FORMAT binary)"
        );
        self.start(layout, &sql).await
    }

    async fn start(&mut self, layout: &Layout, sql: &str) -> Result<(), Fault> {
        let context = |fault: Fault| fault.context(layout.display_name());
        self.stream = None;
        if sql.contains(AS_PLANNED) {
            widen_path(&self.session, layout.oid)
                .await
                .map_err(context)?;
        }
        self.stream = Some(self.session.copy_out_blocks(sql).await.map_err(context)?);
        self.blocks = Some(CopyBlocks::default());
        Ok(())
    }

    /// Returns the next chunk in `COPY … BINARY` format.
    ///
    /// # Errors
    /// A server error. It ends the read and invalidates all its rows.
    pub async fn next(&mut self) -> Option<Result<Bytes, Fault>> {
        self.stream.as_mut()?.next().await
    }

    /// Like [`Self::next`], but returns whole rows without the header and the trailer.
    pub async fn next_rows(&mut self) -> Result<Option<Bytes>, Fault> {
        while let Some(mut blocks) = self.blocks.take() {
            let Some(chunk) = self.next().await else {
                return blocks.finish();
            };
            let rows = blocks.feed(chunk?)?;
            self.blocks = Some(blocks);
            if rows.is_some() {
                return Ok(rows);
            }
        }
        Ok(None)
    }

    /// Ends the read after the last chunk, and returns the session for reuse.
    ///
    /// If the range has its own transaction, this waits until the WAL for everything it saw is
    /// flushed, and its rows are only valid afterwards. With `synchronous_commit = off`, a commit
    /// is visible before it is flushed, and a server crash would undo it without a trace in the
    /// change log. For an imported snapshot, the snapshot's owner waits for the flush.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn finish(mut self: Box<Self>) -> Result<Session, Fault> {
        // The caller has reached the end or does not need the rest. A finished stream keeps
        // returning `None`.
        self.next().await.transpose()?;
        self.stream = None;
        let session = self.session;
        if let Some(log_end) = self.log_end {
            session.execute("COMMIT").await?;
            wait_until_flushed(&session, log_end).await?;
        }
        Ok(session)
    }
}

/// Opens a range of a keyed relation in its own transaction. `session` must be a data session
/// outside a transaction.
///
/// # Errors
/// A server error, or `Unavailable` if the relation stays locked. An error closes the session.
pub async fn open_range(
    session: Session,
    layout: &Layout,
    range: PageRange,
) -> Result<OpenOutcome, Fault> {
    begin_part(session, layout)
        .await?
        .copy(layout, Some(range))
        .await
}

/// Like [`open_range`], but leaves the statements to the caller.
///
/// # Errors
/// As [`open_range`].
pub async fn begin_part(session: Session, layout: &Layout) -> Result<OpenOutcome, Fault> {
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
    session.execute(begin).await?;
    open(session, layout, true).await
}

/// Opens a whole relation in the session's current transaction, which must already have its
/// snapshot.
///
/// # Errors
/// As [`open_range`].
pub async fn open_whole(session: Session, layout: &Layout) -> Result<OpenOutcome, Fault> {
    open(session, layout, false).await?.copy(layout, None).await
}

/// Opens a range in the session's current transaction. Snapshot mode uses this to split a relation.
///
/// # Errors
/// As [`open_range`].
pub async fn open_range_within(
    session: Session,
    layout: &Layout,
    range: PageRange,
) -> Result<OpenOutcome, Fault> {
    open(session, layout, false)
        .await?
        .copy(layout, Some(range))
        .await
}

async fn open(
    session: Session,
    layout: &Layout,
    owns_transaction: bool,
) -> Result<OpenOutcome, Fault> {
    let context = |fault: Fault| fault.context(layout.display_name());
    let table = session.spelling().qualified(&layout.schema, &layout.name);
    // Lock before the transaction takes its snapshot, so that it sees everything committed until
    // the lock was granted.
    let locked = match lock(&session, &table).await {
        Ok(locked) => locked,
        Err(fault) => {
            // The transaction has failed and the session will be closed, but it can still identify
            // the lock holders.
            session.end_read().await?;
            let fault = name_holders(&session, &[layout.oid.0], fault).await;
            return Err(context(fault));
        }
    };
    let found = if locked {
        compare(&session, layout).await.map_err(context)?
    } else {
        RelationStanding::Changed(LayoutChange::Gone)
    };
    let has_expressions = match found {
        RelationStanding::AsPlanned { has_expressions } => has_expressions,
        RelationStanding::Changed(change) => {
            if owns_transaction {
                session.execute("ROLLBACK").await?;
            }
            return Ok(OpenOutcome::Changed(Box::new(session), change));
        }
    };
    let log_end = if owns_transaction {
        Some(log_end(&session).await?)
    } else {
        None
    };
    Ok(OpenOutcome::Reading(Box::new(PartRead {
        stream: None,
        blocks: None,
        session,
        has_expressions,
        log_end,
    })))
}

/// Locks a table. Returns `false` if it does not exist.
async fn lock(session: &Session, table: &str) -> Result<bool, Fault> {
    // A missing relation must not abort the caller's transaction.
    let sql = format!(
        "SAVEPOINT holdfast; LOCK TABLE ONLY {table} IN ACCESS SHARE MODE; RELEASE SAVEPOINT holdfast; {}",
        // The read goes on to lock the table's indexes.
        session.wait_briefly()
    );
    match session.execute(&sql).await {
        Ok(()) => Ok(true),
        Err(fault) if fault.code == ErrorCode::NotFound => {
            let undo = "ROLLBACK TO SAVEPOINT holdfast; RELEASE SAVEPOINT holdfast";
            session.execute(undo).await.map(|()| false)
        }
        Err(fault) => Err(fault),
    }
}

/// A relation's current state, compared with its plan.
enum RelationStanding {
    AsPlanned {
        /// Whether the planner may inline functions from the relation's indexes.
        has_expressions: bool,
    },
    Changed(LayoutChange),
}

/// Compares the relation in the snapshot with its plan. Its file and its column names must also be
/// the same now, and the lock keeps them that way.
async fn compare(session: &Session, layout: &Layout) -> Result<RelationStanding, Fault> {
    let sql = format!(
        include_str!("pages/relation_files.sql"),
        has_expressions = HAS_EXPRESSIONS
    );
    let row = session.query_one(&sql, &[&layout.oid.0]).await?;
    let planned = layout.file_node;
    if row.get::<_, i64>("relations") != 1 {
        return Ok(RelationStanding::Changed(LayoutChange::Gone));
    }
    let seen = FileNode(row.get("file_node_in_snapshot"));
    let now = FileNode(row.get("current_file_node"));
    if seen != planned || now != planned {
        return Ok(RelationStanding::Changed(LayoutChange::Rewritten));
    }
    let has_expressions = row.get("has_expressions");
    // The name was locked in its current meaning, but the snapshot may be older. A lock on this OID
    // proves that the name still refers to it. The name is not passed as a text parameter, because
    // that would be read in the session's encoding.
    if !holds_lock(session, layout).await? {
        return Ok(RelationStanding::Changed(LayoutChange::Gone));
    }
    Ok(match compare_columns(session, layout).await? {
        None => RelationStanding::AsPlanned { has_expressions },
        Some(change) => RelationStanding::Changed(change),
    })
}

/// Compares a locked relation's columns in the snapshot with the layout's. Reads name their columns,
/// and a name may have passed to another column before or since the snapshot.
async fn compare_columns(
    session: &Session,
    layout: &Layout,
) -> Result<Option<LayoutChange>, Fault> {
    let columns = session
        .query(include_str!("pages/stored_columns.sql"), &[&layout.oid.0])
        .await?;
    let same = columns.len() == layout.columns.len()
        && columns.iter().zip(&layout.columns).all(|(row, column)| {
            row.get::<_, i16>("attnum") == column.attnum
                && row.get::<_, u32>("type_oid") == column.type_oid.0
                && row.get::<_, i32>("typmod") == column.typmod
                && row.get::<_, bool>("has_kept_name")
        });
    if !same {
        return Ok(Some(LayoutChange::Columns));
    }
    let names = columns
        .iter()
        .map(|row| String::from_utf8_lossy(row.get("name")));
    let is_renamed = names.ne(layout.columns.iter().map(|column| column.name.as_str()));
    Ok(is_renamed.then_some(LayoutChange::ColumnNames))
}

/// Whether this session's transaction holds a read lock on the relation, which prevents renaming,
/// truncating, rewriting and dropping it.
pub(crate) async fn holds_lock(session: &Session, layout: &Layout) -> Result<bool, Fault> {
    let row = session
        .query_one(
            "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation'
             AND relation = $1 AND mode = 'AccessShareLock' AND granted)",
            &[&layout.oid.0],
        )
        .await?;
    Ok(row.get(0))
}

/// Checks that a relation that this transaction has read or locked is still the one in its
/// snapshot. `TRUNCATE` and most forms of `ALTER TABLE` also remove rows from older snapshots, and
/// the name may now refer to another relation. While the lock is held, the result is valid from the
/// time it was granted to the end of the transaction.
///
/// # Errors
/// [`ErrorCode::HistoryGone`] if the relation differs, or a server error.
pub async fn check_file_node(session: &Session, layout: &Layout) -> Result<(), Fault> {
    let query = format!(
        "SELECT relfilenode = pg_catalog.pg_relation_filenode(oid) FROM pg_catalog.pg_class WHERE oid = {}",
        layout.oid
    );
    let answer = session.query(&query, &[]).await?;
    let is_same = answer.first().and_then(|row| row.get::<_, Option<bool>>(0));
    if is_same == Some(true) && holds_lock(session, layout).await? {
        return Ok(());
    }
    Err(moved(layout))
}

/// Locks a relation against operations that remove rows from a snapshot or rename columns, checks
/// that none has occurred, and sets the search path for querying it.
pub async fn lock_unchanged(session: &Session, layout: &Layout) -> Result<(), Fault> {
    let name = session.spelling().qualified(&layout.schema, &layout.name);
    let locked = session
        .execute(&format!(
            "LOCK TABLE ONLY {name} IN ACCESS SHARE MODE; {}",
            session.wait_briefly()
        ))
        .await;
    match locked {
        Err(fault) if fault.code == ErrorCode::NotFound => Err(moved(layout)),
        Err(fault) => Err(fault.context(layout.display_name())),
        Ok(()) => {
            check_file_node(session, layout).await?;
            if compare_columns(session, layout).await?.is_some() {
                return Err(moved(layout));
            }
            set_path(session, layout.oid).await
        }
    }
}

/// Returns the error for a relation whose rows a snapshot no longer sees.
pub fn moved(layout: &Layout) -> Fault {
    Fault::new(
        ErrorCode::HistoryGone,
        format!(
            "{} was truncated, altered or dropped after its snapshot was taken",
            layout.display_name()
        ),
    )
    .hint("it is read again under a newer snapshot")
}

/// Builds the statement that reads a range or the whole relation. It avoids a query where possible,
/// which is cheaper for the server and independent of the relation's indexes.
#[must_use]
pub fn copy_statement(layout: &Layout, range: Option<PageRange>, spelling: Spelling) -> String {
    statement(layout, range, spelling, true)
}

/// Like [`copy_statement`]. Unless `is_wide` is set, it omits the condition that resets the search
/// path, which would be evaluated for every row.
fn statement(
    layout: &Layout,
    range: Option<PageRange>,
    spelling: Spelling,
    is_wide: bool,
) -> String {
    let range = range.filter(|range| *range != PageRange::ALL);
    if range.is_none()
        && let Some(sql) = copy_unplanned(layout, spelling)
    {
        return sql;
    }
    let table = spelling.qualified(&layout.schema, &layout.name);
    let columns = select_list(layout, spelling);
    // The filter of an extension's configuration table includes its own WHERE.
    let rows = match (range, &layout.filter) {
        (Some(range), _) if is_wide => format!("WHERE {AS_PLANNED} AND {}", range.condition()),
        (Some(range), _) => format!("WHERE {}", range.condition()),
        (None, Some(filter)) => filter.clone(),
        (None, None) if is_wide => format!("WHERE {AS_PLANNED}"),
        (None, None) => String::new(),
    };
    format!("COPY (SELECT {columns} FROM ONLY {table} {rows}) TO STDOUT (FORMAT binary)")
}

/// Builds the select list for `COPY (SELECT …)`, with casts for text columns.
#[must_use]
pub fn select_list(layout: &Layout, spelling: Spelling) -> String {
    let columns: Vec<String> = layout
        .columns
        .iter()
        .map(|column| {
            let name = spelling.identifier(&column.name);
            if column.as_text {
                format!("{name}::pg_catalog.text")
            } else {
                name
            }
        })
        .collect();
    columns.join(", ")
}

/// Builds one statement that reads several relations in full. Each row has the relation's index and
/// its columns as one composite value ([`composite_row`]), so the relations may have different
/// columns. None of them may have expressions that the planner would inline.
#[must_use]
pub fn copy_together(layouts: &[Arc<Layout>], spelling: Spelling) -> String {
    let relations = layouts.iter().enumerate().map(|(place, layout)| {
        let columns = select_list(layout, spelling);
        let table = spelling.qualified(&layout.schema, &layout.name);
        let rows = layout.filter.as_deref().unwrap_or_default();
        format!("(SELECT {place}, ROW({columns}) FROM ONLY {table} {rows})")
    });
    let relations: Vec<String> = relations.collect();
    format!(
        "COPY ({}) TO STDOUT (FORMAT binary)",
        relations.join(" UNION ALL ")
    )
}

/// Builds a plain `COPY` statement, which is not planned. Returns `None` if the relation needs a
/// query.
pub fn copy_unplanned(layout: &Layout, spelling: Spelling) -> Option<String> {
    let has_texts = layout.columns.iter().any(|column| column.as_text);
    if has_texts || layout.filter.is_some() || layout.columns.is_empty() {
        return None;
    }
    let names = layout.columns.iter();
    let names: Vec<String> = names
        .map(|column| spelling.identifier(&column.name))
        .collect();
    let table = spelling.qualified(&layout.schema, &layout.name);
    let names = names.join(", ");
    Some(format!("COPY {table} ({names}) TO STDOUT (FORMAT binary)"))
}

/// Appends the fields of a composite value to `rows` as a `COPY` row. Returns `None` if their
/// number or embedded types do not match the layout.
pub fn composite_row(value: &[u8], layout: &Layout, rows: &mut BytesMut) -> Option<()> {
    /// The OID of `text`, the type of the cast columns.
    const TEXT: u32 = 25;
    let mut rest = value;
    let count = u32::from_be_bytes(take::<4>(&mut rest)?);
    if usize::try_from(count).ok()? != layout.columns.len() {
        return None;
    }
    rows.put_i16(i16::try_from(count).ok()?);
    for column in &layout.columns {
        let expected = if column.as_text {
            TEXT
        } else {
            column.type_oid.0
        };
        if u32::from_be_bytes(take::<4>(&mut rest)?) != expected {
            return None;
        }
        let length = i32::from_be_bytes(take::<4>(&mut rest)?);
        rows.put_i32(length);
        if length >= 0 {
            let (field, tail) = rest.split_at_checked(usize::try_from(length).ok()?)?;
            rows.put_slice(field);
            rest = tail;
        }
    }
    rest.is_empty().then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ranges_tile_the_relation(heap in 0_u64..1 << 38, beside in 0_u64..1 << 42) {
            let heap = heap >> 10 << 10;
            let ranges = plan(heap, heap + beside, 8192);
            prop_assume!(ranges.len() < 1 << 20);
            prop_assert_eq!(ranges.first().map(|range| range.start), Some(0));
            prop_assert_eq!(ranges.last().map(|range| range.end), Some(None));
            for pair in ranges.windows(2) {
                prop_assert_eq!(pair[0].end, Some(pair[1].start));
                prop_assert!(pair[0].start < pair[1].start);
            }
        }
    }

    #[test]
    fn parts_are_cut_by_all_bytes_not_by_the_heap_alone() {
        assert_eq!(plan(0, 0, 8192), [PageRange::ALL]);
        assert_eq!(plan(64 << 20, 64 << 20, 8192).len(), 1);
        assert_eq!(plan(640 << 20, 640 << 20, 8192).len(), 10);
        let wide = plan(64 << 20, 6400 << 20, 8192).len();
        assert!((100..=103).contains(&wide), "{wide}");
    }
}
