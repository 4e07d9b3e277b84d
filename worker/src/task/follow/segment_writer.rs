//! Builds the segments of one database, and queues their objects for upload.
//!
//! # Memory
//! Changes are uploaded in parts of [`PART_BYTES`], one at a time. So a transaction of any size
//! needs a few times that.

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use holdfast_collection::PreparedObject;
use holdfast_format::{Segment, SegmentGaps, SegmentPoints};
use holdfast_source::{LogRound, LogSink};
use holdfast_types::{ByteCount, Fault, ObjectRef, RelationId, SegmentId, Timestamp};

use super::data_writer::{DataWriter, next_sequence};
use super::log_watch::WatchedSegment;
use crate::task::backup::span::note;
use crate::task::halt::Halt;
use crate::task::logged::misused;

/// The size of a part before compression, in bytes.
const PART_BYTES: usize = 8 << 20;

/// Collects the changes of the next segment, and builds it.
pub(super) struct SegmentWriter<'a> {
    data: DataWriter<'a>,
    /// The member's index, the database and the timeline.
    owner: (u16, RelationId, u32),
    /// The end and the time of the previous segment.
    previous: (u64, Timestamp),
    /// The newest queued description, and its object.
    description: Option<(Bytes, ObjectRef)>,
    parts: Vec<ObjectRef>,
    pending: BytesMut,
}

impl<'a> SegmentWriter<'a> {
    pub(super) fn new(
        data: DataWriter<'a>,
        owner: (u16, RelationId, u32),
        previous: (u64, Timestamp),
    ) -> Self {
        Self {
            data,
            owner,
            previous,
            description: None,
            parts: Vec::new(),
            pending: BytesMut::new(),
        }
    }

    /// Returns whether a round has neither changes nor a new description.
    pub(super) fn is_unchanged(&self, round: &LogRound) -> bool {
        let known = self.description.as_ref();
        self.parts.is_empty()
            && self.pending.is_empty()
            && known.is_some_and(|(bytes, _)| *bytes == round.description)
    }

    /// Makes the next segment replace the last one, which must have no changes.
    pub(super) fn replace(&mut self, last: SegmentId) {
        self.previous.0 = last.start;
    }

    /// Builds the segment that ends with a round, and queues the objects that it names. The caller
    /// must queue the segment itself.
    pub(super) async fn finish(
        &mut self,
        round: &LogRound,
        gaps: SegmentGaps,
        points: Option<SegmentPoints>,
    ) -> Result<(WatchedSegment, PreparedObject), Halt> {
        let (start, until) = self.previous;
        if round.end < start {
            return Err(misused("moved backwards in its log").into());
        }
        let has_changes = self.description.is_some() && !self.is_unchanged(round)
            || !self.parts.is_empty()
            || !self.pending.is_empty();
        let known = self.description.take();
        let description = match known.filter(|(bytes, _)| *bytes == round.description) {
            Some((_, object)) => object,
            None => self.data.put(round.description.clone()).await?,
        };
        self.description = Some((round.description.clone(), description.clone()));
        let lease = self.data.context.lease();
        let segment = Segment {
            member: self.owner.0,
            database: self.owner.1,
            id: SegmentId {
                start,
                end: round.end,
                timeline: self.owner.2,
                // The member's clock may go back.
                until: until.max(round.until),
                job: lease.task.job,
                epoch: lease.epoch,
                sequence: next_sequence(&self.data.sequence)?,
            },
            description,
            details: round.details.clone(),
            gaps,
            parts: std::mem::take(&mut self.parts),
            tail: std::mem::take(&mut self.pending).freeze(),
            points,
        };
        let prepared = self.data.log.prepare_segment(&segment).await?;
        self.previous = (segment.id.end, segment.id.until);
        let watched = WatchedSegment {
            id: segment.id,
            length: Some(prepared.0.length()),
            objects: segment.objects().cloned().collect(),
            has_changes,
        };
        Ok((watched, prepared))
    }
}

#[async_trait]
impl LogSink for SegmentWriter<'_> {
    async fn write(&mut self, mut bytes: Bytes) -> Result<(), Fault> {
        self.data.context.activity.read(bytes.len() as u64);
        note(self.data.context, bytes.len() as u64, ByteCount(0));
        while self.pending.len() + bytes.len() >= PART_BYTES {
            let fitting = bytes.split_to(PART_BYTES - self.pending.len());
            self.pending.extend_from_slice(&fitting);
            let content = std::mem::take(&mut self.pending).freeze();
            let part = self.data.put_for_source(content).await?;
            self.parts.push(part);
        }
        self.pending.extend_from_slice(&bytes);
        Ok(())
    }
}
