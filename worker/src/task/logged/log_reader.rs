//! Reads a member's collected log for a source.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_collection::{CollectionStore, DatabaseLog};
use holdfast_format::Segment;
use holdfast_source::LogReader;
use holdfast_types::{CompletePoint, Fault, LayerPath, RelationId, SegmentId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::point_objects::decode_name;
use crate::agent::Gate;
use crate::task::activity::Activity;

/// The segments that continue a database's log from a position, up to the state that is read.
pub(crate) struct ListedRun {
    pub(crate) database: RelationId,
    pub(crate) start: u64,
    pub(crate) segments: Vec<SegmentId>,
}

/// The collected log of one member.
#[derive(Clone)]
pub(crate) struct MemberLog {
    pub(crate) store: CollectionStore,
    /// A layer of the chain, which decides the member's store.
    pub(crate) layer: LayerPath,
    pub(crate) member: u16,
    /// In a restore, the segment of each database that contains the restore point.
    pub(crate) last: BTreeMap<RelationId, SegmentId>,
    /// In a restore, the segment of each database that names the complete point it may use.
    pub(crate) points: BTreeMap<RelationId, SegmentId>,
    /// A run of segments that is already listed, and need not be listed again.
    pub(crate) listed: Option<Arc<ListedRun>>,
    pub(crate) gate: Gate,
    pub(crate) activity: Activity,
}

impl fmt::Debug for MemberLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemberLog({}, {})", self.layer.full, self.member)
    }
}

type Changes = BoxStream<'static, Result<Bytes, Fault>>;

impl MemberLog {
    async fn open(&self, database: RelationId) -> Result<DatabaseLog, Fault> {
        self.gate.check()?;
        self.store.log(&self.layer, self.member, database).await
    }

    pub(crate) async fn point_object(&self, name: &str) -> Result<Bytes, Fault> {
        let (database, object) = decode_name(name)?;
        let bytes = self.open(database).await?.data(&object).await?;
        self.activity.read(bytes.len() as u64);
        Ok(bytes)
    }

    async fn stream_changes(
        self,
        database: RelationId,
        ids: Vec<SegmentId>,
    ) -> Result<Changes, Fault> {
        let log = self.open(database).await?;
        let Self { gate, activity, .. } = self;
        let segments = log.segments(&ids).map(move |segment| {
            gate.check()?;
            segment.map(|segment| stream_parts(log.clone(), segment))
        });
        let all = segments.try_flatten();
        Ok(all
            .inspect_ok(move |bytes| activity.read(bytes.len() as u64))
            .boxed())
    }
}

/// Streams the changes of one segment.
fn stream_parts(log: DatabaseLog, segment: Segment) -> Changes {
    let parts = stream::iter(segment.parts).then(move |part| {
        let log = log.clone();
        async move { log.data(&part).await }
    });
    parts.chain(stream::iter([Ok(segment.tail)])).boxed()
}

#[async_trait]
impl LogReader for MemberLog {
    fn last_segment(&self, database: RelationId) -> Option<SegmentId> {
        self.last.get(&database).copied()
    }

    async fn segments(
        &self,
        database: RelationId,
        timeline: u32,
        start: u64,
    ) -> Result<Vec<SegmentId>, Fault> {
        if let Some(last) = self.last_segment(database) {
            let last = SegmentId { timeline, ..last };
            return self.segments_to(database, start, last).await;
        }
        let log = self.open(database).await?.on_timeline(timeline);
        log.run_from(start, None).await
    }

    async fn list_from(
        &self,
        database: RelationId,
        timeline: u32,
        start: u64,
    ) -> Result<Vec<SegmentId>, Fault> {
        let log = self.open(database).await?.on_timeline(timeline);
        log.list_from(start, None).await
    }

    async fn segments_to(
        &self,
        database: RelationId,
        start: u64,
        last: SegmentId,
    ) -> Result<Vec<SegmentId>, Fault> {
        if let Some(run) = &self.listed
            && run.database == database
            && run.start <= start
            && let Ok(place) = run.segments.binary_search(&last)
        {
            return Ok(SegmentId::run_from(start, run.segments[..=place].to_vec()));
        }
        let log = self.open(database).await?.on_timeline(last.timeline);
        let mut listed = log.list_from(start, Some(last.until)).await?;
        // The listing lacks the last segment if a longer quiet segment has replaced it.
        let replaces = |id: &SegmentId| {
            (id.job, id.epoch, id.start) == (last.job, last.epoch, last.start) && *id > last
        };
        if listed.iter().any(replaces) {
            listed.push(last);
        }
        let mut run = SegmentId::run_from(start, listed);
        // Quiet segments have the same end position, so their times decide the order.
        let is_earlier = |id: &SegmentId| (id.end, id.until) < (last.end, last.until);
        run.truncate(run.partition_point(is_earlier) + 1);
        Ok(run)
    }

    fn point_segment(&self, database: RelationId) -> Option<SegmentId> {
        self.points.get(&database).copied()
    }

    async fn point(
        &self,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<Option<CompletePoint>, Fault> {
        let segment = self.open(database).await?.segment(&segment).await?;
        Ok(segment.points.and_then(|points| points.newest))
    }

    async fn segments_after(
        &self,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<Vec<SegmentId>, Fault> {
        let log = self.open(database).await?.on_timeline(segment.timeline);
        let mut run = log.run_from(segment.end, Some(segment.until)).await?;
        run.retain(|id| *id > segment);
        Ok(run)
    }

    async fn description(
        &self,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<(Bytes, Bytes), Fault> {
        let log = self.open(database).await?;
        let segment = log.segment(&segment).await?;
        Ok((log.data(&segment.description).await?, segment.details))
    }

    async fn details(
        &self,
        database: RelationId,
        segments: &[SegmentId],
    ) -> Result<Vec<Bytes>, Fault> {
        let segments = self.open(database).await?.segments(segments);
        // A slice would keep the segment's rows in memory.
        let details = segments.map_ok(|segment| Bytes::copy_from_slice(&segment.details));
        details.try_collect().await
    }

    fn changes(&self, database: RelationId, mut segments: Vec<SegmentId>) -> Changes {
        segments.retain(|id| id.start < id.end);
        stream::once(self.clone().stream_changes(database, segments))
            .try_flatten()
            .boxed()
    }
}
