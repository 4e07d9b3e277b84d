//! Follows the log of one database.
//!
//! # Invariants
//! Each round has three steps, in this order: the segment becomes durable, the coordinators commit
//! its end, and the member may discard its log. The hold is therefore never ahead of the collection.
//! A [lone follower](super::lone) leaves out the second step.
//!
//! # Concurrency
//! The reader in this file queues the segments, and an uploader stores and reports them. The reader
//! waits for each one, unless the store is unreachable. It then goes on into the spool. Complete
//! points are made beside it, and end with its connection. The segments of a quiet database
//! go to the member's [packs](super::quiet_packs) instead.
//!
//! # Crash consistency
//! A follower starts where the collection's segments end. A segment that a stale worker wrote, or
//! that no coordinator heard of, is as true as any other, and the next report covers it.

use futures::future::BoxFuture;
use holdfast_collection::{DatabaseLog, PreparedObject};
use holdfast_format::{SegmentGaps, SegmentPoints, StoredSegment};
use holdfast_source::{LogFollower, LogRound, LoggedFollow};
use holdfast_types::{
    ByteCount, DatabaseName, ErrorCode, Fault, LargeChange, LogReport, Millis, Party, RelationId,
    SegmentId, Timestamp, fail_point,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

use super::data_writer::DataWriter;
use super::gap_times::GapTimes;
use super::log_watch::{LogWatch, WatchedSegment};
use super::points::{PointUpdate, PointWriter, Points};
use super::quiet_streak::QuietStreak;
use super::segment_writer::SegmentWriter;
use super::ticks::next_tick;
use super::upload_queue::UploadQueue;
use super::versions::VersionFollower;
use super::{BaseLayer, FollowedSource, MemberFollower, uploader};
use crate::bounds::{LOGGED_DEADLINE, MANIFEST_DEADLINE, SOURCE_SCAN_DEADLINE};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// The number of gaps that a segment names.
const STORED_GAPS: usize = 100;

/// How long reports repeat a large change. A report may be replaced by the next report before it is
/// sent.
const REPEAT_LARGE_CHANGES: Millis = Millis(10 * 60_000);

/// How long a follower waits for the store before it looks after its connection.
const MAX_UNATTENDED: Duration = Duration::from_millis(500);

/// The interval between two rounds while an application waits for them.
const HURRIED_INTERVAL: Duration = Duration::from_millis(100);

/// The first wait after an error. It doubles up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(15);

/// The state of one database's loop.
struct DatabaseFollower<'a> {
    member: &'a MemberFollower<'a>,
    queue: &'a UploadQueue<'a>,
    watch: &'a LogWatch,
    id: RelationId,
    layers: watch::Receiver<Arc<BaseLayer>>,
    base: Arc<BaseLayer>,
    doing: String,
    /// The report of the last queued segment, which may not be durable yet.
    report: LogReport,
    /// Whether the previous segment was compared with the same layer.
    has_compared: bool,
    gap_times: GapTimes,
    backoff: Duration,
    /// The time of the last segment with changes or a new description.
    changed_at: Timestamp,
    streak: QuietStreak,
    /// The last segment, if only the member's packs have it.
    quiet: Option<BuiltSegment>,
}

/// A segment that is ready to be stored.
struct BuiltSegment {
    segment: WatchedSegment,
    object: PreparedObject,
    report: LogReport,
}

/// The end of a database's collected log after a layer.
struct CollectedEnd {
    log: DatabaseLog,
    timeline: u32,
    /// `None` if no segment continues the layer.
    last: Option<SegmentId>,
    /// That segment's record of complete points.
    points: Option<SegmentPoints>,
}

/// A reader of the log, from where the collection's segments end.
struct LogConnection<'a> {
    follower: Box<dyn LogFollower>,
    writer: SegmentWriter<'a>,
    data: DataWriter<'a>,
    /// The last segment's record of complete points.
    points: Option<SegmentPoints>,
}

