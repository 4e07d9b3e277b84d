//! Keeps the last segments of one database until they make a pack.

use holdfast_collection::continues_pack;
use holdfast_format::StoredSegment;
use std::time::Duration;

/// A larger segment is worth a request of its own, and is not stored twice.
const MAX_SEGMENT_BYTES: usize = 128 << 10;

/// The limits at which a pack is full before its time.
const MAX_PACK_BYTES: usize = 2 << 20;
const MAX_SEGMENTS: usize = 256;

/// Fewer segments are not worth a pack.
const MIN_SEGMENTS: usize = 4;

pub(super) struct PackBuilder {
    /// The time that a pack covers.
    span: Duration,
    segments: Vec<StoredSegment>,
}

impl PackBuilder {
    pub(super) fn new(span: Duration) -> Self {
        Self {
            span,
            segments: Vec::new(),
        }
    }

    /// Takes the next segment, and returns the pack that ends before it. `follows_quiet` says that quiet
    /// segments came in between, whose numbers no pack may cover.
    pub(super) fn add(
        &mut self,
        next: StoredSegment,
        follows_quiet: bool,
    ) -> Option<Vec<StoredSegment>> {
        let is_small = next.bytes.len() <= MAX_SEGMENT_BYTES;
        let mut pack = None;
        if let Some((first, last)) = self.segments.first().zip(self.segments.last()) {
            let span = Duration::from(last.id.until.since(first.id.until));
            let bytes: usize = self
                .segments
                .iter()
                .map(|segment| segment.bytes.len())
                .sum();
            let count = self.segments.len();
            let is_full = bytes >= MAX_PACK_BYTES
                || count >= MAX_SEGMENTS
                || count >= MIN_SEGMENTS && span >= self.span;
            if is_full || follows_quiet || !is_small || !continues_pack(&last.id, &next.id) {
                let is_worth = is_full || count >= MIN_SEGMENTS && span >= self.span / 2;
                let segments = std::mem::take(&mut self.segments);
                if is_worth {
                    pack = Some(segments);
                }
            }
        }
        if is_small {
            self.segments.push(next);
        }
        pack
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Epoch, JobId, RelationId, SegmentId, Timestamp};

    /// Adds a segment for each letter, a second apart: small, large, after a hole, or after quiet ones.
    /// Returns the first and the last place in each pack.
    fn list_packs(first_second: u64, letters: &str) -> Vec<(u32, u32)> {
        let mut builder = PackBuilder::new(Duration::from_secs(6));
        let add = |(sequence, letter): (u32, char)| {
            let place = u64::from(sequence);
            let segment = StoredSegment {
                database: RelationId(1),
                id: SegmentId {
                    start: 10 * place + u64::from(letter == 'h'),
                    end: 10 * place + 10,
                    timeline: 1,
                    until: Timestamp::from_millis((first_second + place) * 1000),
                    job: JobId(7),
                    epoch: Epoch(1),
                    sequence,
                },
                bytes: vec![0; MAX_SEGMENT_BYTES + usize::from(letter == 'l')].into(),
            };
            let pack = builder.add(segment, letter == 'q')?;
            Some((pack.first()?.id.sequence, pack.last()?.id.sequence))
        };
        (0..).zip(letters.chars()).filter_map(add).collect()
    }

    #[test]
    fn a_pack_has_consecutive_small_segments_of_one_hour() {
        assert_eq!(list_packs(0, "sssssssssssssss"), [(0, 6), (7, 13)]);
        assert_eq!(list_packs(3595, "sssssssssssss"), [(0, 4), (5, 11)]);
        assert_eq!(list_packs(0, "sslsssshsssqss"), [(3, 6), (7, 10)]);
    }
}
