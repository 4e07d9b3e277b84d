//! The contract for following a member's log between layers.
//!
//! The source reads the log and describes the database. The worker stores both as a *segment*,
//! has the coordinators commit its end, and only then lets the source release the log. Only the
//! source understands the bytes.

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use holdfast_types::{
    BackupOptions, CompletePoint, Fault, HoldId, LargeChange, OpenTransaction, RelationId,
    SegmentId, Target, Timestamp,
};
use std::fmt::Debug;
use std::time::Duration;

use crate::logged::LayerReader;
use crate::point::PointMaker;

/// A request to follow one database.
#[derive(Debug, Clone)]
pub struct LoggedFollow {
    /// The chain's hold.
    pub hold: HoldId,
    /// The chain's target.
    pub target: Target,
    /// The options of the chain's backups.
    pub options: BackupOptions,
    /// The database's relation in the chain's layers.
    pub database: RelationId,
    /// The position from which changes are needed. The chain has all earlier ones.
    pub start: u64,
    /// How long the member must write nothing before rounds [are idle](LogRound::is_idle).
    pub idle_after: Duration,
}

/// Receives a round's changes, in order. The bytes may be split anywhere.
#[async_trait]
pub trait LogSink: Send {
    /// Appends bytes. After an error, the caller must stop.
    async fn write(&mut self, bytes: Bytes) -> Result<(), Fault>;
}

/// The result of reading the log once.
#[derive(Debug, Clone, Default)]
pub struct LogRound {
    /// The exclusive end. The member has flushed its log up to here, and the sink has received all
    /// transactions that committed between the previous round's end and this one.
    pub end: u64,
    /// A time by the member's clock. Every commit that was acknowledged by then precedes `end`.
    pub until: Timestamp,
    /// Whether the member has more log, so that the next round should start at once.
    pub is_behind: bool,
    /// Whether nothing changed in the database, and no backup waits for the log. The round then
    /// only moves the position and time, and need not be stored.
    pub is_quiet: bool,
    /// Whether the whole member has long written nothing. The follower then ends its rest at the next
    /// write, so rounds can be rarer.
    pub is_idle: bool,
    /// Whether the follower connects anew for each round and each point. It then makes no round that
    /// need not be stored, and no point that the log makes needless.
    pub is_costly: bool,
    /// Whether an application waits for this log, as in a cutover. Rounds and points then follow
    /// each other without a rest.
    pub is_hurried: bool,
    /// The database's definitions as of a moment after `end`. They are stored only if they differ
    /// from the previous round's.
    pub description: Bytes,
    /// The part of the description that changes often.
    pub details: Bytes,
    /// The objects that the log cannot restore, each with the reason. Unreadable tables come
    /// first, and then those that a new layer would cover.
    pub gaps: Vec<(String, String)>,
    /// The objects that were dropped in this round, each with the last time that still restores it.
    /// Other new gaps begin where the previous round ended.
    pub dropped: Vec<(String, Timestamp)>,
    /// The complete points up to this time may rely on a change that cannot be used. Those that no
    /// segment names yet are discarded.
    pub spoilt_until: Option<Timestamp>,
    /// Whether a new layer would close a gap.
    pub needs_layer: bool,
    /// If the chain lacks a new database, the transaction for which its first backup has to wait.
    pub open_transaction: Option<OpenTransaction>,
    /// The changes that the job's alert rule does not allow.
    pub large_changes: Vec<LargeChange>,
}

/// Follows the log of one database. After an error or a cancelled call it must be dropped.
#[async_trait]
pub trait LogFollower: Send {
    /// Makes a newer layer the one that gaps refer to. Fails if it is of another timeline.
    async fn rebase(&mut self, layer_reader: &dyn LayerReader) -> Result<(), Fault>;

    /// Returns a maker of complete points, if the source needs any. It must be dropped with this
    /// follower. `previous` is the newest point that the collected log has.
    fn point_maker(&self, previous: Option<CompletePoint>) -> Option<Box<dyn PointMaker>> {
        let _ = previous;
        None
    }

    /// Reads the log from the previous round's end.
    async fn collect(&mut self, sink: &mut dyn LogSink) -> Result<LogRound, Fault>;

    /// Returns whether a restore can read the log that a point needs. It must be the point that was made
    /// last, and the last round must have reached it.
    fn confirms(&self, point: &CompletePoint) -> bool {
        let _ = point;
        true
    }

    /// Returns whether the last round proves that the database is still exactly as at a point. That point
    /// then also serves for the round's time.
    fn is_still_at(&self, point: &CompletePoint) -> bool {
        let _ = point;
        false
    }

    /// Looks after the connection until `pause` ends, or a round is needed sooner. It fails if the
    /// follower must leave the member alone.
    async fn rest(&mut self, pause: BoxFuture<'_, ()>) -> Result<(), Fault> {
        pause.await;
        Ok(())
    }

    /// Lets the member discard its log before `end`. The caller guarantees that those changes are
    /// durable, and that the coordinators have committed this position.
    async fn confirm(&mut self, end: u64) -> Result<(), Fault>;
}

/// Reads the collected log of one member's databases.
#[async_trait]
pub trait LogReader: Debug + Send + Sync {
    /// Returns the segment that contains a restore's point. `None` outside a restore.
    fn last_segment(&self, database: RelationId) -> Option<SegmentId>;

    /// Returns the segments of a timeline that continue the log from `start` without a gap, in
    /// order. They may overlap. In a restore, they end with the first that reaches
    /// [`Self::last_segment`].
    async fn segments(
        &self,
        database: RelationId,
        timeline: u32,
        start: u64,
    ) -> Result<Vec<SegmentId>, Fault>;

    /// Lists at least all segments of a timeline from `start` on, also those behind a gap, in any order.
    async fn list_from(
        &self,
        database: RelationId,
        timeline: u32,
        start: u64,
    ) -> Result<Vec<SegmentId>, Fault>;

    /// Returns the segments that continue the log from `start` without a gap, up to the first that
    /// reaches `last`.
    async fn segments_to(
        &self,
        database: RelationId,
        start: u64,
        last: SegmentId,
    ) -> Result<Vec<SegmentId>, Fault>;

    /// Returns the segment that names the last complete point until a restore's time, if the
    /// restore may use one.
    fn point_segment(&self, database: RelationId) -> Option<SegmentId>;

    /// Returns the newest complete point that a segment names.
    async fn point(
        &self,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<Option<CompletePoint>, Fault>;

    /// Returns the segments that follow one without a gap, in order. It may omit those that are
    /// more than an hour later.
    async fn segments_after(
        &self,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<Vec<SegmentId>, Fault>;

    /// Returns a segment's description and details, as in [`LogRound`].
    async fn description(
        &self,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<(Bytes, Bytes), Fault>;

    /// Returns only the details of these segments.
    async fn details(
        &self,
        database: RelationId,
        segments: &[SegmentId],
    ) -> Result<Vec<Bytes>, Fault>;

    /// Streams the changes of these segments, one segment after another.
    fn changes(
        &self,
        database: RelationId,
        segments: Vec<SegmentId>,
    ) -> BoxStream<'static, Result<Bytes, Fault>>;
}
