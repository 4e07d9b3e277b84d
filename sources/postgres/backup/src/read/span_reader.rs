//! Reads the parts of one span, each in a transaction of its own.

use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_log::hold::{self, HoldNames};
use holdfast_postgres_log::pages::{LayoutChange, OpenOutcome, PageRange, PartRead, begin_part};
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::session::{
    Purpose, Session, is_out_of_connections, is_permanent_read_error,
};
use holdfast_postgres_server::throttle::Connections;
use holdfast_postgres_server::value_shape::read_recorded_shapes;
use holdfast_source::{LayerWriter, LoggedBackup};
use holdfast_types::{ByteCount, ErrorCode, Fault, KeyRange, Relation};
use std::sync::Arc;

use super::part_reader::{PartOutcome, PartReader, SpanCursor};
use super::part_sink::{ExtentSink, PartSink};
use super::{RowWriter, whole_reads};
use crate::early_reads::row_digests::RowDigester;
use crate::early_reads::{TABLE_END, rows_folder};
use crate::plan::{ReadPurpose, RelationPlan, read_start, relation_plan};
use crate::range_sessions::RangeSessions;
use crate::rollback::leave_read_mark;
use crate::spans::{page_bound, parse_span};
use crate::{PostgresMember, unreadable_objects, wal_budget};

/// The maximum number of retries for a relation that keeps being renamed.
const MAX_RENAME_RETRIES: usize = 5;

/// The connections that further readers leave free under a `CONNECTION LIMIT`: one for the lookout, and two
/// for draining the log.
const HELPER_CONNECTIONS: i64 = 3;

/// Reads one span.
pub(crate) struct SpanReader<'a> {
    member: &'a PostgresMember,
    backup: &'a LoggedBackup,
    relation: &'a Relation,
    plan: RelationPlan,
    hold: HoldNames,
    /// The pages that are not stored yet.
    rest: PageRange,
    /// Set once the table is measured.
    cursor: Option<SpanCursor>,
    digester: Option<Arc<RowDigester>>,
    renames: usize,
}

impl<'a> SpanReader<'a> {
    pub(crate) fn new(
        member: &'a PostgresMember,
        backup: &'a LoggedBackup,
        relation: &'a Relation,
        span: &KeyRange,
    ) -> Result<Self, Fault> {
        Ok(Self {
            member,
            backup,
            relation,
            plan: relation_plan(relation)?,
            hold: member.hold_names(backup.hold, split_relation_id(relation.id).0)?,
            rest: parse_span(span)?,
            cursor: None,
            digester: None,
            renames: 0,
        })
    }

    /// Returns the first page that is not stored yet.
    pub(crate) fn next_page(&self) -> u32 {
        self.rest.start
    }

