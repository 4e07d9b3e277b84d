//! Reads a relation's page ranges, each part under its own snapshot.

use bytes::{Bytes, BytesMut};
use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_log::hold;
use holdfast_postgres_log::pages::{LayoutChange, OpenOutcome, PartRead, open_range};
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::copy::CopyBlocks;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::is_permanent_read_error;
use holdfast_postgres_server::throttle;
use holdfast_postgres_server::throttle::MemberThrottle;
use holdfast_source::{LayerWriter, LoggedBackup, TupleWriter};
use holdfast_types::{ByteCount, Fault, KeyRange, Relation};

use crate::plan::{RelationPlan, relation_plan};
use crate::range_sessions::RangeSessions;
use crate::spans::page_bound;
use crate::{PostgresMember, unreadable_objects, wal_budget};

/// The size of one block of rows, in bytes.
const BLOCK: usize = 256 << 10;

/// The maximum number of retries for a relation that keeps being renamed.
const MAX_RENAME_RETRIES: usize = 5;

/// See [`holdfast_source::LoggedSource::read`].
pub(crate) async fn read(
    member: &PostgresMember,
    backup: &LoggedBackup,
    relation: &Relation,
    range: KeyRange,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    let _reader = member.throttle.reader().await?;
    let mut plan = relation_plan(relation)?;
    let database = relation.name.database.as_str();
    let start = page(&range.start)?.unwrap_or(0);
    let parts = plan.parts(start, page(&range.end)?);
    let hold = member.hold_names(backup.hold, split_relation_id(relation.id).0)?;
    let connecting = member.throttle.connecting().await;
    let session = match member.data(database).await {
        Ok(session) => session,
        Err(fault) => {
            unreadable_objects::give_up_database(member, backup, &hold, fault).await?;
            return layer_writer.advance(None, ByteCount(0)).await;
        }
    };
    throttle::check_spare_connections(&session).await?;
    drop(connecting);
    // An unpublished relation is copied in full when the backup settles. It may have been
    // unpublished because another range was unreadable.
    if let Some(membership) = plan.standing.membership
        && !hold::is_member(&session, membership).await?
    {
        member.idle.give_back(session);
        return layer_writer.advance(None, ByteCount(0)).await;
    }
    let mut sessions = RangeSessions::new(member, &session, relation.created_at, &backup.notes)?;
    let mut renames = 0;
    let mut parts = parts.into_iter().peekable();
    while let Some(part) = parts.peek().copied() {
        wal_budget::check_now_and_then(member, &session, backup.hold, &hold, &backup.notes).await?;
        let stream = member.throttle.stream().await?;
        let opening = sessions.open(|session| open_range(session, &plan.layout, part));
        let mut opened = match Box::pin(opening).await {
            Ok(OpenOutcome::Reading(opened)) => opened,
            Ok(OpenOutcome::Changed(_, LayoutChange::Gone | LayoutChange::ColumnNames)) => {
                renames += 1;
                if !follow(member, database, &mut plan, renames).await? {
                    break;
                }
                continue;
            }
            // The base copy is invalid. Settling copies the relation in full, unless a truncation
            // explains the change and empties it.
            Ok(OpenOutcome::Changed(..)) => break,
            Err(fault) => {
                let of = (database, &hold);
                let at = (&plan.layout, part.start);
                unreadable_objects::give_up_ranges(member, backup, of, at, fault).await?;
                break;
            }
        };
        let mut rows = RowWriter::begin(layer_writer, &plan.layout).await?;
        let copying = copy(&mut opened, &sessions, &member.throttle, &mut rows);
        let copied = match sessions.watch(copying).await {
            // The rows are only valid once the WAL for everything they reflect is flushed.
            Ok(()) => Box::pin(sessions.finish(opened)).await,
            Err(fault) => Err(fault),
        };
        drop(stream);
        if let Err(fault) = copied {
            let fault = rows.cut_short(fault).await;
            let of = (database, &hold);
            let at = (&plan.layout, part.start);
            unreadable_objects::give_up_ranges(member, backup, of, at, fault).await?;
            break;
        }
        let read = rows.end().await?;
        parts.next();
        let upto = parts.peek().map(|next| page_bound(next.start));
        let is_over = upto.is_none();
        layer_writer.advance(upto, ByteCount(read)).await?;
        if is_over {
            sessions.release();
            member.idle.give_back(session);
            return Ok(());
        }
    }
    layer_writer.advance(None, ByteCount(0)).await
}

