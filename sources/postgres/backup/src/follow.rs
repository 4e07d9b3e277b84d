//! Follows the change log of one database.
//!
//! Each round picks an end position, reads the changes up to it, and then describes the database.
//! Definitions are not in the change log. If the description equals a layer's, nothing was altered
//! between that layer and the round's end, so the log is all that happened.

mod alerts;
mod clock_watch;
mod ddl_watch;
mod deletion_window;
mod feed;
pub(crate) mod followed_server;
pub(crate) mod idle;
mod kept_tables;
mod last_changes;
pub(crate) mod line_watch;
pub(crate) mod lock_signs;
mod observer;
mod oldest_writer;
mod partition_watch;
pub(crate) mod removals;
mod resting;
pub(crate) mod seats;
pub(crate) mod shared_look;
mod stream_guard;
pub(crate) mod summaries;
mod transport;
mod unreadable_tables;
mod visibility;
pub(crate) mod waiting_backup;
mod window_writer;

use async_trait::async_trait;
use futures::future::BoxFuture;
use holdfast_postgres_layer::catalog::{DatabaseCatalog, from_json, split_relation_id, to_json};
use holdfast_postgres_layer::description::{Description, Details};
use holdfast_postgres_layer::gaps::{BaseState, GapReport};
use holdfast_postgres_layer::revisions::LogMoment;
use holdfast_postgres_log::changes::{Transaction, wait_until_flushed};
use holdfast_postgres_log::hold;
use holdfast_postgres_log::snapshot::{clock, log_end};
use holdfast_postgres_log::standby::read_log_time;
use holdfast_postgres_server::hurry::is_hurried;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::throttle::Connections;
use holdfast_source::{LayerReader, LogFollower, LogRound, LogSink, LoggedFollow, PointMaker};
use holdfast_types::{CompletePoint, Fault, RelationId, Target, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::PostgresMember;
use crate::point::DatabasePoints;
use crate::rollback::{ChainTip, SlotWatch, check_history, read_start_time};
use alerts::AlertCandidates;
use clock_watch::ClockWatch;
use ddl_watch::{DdlWatch, InheritedSegment};
use feed::Feed;
use followed_server::FollowedServer;
use kept_tables::{KeptScope, KeptTables};
use line_watch::{LineWatch, SharedLines};
use observer::{DigestedSnapshot, Observer};
use oldest_writer::OldestWriter;
use removals::{RemovalEnds, Removals, SharedRemovals};
use resting::{IdleRound, StillRounds};
use seats::Seat;
use summaries::Summaries;
use unreadable_tables::UnreadableTables;
use visibility::{OpenWriters, wait_for_logged};
use window_writer::RoundSummary;

/// The number of times that one round reads the log at most. It reads again after it finds DDL, because
/// that commit, and the last changes of a dropped table, may follow the end that it chose before. It also
/// does if a partition may have gone since that end.
const MAX_READS: u32 = 3;

/// The tables of [`Description::unusable`], which a follower shares with its maker of points.
pub(crate) type UnusableTables = Arc<Mutex<BTreeMap<Oid, WalPosition>>>;

/// Follows one database over a control session and a feed. See [`seats`] for how long it keeps them.
struct Follower {
    request: LoggedFollow,
    server: FollowedServer,
    base: BaseState,
    /// `None` for a visitor, which is a follower that connects anew for each round.
    seated: Option<Seated>,
    /// When a round last had something to store.
    busy_at: Duration,
    /// When the database last needed a stream.
    stream_needed_at: Duration,
    /// Whether the follower's session [claims](idle) the slot, and reads it without a stream.
    has_claim: bool,
    /// Whether an application waited for the last round.
    is_hurried: bool,
    /// Whether the last round had changes of rows.
    was_written: bool,
    /// When a seated follower last renewed its lock on the database.
    locked_at: Duration,
    /// The time of the first of the last quiet rounds.
    quiet_since: Option<Timestamp>,
    still: Option<StillRounds>,
    idle: Option<IdleRound>,
    /// How far a visitor may advance the slot in its next round.
    confirmed: Option<WalPosition>,
    feed: Feed,
    observer: Observer,
    kept: KeptTables,
    summaries: Summaries,
    writers: OpenWriters,
    /// The end of the previous round.
    position: WalPosition,
    /// See [`Details::reached_at`].
    reached_at: Option<Timestamp>,
    /// See [`Details::last_commit`].
    last_commit: Option<Transaction>,
    /// When the server was started, by its own clock.
    server_started_at: Timestamp,
    slot_watch: SlotWatch,
    clock_watch: ClockWatch,
    oldest_writer: OldestWriter,
    /// The gaps, until the description or the base changes.
    gaps: Option<GapReport>,
    unreadable: UnreadableTables,
    /// Whether a table may have lost its replica identity, and still be published.
    must_unpublish: bool,
    unusable: UnusableTables,
    removals: SharedRemovals,
    lines: SharedLines,
    alerts: AlertCandidates,
    /// See [`LogRound::spoilt_until`].
    spoilt_until: Option<Timestamp>,
}

/// What a follower with a seat keeps between its rounds.
struct Seated {
    session: Session,
    seat: Seat,
}

/// See [`holdfast_source::LoggedSource::timeline`].
pub(crate) async fn timeline(
    member: &PostgresMember,
    database: RelationId,
    layer_reader: &dyn LayerReader,
) -> Result<u32, Fault> {
    let base = BaseState::read(&member.env, database, layer_reader).await?;
    Ok(base.catalog.timeline)
}

/// See [`holdfast_source::LoggedSource::follow`].
pub(crate) async fn start(
    member: &PostgresMember,
    request: &LoggedFollow,
    layer_reader: &dyn LayerReader,
) -> Result<Box<dyn LogFollower>, Fault> {
    let base = BaseState::read(&member.env, request.database, layer_reader).await?;
    let database = split_relation_id(request.database).0;
    let names = member.hold_names(request.hold, database)?;
    let mut position = WalPosition(request.start);
    if !base.catalog.continues {
        // The request starts where the layer's first database ends. This database has all commits up to
        // its own end, and the full may have moved its slot that far.
        position = position.max(base.catalog.end);
    }
    let log = layer_reader.whole_log();
    let tip = Box::pin(ChainTip::read(&base.catalog, log.as_deref())).await?;
    let inherited = Box::pin(read_last_segment(&base.catalog, layer_reader)).await;
    let mut lines = LineWatch::default();
    let mut latest_time = base.catalog.ended_at;
    if let Some(last) = &inherited {
        latest_time = latest_time.max(last.end.time);
        lines.samples.add_all(last.misfit_lines.iter().cloned());
    }
    let inherited = inherited.filter(|_| base.catalog.plugin().prints_text());
    let unusable = inherited
        .as_ref()
        .map(|last| last.description.unusable.clone());
    let removal_ends = match &inherited {
        Some(last) if last.end.end >= position => last.removal_ends.clone(),
        _ => RemovalEnds::new(),
    };
    let ddl = DdlWatch::new(&base.catalog, inherited);
    let _visit = member.seats.visit().await?;
    let session = member
        .control(&base.catalog.facts.name)
        .await?
        .keeping_plans();
    let server = FollowedServer::of(member, &session, &base.catalog).await?;
    check_history(member, &session, &base.catalog, log.as_deref()).await?;
    let clock_watch = Box::pin(ClockWatch::start(
        &session,
        names.slot.as_str(),
        latest_time,
    ))
    .await?;
    let server_started_at = read_start_time(&session).await?;
    let seat = member.seats.take(Connections::read(&session).await?);
    server.set_seated(seat.is_some());
    let feed = Box::pin(Feed::open(
        &server,
        &session,
        &base.catalog,
        names.clone(),
        position,
        true,
    ))
    .await?;
    Ok(Box::new(Follower {
        slot_watch: SlotWatch::new(names.slot.clone()),
        observer: Observer::new(&base.catalog, names, request.options.globals, ddl),
        kept: KeptTables::default(),
        summaries: Summaries::new(position),
        alerts: AlertCandidates::new(base.catalog.ended_at),
        lines: Arc::new(Mutex::new(lines)),
        request: request.clone(),
        server,
        base,
        seated: seat.map(|seat| Seated { session, seat }),
        busy_at: member.env.clock.monotonic(),
        stream_needed_at: member.env.clock.monotonic(),
        has_claim: false,
        is_hurried: false,
        was_written: false,
        locked_at: member.env.clock.monotonic(),
        quiet_since: None,
        still: None,
        idle: None,
        confirmed: None,
        feed,
        writers: OpenWriters::default(),
        position,
        reached_at: None,
        last_commit: tip.last_commit,
        server_started_at,
        clock_watch,
        oldest_writer: OldestWriter::default(),
        gaps: None,
        unreadable: UnreadableTables::default(),
        must_unpublish: false,
        unusable: Arc::new(Mutex::new(unusable.unwrap_or_default())),
        removals: Arc::new(Mutex::new(Removals::new(position, removal_ends))),
        spoilt_until: None,
    }))
}

/// Reads what an earlier follower has found since the newest layer.
async fn read_last_segment(
    base: &DatabaseCatalog,
    layer_reader: &dyn LayerReader,
) -> Option<InheritedSegment> {
    let log = layer_reader.whole_log()?;
    let reading = async {
        let database = base.relation_id(Oid(0));
        let mut segments = log.segments(database, base.timeline, base.end.0).await?;
        let Some(last) = segments.pop() else {
            return Ok(None);
        };
        let (description, details) = log.description(database, last).await?;
        let details: Details = from_json(&details)?;
        Ok(Some(InheritedSegment {
            description: Description::decode(&description)?,
            snapshot: details.snapshot,
            removal_ends: details.removal_ends,
            misfit_lines: details.misfit_lines,
            end: LogMoment {
                end: WalPosition(last.end),
                time: last.until,
            },
        }))
    };
    // A restore finds an unusable change itself. An unreachable store must not stop the follower.
    reading.await.unwrap_or_else(|fault: Fault| {
        tracing::warn!(%fault, "cannot read the last segment's description");
        None
    })
}

/// Takes the tables that lost their replica identity out of the publication, because the application
/// cannot update them there. Returns `false` if one is locked.
async fn unpublish_unidentified(session: &Session, base: &DatabaseCatalog) -> Result<bool, Fault> {
    let Some(state) = base.hold.as_ref().filter(|hold| hold.publication.is_some()) else {
        return Ok(true);
    };
    let unpublishing = hold::unpublish_unidentified(session, &state.names.publication);
    match Box::pin(session.waiting_briefly(unpublishing)).await? {
        Err(fault) if fault.is_retryable() => return Ok(false),
        Err(fault) => tracing::warn!(%fault, "cannot unpublish a table without a replica identity"),
        Ok(_) => {}
    }
    Ok(true)
}

/// How far a read of the log got.
struct ReadEnd {
    /// The server's time before the end was chosen.
    now: Timestamp,
    end: WalPosition,
    is_behind: bool,
    /// The position before which all commits are visible.
    visible_before: WalPosition,
    /// A snapshot from before the read that sees all of its commits, if no definition had changed by then.
    unchanged_at: Option<DigestedSnapshot>,
}

impl Follower {
    /// Reads the log to its current end, or for one step. Waits until those commits are visible.
    async fn read_log(
        &mut self,
        session: &Session,
        sink: &mut dyn LogSink,
        read: &mut RoundSummary,
    ) -> Result<ReadEnd, Fault> {
        // Read the clock first, so that every commit acknowledged by then precedes the end.
        let now = read_log_time(session).await?;
        self.clock_watch.check_reading(now)?;
        let server_end = log_end(session).await?.max(self.position);
        if server_end > self.position || self.reached_at.is_none() {
            self.reached_at = Some(clock(session).await?);
        }
        let open = hold::writers(session).await?;
        let monotonic = self.server.member.env.clock.monotonic();
        self.oldest_writer.update(&open, monotonic);
        let open: BTreeSet<u32> = open.iter().map(|writer| writer.xid).collect();
        self.writers.update(server_end, &open);
        // Unflushed log can be lost in a crash, and other records then take its positions.
        wait_until_flushed(session, server_end).await?;

        let mut before = None;
        if let Some(decoder) = &mut self.feed.decoder
            && server_end > self.position
        {
            let scope = KeptScope {
                target: &self.request.target,
                base: &self.base.catalog,
            };
            decoder.check_origins(session).await?;
            let snapshot = self.observer.begin_snapshot(&self.server, session).await?;
            Box::pin(self.kept.update(session, &snapshot.digest, scope, decoder)).await?;
            before = Some(snapshot);
        }
        let reading = self
            .feed
            .read(session, self.position..server_end, &open, sink, read);
        let end = Box::pin(reading).await?;
        let window = std::mem::replace(&mut self.position, end)..end;
        self.last_commit = self.last_commit.max(read.last_commit);
        let mut unusable = BTreeSet::new();
        if let Some(decoder) = &mut self.feed.decoder {
            unusable = std::mem::take(&mut decoder.unusable);
            for transaction in decoder.take_empty(&window) {
                read.commits.add_empty(transaction);
            }
        }
        let removal_ends = std::mem::take(&mut read.removal_ends);
        let has_new_removal = self.removals.lock().add(removal_ends);
        let has_new_table = self.add_unusable(unusable.into_iter().map(|table| (table, end)));
        if has_new_removal || has_new_table {
            self.spoilt_until = Some(clock(session).await?);
        }
        let unchanged_at = before.filter(|snapshot| {
            let mut committed = read.open_committed.iter();
            self.observer.describes(snapshot) && committed.all(|xid| snapshot.ids.sees(*xid))
        });
        let remaining = if let Some(snapshot) = &unchanged_at {
            open.into_iter()
                .filter(|xid| !snapshot.ids.sees(*xid))
                .collect()
        } else {
            let waiting = Box::pin(wait_for_logged(session, open, &read.open_committed));
            self.feed.keep_alive_during(waiting).await??
        };
        let samples = std::mem::take(&mut read.lines).finish();
        self.lines.lock().samples.add_all(samples);
        Ok(ReadEnd {
            now,
            end,
            is_behind: end < server_end,
            visible_before: self.writers.visible_before(&remaining),
            unchanged_at,
        })
    }

    /// Records tables that have an unusable change before some position. Returns whether the log has
    /// covered one of them so far.
    fn add_unusable(&mut self, tables: impl IntoIterator<Item = (Oid, WalPosition)>) -> bool {
        let mut unusable = self.unusable.lock();
        let mut is_new = false;
        for (table, end) in tables {
            let known = unusable.entry(table).or_default();
            is_new |= *known <= self.base.catalog.end;
            *known = end.max(*known);
        }
        self.observer.set_unusable(&unusable);
        is_new
    }

    /// Reads the log, and describes the database.
    async fn run_round(
        &mut self,
        session: &Session,
        sink: &mut dyn LogSink,
    ) -> Result<LogRound, Fault> {
        let mut read = RoundSummary {
            alerts: std::mem::take(&mut self.alerts),
            ..RoundSummary::default()
        };
        let mut reads = 0;
        read.alerts.rule = self.request.options.alert_rows;
        let read_end = loop {
            Box::pin(self.observer.partitions.begin_read(session)).await?;
            let read_end = Box::pin(self.read_log(session, sink, &mut read)).await?;
            let scope = KeptScope {
                target: &self.request.target,
                base: &self.base.catalog,
            };
            let describing =
                Box::pin(
                    self.observer
                        .describe(&self.server, session, scope, &read_end),
                );
            let has_ddl = self.feed.keep_alive_during(describing).await??;
            reads += 1;
            let is_unsteady = Box::pin(self.observer.partitions.poll(session)).await?;
            if !(has_ddl || is_unsteady) || read_end.is_behind || reads == MAX_READS {
                break read_end;
            }
        };
        let renamed = self
            .lines
            .lock()
            .find_hidden_renames(&self.base.catalog, self.observer.description());
        let has_new_table = self.add_unusable(renamed);
        if has_new_table {
            self.spoilt_until = Some(clock(session).await?);
        }
        let base = &self.base.catalog;
        let ddl = &mut self.observer.ddl;
        let finding = Box::pin(ddl.find_rewrites(session, base, &read.commits, read_end.end));
        self.feed.keep_alive_during(finding).await??;
        let changes = &mut self.feed.last_changes;
        let ending = self
            .observer
            .end_round(session, base, &read_end, &changes.times, &mut read);
        let observation = Box::pin(ending).await?;
        let relations = &self.observer.description().schema.relations;
        changes.end_round(|table| relations.contains_key(&table));

        self.must_unpublish |= observation.has_new_description;
        if self.must_unpublish {
            self.must_unpublish = !Box::pin(unpublish_unidentified(session, base)).await?;
        }
        if observation.has_new_description {
            self.gaps = None;
        }
        let gaps = match self.gaps.take() {
            Some(gaps) => gaps,
            None => {
                let mut gaps =
                    GapReport::of(&self.base, self.observer.description(), &self.request)?;
                if self.request.target == Target::Source {
                    let closed = self.observer.closed_databases();
                    gaps.add_closed_databases(&self.base, self.observer.description(), closed)?;
                }
                let adding = self
                    .unreadable
                    .add_to(&mut gaps, session, &self.request.target, base);
                self.feed.keep_alive_during(Box::pin(adding)).await??;
                gaps
            }
        };
        let until = if read_end.is_behind {
            // A restore as of an earlier time stops before a commit of this round, and so needs
            // none of the unread log.
            Timestamp::from_micros(read.latest.as_micros().saturating_sub(1))
        } else {
            read_end.now
        };
        let mut summary = read.changes;
        let mut details = observation.details;
        summary
            .stand_ins
            .append(&mut self.summaries.of_points.lock());
        for stand_in in &summary.stand_ins {
            read.alerts.add(stand_in);
        }
        for migration in &summary.migrations {
            read.alerts.add_single(&migration.transaction);
        }
        let large_changes = Box::pin(read.alerts.judge(session, until)).await?;
        self.alerts = read.alerts;
        details.rollup = self
            .summaries
            .roll_up(summary.clone(), self.position, until);
        let is_hurried = is_hurried(session).await?;
        self.is_hurried = is_hurried;
        self.was_written = read.transactions > 0;
        let is_quiet = read.transactions == 0
            && !is_hurried
            && large_changes.is_empty()
            && observation.is_unchanged
            && summary.stand_ins.is_empty()
            && summary.migrations.is_empty()
            && !self.observer.ddl.is_open()
            && details.rollup.is_none()
            && !read_end.is_behind
            && !waiting_backup::is_awaited(session).await?;
        self.quiet_since = is_quiet.then(|| self.quiet_since.unwrap_or(until));
        details.quiet_since = self.quiet_since;
        details.removal_ends = self.removals.lock().list_ends(&self.base.catalog);
        details.summary = Some(summary);
        let description = self.observer.description();
        let misfits = self.lines.lock().list_misfits(base, description);
        details.misfit_lines = self.lines.lock().pass_on(misfits);
        details.last_commit = self.last_commit;
        details.reached_at = self.reached_at;
        let monotonic = self.server.member.env.clock.monotonic();
        let open_transaction = self.oldest_writer.find_long(monotonic);
        let round = LogRound {
            end: self.position.0,
            until,
            is_behind: read_end.is_behind,
            is_quiet,
            is_idle: false,
            is_costly: !self.server.is_seated(),
            is_hurried,
            description: observation.description,
            details: to_json(&details)?,
            gaps: gaps.list_with_sequences(&self.base, description, &details),
            dropped: self.observer.dropped(),
            spoilt_until: self.spoilt_until,
            needs_layer: gaps.needs_layer,
            open_transaction: open_transaction.filter(|_| gaps.lacks_database),
            large_changes,
        };
        self.gaps = Some(gaps);
        Ok(round)
    }

    /// Connects to the slot anew, in the way that the follower's seat allows.
    async fn reopen_feed(&mut self, session: &Session) -> Result<(), Fault> {
        let member = &self.server.member;
        let base = &self.base.catalog;
        let names = member.hold_names(self.request.hold, base.database)?;
        self.feed = Box::pin(Feed::open(
            &self.server,
            session,
            base,
            names,
            self.position,
            !self.has_claim,
        ))
        .await?;
        self.kept.forget_digest();
        Ok(())
    }

    /// Runs a round, and then keeps the seat unless it is needed elsewhere.
    async fn run_seated(
        &mut self,
        seated: Seated,
        sink: &mut dyn LogSink,
    ) -> Result<LogRound, Fault> {
        if let Some(round) = Box::pin(self.repeat_round(&seated.session)).await? {
            self.seated = Some(seated);
            return Ok(round);
        }
        if self.server.is_seated() {
            Box::pin(self.choose_transport(&seated.session)).await?;
        }
        let mut round = Box::pin(self.run_round(&seated.session, sink)).await?;
        let member = &self.server.member;
        let now = member.env.clock.monotonic();
        if self.is_busy(&round) {
            self.busy_at = now;
        }
        let must_leave = if self.server.is_seated() {
            let connections = Connections::read(&seated.session).await?;
            member.seats.must_leave(connections, self.busy_at, now)
        } else {
            true
        };
        if must_leave {
            self.server.set_seated(false);
            self.reopen_feed(&seated.session).await?;
            self.still = None;
            self.has_claim = false;
            drop(seated.seat);
        } else {
            Box::pin(self.become_idle(&seated.session, &mut round)).await?;
            self.seated = Some(seated);
        }
        Ok(round)
    }

    /// Connects for one round. A busy database stays if there is a seat.
    async fn visit(&mut self, sink: &mut dyn LogSink) -> Result<LogRound, Fault> {
        if let Some(round) = self.repeat_visit().await {
            return Ok(round);
        }
        let member = self.server.member.clone();
        let _visit = member.seats.visit().await?;
        let session = self.server.connect(Purpose::Control).await?;
        let connections = Connections::read(&session).await?;
        connections.check_available(&session, 0)?;
        self.observer.forget_session();
        self.slot_watch.check(&session).await?;
        if let Some(upto) = self.confirmed.take() {
            match self.feed.confirm(&session, upto).await {
                // A backup may be reading the slot.
                Err(fault) if fault.is_retryable() => self.confirmed = Some(upto),
                confirmed => confirmed?,
            }
            self.slot_watch.check(&session).await?;
        }
        let mut round = Box::pin(self.run_round(&session, sink)).await?;
        if !self.is_busy(&round) {
            Box::pin(self.become_idle(&session, &mut round)).await?;
            return Ok(round);
        }
        self.still = None;
        self.stream_needed_at = member.env.clock.monotonic();
        self.busy_at = member.env.clock.monotonic();
        match member.seats.take(connections) {
            Some(seat) => {
                self.server.set_seated(true);
                self.reopen_feed(&session).await?;
                self.seated = Some(Seated { session, seat });
            }
            None => member.seats.ask(self.busy_at),
        }
        Ok(round)
    }

    /// Whether the database deserves a seat. Partitions can only be watched over a standing connection.
    fn is_busy(&self, round: &LogRound) -> bool {
        !round.is_quiet || !self.observer.description().schema.partitions.is_empty()
    }
}

#[async_trait]
impl LogFollower for Follower {
    async fn rebase(&mut self, layer_reader: &dyn LayerReader) -> Result<(), Fault> {
        let env = self.base.env.clone();
        let reading = Box::pin(BaseState::read(&env, self.request.database, layer_reader));
        let base = match &self.seated {
            Some(seated) => {
                self.feed
                    .rest(&self.server, &seated.session, reading)
                    .await??
            }
            None => reading.await?,
        };
        if base.catalog.timeline != self.base.catalog.timeline {
            let message = "the chain continues on a promoted standby";
            return Err(Fault::unavailable(message));
        }
        // Only a new connection checks that a restarted server still has the layer's history.
        if base.catalog.end > self.position
            && self.server_started_at > ChainTip::of_layer(&base.catalog).reached_at
        {
            return Err(Fault::unavailable(
                "the server was restarted after the last backup",
            ));
        }
        let has_lag = base
            .catalog
            .relations
            .iter()
            .any(|entry| entry.standing.lag.is_some());
        // The segment that reaches the new layer may still be to come, and needs the revisions
        // since the old layer.
        if let Some(revisions) = &mut self.observer.ddl.revisions
            && self.base.catalog.end < base.catalog.end
        {
            revisions.forget_before(self.base.catalog.end);
        }
        self.removals.lock().forget_before(self.base.catalog.end);
        let earlier_end = self.base.catalog.end;
        self.lines.lock().samples.forget_before(earlier_end);
        self.base = base;
        self.still = None;
        if has_lag
            && self.idle.is_none()
            && let Some(seated) = self.seated.take()
        {
            // A new WAL sender has no old names in its caches.
            self.reopen_feed(&seated.session).await?;
            self.seated = Some(seated);
        }
        self.kept.forget_digest();
        self.gaps = None;
        Ok(())
    }

    fn point_maker(&self, previous: Option<CompletePoint>) -> Option<Box<dyn PointMaker>> {
        let server = self.server.clone();
        let request = self.request.clone();
        let changes = Arc::clone(&self.summaries.of_points);
        Some(Box::new(DatabasePoints::new(
            server,
            request,
            previous,
            changes,
            Arc::clone(&self.unusable),
            Arc::clone(&self.removals),
            Arc::clone(&self.lines),
        )))
    }

    async fn collect(&mut self, sink: &mut dyn LogSink) -> Result<LogRound, Fault> {
        match self.seated.take() {
            Some(seated) => Box::pin(self.run_seated(seated, sink)).await,
            None => Box::pin(self.visit(sink)).await,
        }
    }

    fn confirms(&self, point: &CompletePoint) -> bool {
        self.lines.lock().confirms_point(WalPosition(point.end))
    }

    fn is_still_at(&self, point: &CompletePoint) -> bool {
        self.idle
            .as_ref()
            .is_some_and(|idle| idle.has_state_of(point))
    }

    async fn rest(&mut self, pause: BoxFuture<'_, ()>) -> Result<(), Fault> {
        match self.seated.take() {
            Some(seated) => {
                Box::pin(self.rest_seated(&seated.session, pause)).await?;
                self.seated = Some(seated);
            }
            None => self.rest_visitor(pause).await,
        }
        Ok(())
    }

    async fn confirm(&mut self, end: u64) -> Result<(), Fault> {
        match &self.seated {
            Some(seated) => self.feed.confirm(&seated.session, WalPosition(end)).await,
            None => {
                self.confirmed = Some(WalPosition(end));
                Ok(())
            }
        }
    }
}