/// Follows a database until the chain's newest layer lacks it, and returns its id.
pub(super) async fn follow<'a>(
    member: &'a MemberFollower<'a>,
    id: RelationId,
    mut layers: watch::Receiver<Arc<BaseLayer>>,
) -> Result<RelationId, Halt> {
    let base = Arc::clone(&layers.borrow_and_update());
    let name: DatabaseName = base.databases.get(&id).cloned().unwrap_or_default();
    let doing = format!("following database {}", name.escape_debug());
    let report = LogReport {
        database: name,
        base: base.end,
        end: 0,
        until: base.until,
        written: ByteCount(0),
        gaps: Vec::new(),
        gaps_total: 0,
        needs_layer: false,
        error: None,
        error_kind: None,
        complete_until: None,
        hindrance: None,
        large_changes: Vec::new(),
        open_transaction: None,
    };
    let opening = member.store.log(&base.path, base.member, id);
    let log = member
        .context
        .read(&doing, MANIFEST_DEADLINE, opening)
        .await?;
    let queue = UploadQueue::new(member.context, report.clone());
    let watch = LogWatch::default();
    let mut own = DatabaseFollower {
        member,
        queue: &queue,
        watch: &watch,
        id,
        layers,
        doing,
        report,
        gap_times: GapTimes::new(base.until),
        changed_at: base.until,
        base,
        has_compared: false,
        backoff: FIRST_BACKOFF,
        streak: QuietStreak::default(),
        quiet: None,
    };
    let watching = Box::pin(watch.run(member, &queue, log.clone()));
    let mut uploading = Box::pin(uploader::run(member, &queue, id, log));
    let ended = tokio::select! {
        biased;
        uploaded = &mut uploading => {
            let Err(halt) = uploaded;
            return Err(halt);
        }
        ended = own.run() => ended,
        halt = watching => Err(halt),
    };
    if member.context.stop.is_cancelled() {
        // No write may be in flight when a stopped task releases its lease.
        let Err(_) = uploading.await;
    }
    ended.map(|()| id)
}