/// Updates the plan with the relation's current names. Returns `false` if the relation was dropped.
async fn follow(
    member: &PostgresMember,
    database: &str,
    plan: &mut RelationPlan,
    renames: usize,
) -> Result<bool, Fault> {
    let session = member.control(database).await?;
    session
        .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        .await?;
    let Some(now) = system_catalog::read_one(&session, plan.layout.oid).await? else {
        return Ok(false);
    };
    if renames > MAX_RENAME_RETRIES {
        return Err(Fault::unavailable(format!(
            "{} keeps being renamed",
            plan.layout.display_name()
        )));
    }
    plan.layout.schema = now.layout.schema;
    plan.layout.name = now.layout.name;
    // Columns are read by name.
    for column in &mut plan.layout.columns {
        let mut same = now.layout.columns.iter();
        if let Some(same) = same.find(|same| same.attnum == column.attnum) {
            column.name.clone_from(&same.name);
        }
    }
    Ok(true)
}

/// Decodes a span bound as a page number. Returns `None` for an open bound.
fn page(bound: &Bytes) -> Result<Option<u32>, Fault> {
    match (bound.is_empty(), bound.first_chunk()) {
        (true, _) => Ok(None),
        (false, Some(bytes)) if bound.len() == bytes.len() => Ok(Some(u32::from_be_bytes(*bytes))),
        _ => Err(Fault::invalid("the bound of a span is not a page number")),
    }
}

/// Copies all rows of a part to `rows`.
async fn copy(
    part: &mut PartRead,
    sessions: &RangeSessions<'_>,
    throttle: &MemberThrottle,
    rows: &mut RowWriter<'_>,
) -> Result<(), Fault> {
    let mut blocks = CopyBlocks::default();
    while let Some(chunk) = part.next().await {
        let chunk = chunk.map_err(|fault| sessions.report_failure(fault))?;
        throttle.pass(chunk.len() as u64).await;
        if let Some(block) = blocks.feed(chunk)? {
            rows.push(block).await?;
        }
    }
    match blocks.finish()? {
        Some(block) => rows.push(block).await,
        None => Ok(()),
    }
}

/// Writes a tuple object in blocks.
pub(crate) struct RowWriter<'a> {
    layer_writer: &'a mut dyn TupleWriter,
    block: BytesMut,
    bytes: u64,
}

impl<'a> RowWriter<'a> {
    /// Begins an object of rows of a relation.
    pub(crate) async fn begin(
        layer_writer: &'a mut dyn TupleWriter,
        layout: &Layout,
    ) -> Result<Self, Fault> {
        let columns = u16::try_from(layout.columns.len()).map_err(|_| {
            Fault::corrupted(format!("{} has too many columns", layout.display_name()))
        })?;
        layer_writer.begin_tuples(columns).await?;
        Ok(Self {
            layer_writer,
            block: BytesMut::new(),
            bytes: 0,
        })
    }

    /// Adds rows.
    pub(crate) async fn push(&mut self, rows: Bytes) -> Result<(), Fault> {
        self.bytes += rows.len() as u64;
        if self.block.is_empty() && rows.len() >= BLOCK / 2 {
            return self.layer_writer.tuples(rows).await;
        }
        self.block.extend_from_slice(&rows);
        if self.block.len() >= BLOCK {
            self.layer_writer.tuples(self.block.split().freeze()).await
        } else {
            Ok(())
        }
    }

    /// Returns the bytes written so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Ends the object, adds it to `names` and `bytes`, and begins a new one.
    pub(crate) async fn next(
        mut self,
        layout: &Layout,
        names: &mut Vec<String>,
        bytes: &mut u64,
    ) -> Result<Self, Fault> {
        *bytes += self.bytes;
        if !self.block.is_empty() {
            self.layer_writer
                .tuples(self.block.split().freeze())
                .await?;
        }
        names.extend(self.layer_writer.end_tuples().await?);
        Self::begin(self.layer_writer, layout).await
    }

    /// Ends the object of a relation that cannot be read completely, so that another can begin.
    /// Nothing will refer to it. Returns `fault`, or the error from ending the object.
    pub(crate) async fn cut_short(self, fault: Fault) -> Fault {
        if is_permanent_read_error(&fault) {
            self.end().await.err().unwrap_or(fault)
        } else {
            fault
        }
    }

    /// Ends the object and returns its size in bytes.
    pub(crate) async fn end(self) -> Result<u64, Fault> {
        Ok(self.end_named().await?.1)
    }

    /// Ends the object. Returns its name, if it has rows, and its size in bytes.
    pub(crate) async fn end_named(mut self) -> Result<(Option<String>, u64), Fault> {
        if !self.block.is_empty() {
            self.layer_writer
                .tuples(self.block.split().freeze())
                .await?;
        }
        Ok((self.layer_writer.end_tuples().await?, self.bytes))
    }
}