    fn database(&self) -> &'a str {
        &self.relation.name.database
    }

    /// Reads the rest of the span, and checkpoints each part but the last. Returns the bytes of that one.
    /// The last step has no checkpoints, and passes no writer for its early reads.
    ///
    /// The span also ends if its table has changed or is unreadable. The last step finds that out itself.
    pub(crate) async fn read(
        &mut self,
        layer_writer: Option<&mut dyn LayerWriter>,
    ) -> Result<ByteCount, Fault> {
        let _reader = self.member.throttle.reader().await?;
        let connecting = self.member.throttle.connecting().await;
        let Some(session) = Box::pin(self.connect()).await? else {
            return Ok(ByteCount(0));
        };
        let _connected = self.member.throttle.reader_sessions.add();
        drop(connecting);
        let first_page = self.rest.start;
        let fault = match Box::pin(self.read_parts(&session, layer_writer)).await {
            Ok(bytes) => {
                self.member.idle.give_back(session);
                return Ok(bytes);
            }
            Err(fault) => fault,
        };
        drop(session);
        // A comparison is optional, so its read is only retried if this try has stored some pages.
        let is_stuck = fault.code == ErrorCode::Unavailable && self.rest.start == first_page;
        // Its digests also fail if a composite type is altered, which no lock on the table prevents.
        let is_misread = fault.code == ErrorCode::Corrupted;
        let is_dispensable = self.plan.purpose.is_comparison() && (is_stuck || is_misread);
        if self.plan.purpose == ReadPurpose::Base {
            unreadable_objects::give_up_ranges(
                self.member,
                self.backup,
                self.database(),
                &self.hold,
                &self.plan.layout,
                self.rest.start,
                fault,
            )
            .await?;
        } else if is_permanent_read_error(&fault) || is_dispensable {
            tracing::info!(table = %self.relation.name, %fault, "an early read is given up");
        } else {
            return Err(fault);
        }
        Ok(ByteCount(0))
    }

    /// Returns a data session that leaves the application its spare connections. If connections are
    /// few, the readers take turns.
    async fn wait_for_session(&self) -> Result<Session, Fault> {
        loop {
            let is_further = !self.member.throttle.reader_sessions.is_empty();
            let fault = match self.member.data(self.database()).await {
                Ok(session) => {
                    let connections = Connections::read(&session).await?;
                    let is_limited = connections.list_limits().next().is_some();
                    let more = if is_further && is_limited {
                        HELPER_CONNECTIONS
                    } else {
                        0
                    };
                    match connections.check_available(&session, more) {
                        Ok(()) => return Ok(session),
                        Err(fault) => fault,
                    }
                }
                Err(fault) if is_out_of_connections(&fault) => fault,
                Err(fault) => return Err(fault),
            };
            if !is_further {
                return Err(fault);
            }
            self.member.throttle.reader_sessions.wait_for_end().await;
        }
    }

    /// Returns a data session on the primary, or `None` if the span is of no use any more.
    async fn connect(&mut self) -> Result<Option<Session>, Fault> {
        let member = self.member;
        let session = match self.wait_for_session().await {
            Ok(session) => session,
            Err(fault) if self.plan.purpose == ReadPurpose::Base => {
                unreadable_objects::give_up_database(member, self.backup, &self.hold, fault)
                    .await?;
                return Ok(None);
            }
            Err(fault) if unreadable_objects::is_of_database(self.backup, &fault) => {
                return Ok(None);
            }
            Err(fault) => return Err(fault),
        };
        if let ReadPurpose::Comparison { plugin, .. } = self.plan.purpose {
            let control = member.pooled(self.database(), Purpose::Control).await?;
            let layout = &self.plan.layout;
            let shapes = read_recorded_shapes(&control, std::iter::once(layout)).await?;
            self.digester = Some(Arc::new(RowDigester::new(layout, plugin, &shapes)));
            member.idle.give_back(control);
        }
        // A relation is unpublished if another of its ranges was unreadable.
        if let Some(membership) = self.plan.standing.membership
            && !hold::is_member(&session, membership).await?
        {
            member.idle.give_back(session);
            return Ok(None);
        }
        Ok(Some(session))
    }

    async fn read_parts(
        &mut self,
        session: &Session,
        mut layer_writer: Option<&mut dyn LayerWriter>,
    ) -> Result<ByteCount, Fault> {
        let member = self.member;
        let backup = self.backup;
        let clock = &member.env.clock;
        let mut sessions =
            RangeSessions::new(member, session, self.relation.created_at, &backup.notes)?;
        loop {
            wal_budget::check_now_and_then(member, session, backup.hold, &self.hold, &backup.notes)
                .await?;
            let stream = member.throttle.stream().await?;
            let Some(transaction) = Box::pin(self.begin_part(&mut sessions)).await? else {
                return Ok(ByteCount(0));
            };
            let began = clock.monotonic();
            let mut sink = self.open_sink(layer_writer.as_deref_mut()).await?;
            let (mut cursor, part) =
                match Box::pin(self.read_part(transaction, &sessions, &mut sink)).await {
                    Ok(read) => read,
                    Err(fault) => return Err(sink.cut_short(fault).await),
                };
            let unsent_bytes = u64::from(part.unsent_pages) * session.info().page_bytes;
            member.throttle.pass(unsent_bytes).await;
            drop(stream);
            cursor.advance(part.end, clock.monotonic().saturating_sub(began));
            if cursor.rest.is_empty() {
                let bytes = sink
                    .finish(self.rest.end.map_or(TABLE_END, u64::from))
                    .await?;
                sessions.release();
                return Ok(ByteCount(bytes));
            }
            let bytes = sink.finish(part.end.into()).await?;
            if let Some(layer_writer) = &mut layer_writer
                && part.end > self.rest.start
            {
                layer_writer
                    .advance(Some(page_bound(part.end)), ByteCount(bytes))
                    .await?;
            }
            self.rest.start = part.end;
            self.cursor = Some(cursor);
        }
    }

    /// Locks the table. Returns `None` if it is not as planned any more.
    async fn begin_part(
        &mut self,
        sessions: &mut RangeSessions<'_>,
    ) -> Result<Option<Box<PartRead>>, Fault> {
        loop {
            let layout = &self.plan.layout;
            let change = match sessions.open(|session| begin_part(session, layout)).await? {
                OpenOutcome::Reading(transaction) => return Ok(Some(transaction)),
                OpenOutcome::Changed(_, change) => change,
            };
            let may_be_renamed = matches!(change, LayoutChange::Gone | LayoutChange::ColumnNames);
            if !may_be_renamed || self.plan.purpose != ReadPurpose::Base {
                return Ok(None);
            }
            let still_exists = self.follow_rename().await?;
            if !still_exists {
                return Ok(None);
            }
        }
    }

    async fn open_sink<'w>(
        &self,
        layer_writer: Option<&'w mut (dyn LayerWriter + '_)>,
    ) -> Result<PartSink<'w>, Fault> {
        if let (ReadPurpose::Base, Some(layer_writer)) = (self.plan.purpose, layer_writer) {
            let writer = RowWriter::begin(layer_writer, &self.plan.layout).await?;
            return Ok(PartSink::Layer(writer, 0));
        }
        let env = &self.member.env;
        let folder = rows_folder(self.backup, self.relation);
        Ok(PartSink::WorkFiles(Box::new(ExtentSink {
            env: env.clone(),
            extent: folder.begin_extent(self.rest.start.into(), env.entropy.next_u64()),
            digester: self.digester.clone(),
            bytes: 0,
        })))
    }

    async fn read_part(
        &mut self,
        mut transaction: Box<PartRead>,
        sessions: &RangeSessions<'_>,
        sink: &mut PartSink<'_>,
    ) -> Result<(SpanCursor, PartOutcome), Fault> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => {
                SpanCursor::start(
                    transaction.session(),
                    &self.plan,
                    self.rest,
                    &self.member.limits,
                )
                .await?
            }
        };
        let reader = PartReader {
            transaction: &mut transaction,
            sessions,
            plan: &self.plan,
            throttle: &self.member.throttle,
            sink,
        };
        let member = self.member;
        let table = (self.backup.hold, self.relation.id);
        let size = cursor
            .measure_ring_scan()
            .filter(|_| self.plan.purpose == ReadPurpose::Base);
        let part =
            if size.is_some_and(|bytes| member.whole_reads.begin(table, bytes, &member.limits)) {
                let reading = Box::pin(sessions.watch(reader.read_whole(&cursor)));
                let part = tokio::time::timeout(whole_reads::DEADLINE, reading)
                    .await
                    .map_err(|_| {
                        let name = &self.relation.name;
                        Fault::unavailable(format!(
                            "{name} takes too long under one snapshot, and is read in parts"
                        ))
                    })??;
                member.whole_reads.end(table);
                part
            } else {
                sessions.watch(reader.read(&mut cursor)).await?
            };
        // The rows are only valid once the WAL for everything they reflect is flushed.
        let reached = transaction.log_end();
        sessions.finish(transaction).await?;
        if let Some(reached) = reached.filter(|reached| *reached > read_start(self.relation)) {
            leave_read_mark(self.member, self.backup, sessions.primary(), reached).await?;
        }
        Ok((cursor, part))
    }

    /// Updates the plan with the relation's current names. Returns `false` if the relation was dropped.
    async fn follow_rename(&mut self) -> Result<bool, Fault> {
        let session = self.member.control(self.database()).await?;
        let layout = &mut self.plan.layout;
        session
            .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let Some(now) = system_catalog::read_one(&session, layout.oid).await? else {
            return Ok(false);
        };
        self.renames += 1;
        if self.renames > MAX_RENAME_RETRIES {
            return Err(Fault::unavailable(format!(
                "{} keeps being renamed",
                layout.display_name()
            )));
        }
        // Columns are read by name.
        for column in &mut layout.columns {
            if let Some((_, same)) = now.layout.column(column.attnum) {
                column.name.clone_from(&same.name);
            }
        }
        layout.schema = now.layout.schema;
        layout.name = now.layout.name;
        Ok(true)
    }
}