impl<'a> DatabaseFollower<'a> {
    /// Reads the log, and retries after errors. If all databases fail, or the store fails for good,
    /// it returns the error. The leader then decides how to continue.
    async fn run(&mut self) -> Result<(), Halt> {
        let member = self.member;
        loop {
            let ended = Box::pin(self.attempt()).await;
            if matches!(ended, Ok(()) | Err(Halt::Failed(_))) {
                self.end_streak().await?;
            }
            let fault = match ended {
                Ok(()) => return self.queue.wait_until_empty().await,
                Err(Halt::Failed(fault)) => fault,
                Err(halt) => return Err(halt),
            };
            // The next attempt starts where the collection ends, and the member may be lost. So
            // nothing else happens until everything that was read is uploaded.
            self.queue.block(fault.message.clone());
            member.draining.fetch_add(1, Ordering::Relaxed);
            let drained = self.queue.wait_until_empty().await;
            member.draining.fetch_sub(1, Ordering::Relaxed);
            drained?;

            let is_of_store = matches!(fault.party, Some(Party::Store(_)));
            // The database or its hold is gone. A new layer drops it, or ends the chain.
            let is_gone = matches!(fault.code, ErrorCode::HistoryGone | ErrorCode::NotFound);
            let report = LogReport {
                needs_layer: is_gone && !is_of_store,
                error_kind: fault.kind.clone(),
                ..self.queue.failure(self.report.clone(), fault.to_string())
            };
            member.report(report).await?;
            let are_all_failing = member.note_attempt(self.id, true, &self.base);
            if are_all_failing || (is_of_store && member.must_end(&fault)) {
                return Err(Halt::Failed(fault));
            }
            member.pause(self.backoff).await?;
            self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Takes over the newest layer. Returns whether it is new.
    fn update_base(&mut self) -> bool {
        let newest = Arc::clone(&self.layers.borrow_and_update());
        if newest.end == self.base.end {
            return false;
        }
        if let Some(name) = newest.databases.get(&self.id) {
            self.report.database.clone_from(name);
        }
        self.report.base = newest.end;
        self.report.gaps.clear();
        self.has_compared = false;
        self.gap_times.rebase(newest.until);
        self.watch.forget_until(newest.until);
        self.base = newest;
        true
    }

    fn is_in_base(&self) -> bool {
        self.base.databases.contains_key(&self.id)
    }

    /// Connects to the member, and runs rounds until an error, or until a layer lacks the database.
    async fn attempt(&mut self) -> Result<(), Halt> {
        self.update_base();
        if !self.is_in_base() {
            return Ok(());
        }
        // An earlier attempt's position may be of another timeline.
        self.queue.take_releasable();
        let LogConnection {
            follower,
            writer,
            data,
            points,
        } = self.connect().await?;
        let points = Points::new(self.member.recovery_point, points);
        let Some(maker) = follower.point_maker(points.newest()) else {
            return self.run_rounds(follower, writer, None).await;
        };
        let sink = PointWriter::new(&points, data, self.id);
        let making = Box::pin(points.run(self.member, self.layers.clone(), maker, sink));
        tokio::select! {
            biased;
            ended = self.run_rounds(follower, writer, Some(&points)) => ended,
            never = making => match never {},
        }
    }

    async fn run_rounds(
        &mut self,
        mut follower: Box<dyn LogFollower>,
        mut writer: SegmentWriter<'_>,
        points: Option<&Points>,
    ) -> Result<(), Halt> {
        let member = self.member;
        let context = self.member.context;

        let clock = &context.shared.env.clock;
        let mut next_quiet_segment = Duration::ZERO;
        loop {
            if self.update_base() {
                if !self.is_in_base() {
                    return Ok(());
                }
                let rebasing = follower.rebase(&self.base.reader);
                context
                    .read(&self.doing, MANIFEST_DEADLINE, rebasing)
                    .await?;
            }
            let began = clock.monotonic();
            if let Some(points) = points {
                points.begin_round();
            }
            let collecting = follower.collect(&mut writer);
            let round = context
                .read(&self.doing, LOGGED_DEADLINE, collecting)
                .await?;
            if !round.is_behind && member.spec.kind.is_logged() {
                context.activity.note_member_clock(round.until, began);
            }
            if let Some(points) = points {
                points.discard_spoilt(&round, |point| follower.confirms(point));
            }
            let adopt = |points: &Points| points.adopt(&round, |point| follower.is_still_at(point));
            let update = points.map_or(PointUpdate::None, adopt);
            let may_wait = self.is_quiet(&round) && !round.is_costly && update == PointUpdate::None;
            if !may_wait || began >= next_quiet_segment {
                if fail_point::is_active("releases-log-early") {
                    follower.confirm(round.end).await?;
                }
                let storing = self.store_round(&round, &mut writer, points, update);
                attend_during(context, &mut *follower, storing).await?;
                next_quiet_segment = next_tick(began, member.cadence.between_points());
            }
            let is_stalled =
                attend_during(context, &mut *follower, self.queue.wait_for_store()).await?;
            if let Some(end) = self.queue.take_releasable() {
                context
                    .read(&self.doing, LOGGED_DEADLINE, follower.confirm(end))
                    .await?;
                self.backoff = FIRST_BACKOFF;
            }
            if !round.is_behind {
                let next = self.time_next_round(began, &round, is_stalled);
                let left = next.saturating_sub(clock.monotonic());
                let pause = Box::pin(wait_for_round(left, points));
                rest(context, &mut *follower, pause).await?;
            }
        }
    }

    /// Returns whether a round only moves the position and the time of the previous segment.
    fn is_quiet(&self, round: &LogRound) -> bool {
        round.is_quiet && !round.is_behind && self.has_compared
    }

    /// Returns when the next round begins, unless a point calls for it sooner.
    fn time_next_round(&self, began: Duration, last: &LogRound, is_stalled: bool) -> Duration {
        let cadence = self.member.cadence;
        if last.is_hurried && !is_stalled {
            return began + HURRIED_INTERVAL;
        }
        if last.is_idle {
            return next_tick(began, cadence.between_idle_rounds());
        }
        // Fewer segments need less of the spool, and are uploaded sooner afterwards.
        let interval = if is_stalled || last.is_costly && last.is_quiet {
            cadence.between_points()
        } else {
            cadence.between_rounds()
        };
        next_tick(began, interval) + cadence.grace()
    }

    /// Finds the end of the collected log, and starts reading there.
    async fn connect(&self) -> Result<LogConnection<'a>, Halt> {
        let end = self.find_end(&self.base).await?;
        if end.last.is_none() {
            match Box::pin(self.connect_before_layer(end.timeline)).await {
                Ok(Some(connection)) => return Ok(connection),
                Ok(None) => {}
                Err(Halt::Failed(fault)) => {
                    tracing::debug!(%fault, "the log before the newest layer is not collected");
                }
                Err(halt) => return Err(halt),
            }
        }
        self.connect_at(&self.base, end).await
    }

    /// Continues a log that ends before the newest layer, because an incremental ran while the follower
    /// was away. The commits in between stay restorable one by one, if the hold still has them.
    async fn connect_before_layer(&self, timeline: u32) -> Result<Option<LogConnection<'a>>, Halt> {
        let member = self.member;
        let context = member.context;
        let parent = self.base.parent.as_ref();
        let Some(parent) = parent.filter(|_| member.spec.kind.is_logged()) else {
            return Ok(None);
        };
        let loading = member.load(parent);
        let earlier = Arc::new(
            context
                .read(&self.doing, MANIFEST_DEADLINE, loading)
                .await?,
        );
        if !earlier.databases.contains_key(&self.id) {
            return Ok(None);
        }
        let end = self.find_end(&earlier).await?;
        if end.last.is_none() || end.timeline != timeline {
            return Ok(None);
        }
        let mut connection = self.connect_at(&earlier, end).await?;
        let rebasing = connection.follower.rebase(&self.base.reader);
        context
            .read(&self.doing, MANIFEST_DEADLINE, rebasing)
            .await?;
        Ok(Some(connection))
    }

    async fn find_end(&self, base: &BaseLayer) -> Result<CollectedEnd, Halt> {
        let member = self.member;
        let listing = async {
            let timeline = match &member.source {
                FollowedSource::Logged(source) => source.timeline(self.id, &base.reader).await?,
                FollowedSource::Versions(_) => 0,
            };
            let log = member.store.log(&base.path, base.member, self.id).await?;
            let log = log.on_timeline(timeline).without_quiet();
            let mut run = log.run_from(base.start, None).await?;
            self.watch.add_found(&run);
            self.watch.forget_until(self.base.until);
            let last = run.pop();
            let points = match last {
                Some(last) if member.spec.kind.is_logged() => read_points(&log, last).await?,
                _ => None,
            };
            Ok(CollectedEnd {
                log,
                timeline,
                last,
                points,
            })
        };
        member
            .context
            .read(&self.doing, MANIFEST_DEADLINE, listing)
            .await
    }

    /// Starts reading at the end of the collected log after `base`.
    async fn connect_at(
        &self,
        base: &Arc<BaseLayer>,
        end: CollectedEnd,
    ) -> Result<LogConnection<'a>, Halt> {
        let member = self.member;
        let context = member.context;
        let CollectedEnd {
            log,
            timeline,
            last,
            points,
        } = end;
        let start = last.map_or(base.start, |last| last.end);
        let until = last.map_or(base.until, |last| last.until.max(base.until));
        let target = member.spec.target.clone();
        let follower: Box<dyn LogFollower> = match &member.source {
            FollowedSource::Logged(source) => {
                let request = LoggedFollow {
                    hold: member.hold,
                    target,
                    options: member.spec.options.clone(),
                    database: self.id,
                    start,
                    idle_after: context.shared.config.idle_after,
                };
                let connecting = source.follow(&request, &base.reader);
                context
                    .read(&self.doing, SOURCE_SCAN_DEADLINE, connecting)
                    .await?
            }
            FollowedSource::Versions(source) => {
                let bases = (Arc::clone(base), self.layers.clone());
                let collected = last.map(|last| last.end);
                Box::new(VersionFollower::new(
                    Arc::clone(source),
                    target,
                    bases,
                    collected,
                ))
            }
        };
        let data = DataWriter {
            context,
            queue: self.queue,
            log,
            sequence: Arc::clone(&member.sequence),
        };

        let owner = (base.member, self.id, timeline);
        Ok(LogConnection {
            follower,
            writer: SegmentWriter::new(data.clone(), owner, (start, until)),
            data,
            points,
        })
    }

    /// Queues the segment that ends with a round, or offers it for the member's next pack.
    async fn store_round(
        &mut self,
        round: &LogRound,
        writer: &mut SegmentWriter<'_>,
        points: Option<&Points>,
        update: PointUpdate,
    ) -> Result<(), Halt> {
        let member = self.member;
        let has_same_log = writer.is_unchanged(round);
        if !has_same_log {
            self.changed_at = round.until;
        }
        let is_unchanged = has_same_log
            && self.is_quiet(round)
            && update != PointUpdate::Changed
            && points.is_some_and(|points| !points.has_objects());
        if !is_unchanged {
            self.end_streak().await?;
        }
        if let Some(last) = &self.quiet {
            writer.replace(last.segment.id);
        }
        let has_new_point = update == PointUpdate::Later;
        let quiet_for = Duration::from(round.until.since(self.changed_at));
        let may_share = quiet_for >= member.context.shared.config.idle_after
            && self.streak.may_share(round, has_new_point, member.cadence);
        let point = points.and_then(Points::newest).map(|point| point.time);
        let built = self.build_segment(round, writer, points).await?;
        if may_share && self.queue.is_empty() && member.quiet.is_ready_for(self.id) {
            let stored = StoredSegment {
                database: self.id,
                id: built.segment.id,
                bytes: built.object.1.clone(),
            };
            member.quiet.offer(stored, built.report.clone());
            self.quiet = Some(built);
            return Ok(());
        }
        if is_unchanged {
            self.streak.add_own(round, point);
        }
        self.quiet = None;
        self.queue_segment(built).await
    }

    /// Makes the last quiet segment the database's own, because no other will replace it.
    async fn end_streak(&mut self) -> Result<(), Halt> {
        self.streak = QuietStreak::default();
        match self.quiet.take() {
            Some(last) => self.queue_segment(last).await,
            None => Ok(()),
        }
    }

    async fn queue_segment(&self, built: BuiltSegment) -> Result<(), Halt> {
        self.member.quiet.withdraw(self.id);
        let BuiltSegment {
            segment,
            object,
            report,
        } = built;
        self.queue.push(object, Some((segment.id, report))).await?;
        self.watch.add(segment);
        Ok(())
    }

    async fn build_segment(
        &mut self,
        round: &LogRound,
        writer: &mut SegmentWriter<'_>,
        points: Option<&Points>,
    ) -> Result<BuiltSegment, Halt> {
        self.member.note_attempt(self.id, false, &self.base);
        let mut gaps = self.gap_times.gaps(round);
        let stored = SegmentGaps {
            base: self.base.end,
            first: gaps.iter().take(STORED_GAPS).cloned().collect(),
            total: gaps.len() as u64,
        };
        let of_points = points.map(Points::take_for_segment);
        let (watched, object) = writer.finish(round, stored, of_points).await?;
        let segment = watched.id;
        let newest_point = points.and_then(Points::newest).map(|point| point.time);
        let hindrance = points.and_then(|points| points.hindrance(self.base.until, segment.until));

        self.gap_times.record(round, &gaps, segment.until);
        if let Some(points) = points {
            points.add_remedies(&mut gaps);
        }
        let large_changes = &mut self.report.large_changes;
        LargeChange::merge(large_changes, &round.large_changes);
        large_changes.retain(|change| {
            round.large_changes.contains(change)
                || segment.until.since(change.time) < REPEAT_LARGE_CHANGES
        });
        self.report = LogReport {
            end: segment.end,
            until: segment.until,
            complete_until: newest_point.or(self.report.complete_until),
            hindrance: if gaps.is_empty() { None } else { hindrance },
            gaps_total: gaps.len() as u64,
            gaps,
            needs_layer: round.needs_layer,
            open_transaction: round.open_transaction.clone(),
            ..self.report.clone()
        };
        self.has_compared = true;
        Ok(BuiltSegment {
            segment: watched,
            object,
            report: self.report.clone(),
        })
    }
}

/// Looks after a follower's connection while `work` waits for the store or the spool. Neither may keep it
/// from giving way.
async fn attend_during<T>(
    context: &TaskContext,
    follower: &mut dyn LogFollower,
    work: impl Future<Output = Result<T, Halt>>,
) -> Result<T, Halt> {
    let mut work = Box::pin(work);
    loop {
        if let Ok(done) = tokio::time::timeout(MAX_UNATTENDED, &mut work).await {
            return done;
        }
        rest(context, follower, Box::pin(async {})).await?;
    }
}

async fn rest(
    context: &TaskContext,
    follower: &mut dyn LogFollower,
    pause: BoxFuture<'_, ()>,
) -> Result<(), Halt> {
    let rested = context.stop.run_until_cancelled(follower.rest(pause)).await;
    rested.ok_or(Halt::Stopped)?.map_err(Halt::Failed)
}

/// Returns what a segment records about complete points. Without it, points only start afresh.
async fn read_points(log: &DatabaseLog, id: SegmentId) -> Result<Option<SegmentPoints>, Fault> {
    match log.segment(&id).await {
        Ok(segment) => Ok(segment.points),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) => Ok(None),
    }
}

/// Waits for some time, or for a new point.
async fn wait_for_round(time: Duration, points: Option<&Points>) {
    match points {
        Some(points) => drop(tokio::time::timeout(time, points.wait_for_new()).await),
        None => tokio::time::sleep(time).await,
    }
}
