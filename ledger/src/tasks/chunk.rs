//! A fixed number of neighbouring spans that share their bounds.

use holdfast_types::{Epoch, ObjectRef, SealedBytes, Timestamp};
use serde::{Deserialize, Serialize};

use super::work::{Lease, LeaseState};

/// Spans per chunk: few enough that finished work is freed soon, and enough that a chunk's overhead
/// is negligible.
pub(crate) const CHUNK_SLOTS: u32 = 256;

/// An object from a checkpoint of an unfinished span.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskEntry {
    pub(crate) from: SealedBytes,
    pub(crate) to: SealedBytes,
    pub(crate) object: ObjectRef,
}

/// A span that was leased and is not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActiveSpan {
    /// Leases and failures.
    pub(crate) work: LeaseState,
    /// Everything before it is durable and committed.
    pub(crate) frontier: SealedBytes,
    /// The part of the span's weight that counts as done.
    pub(crate) credited: u64,
    /// Whether a holder was lost with work in flight, so that the next checkpoint's reads count as
    /// redone.
    pub(crate) redo_pending: bool,
    /// Its objects so far.
    pub(crate) entries: Vec<TaskEntry>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
enum SpanSlotState {
    /// Never leased.
    #[default]
    Fresh,
    /// Leased before, not finished.
    Open(Box<ActiveSpan>),
    /// Finished under this epoch.
    Done(Epoch),
}

/// One span of a chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SpanSlot {
    weight: u64,
    /// The end offset of the span's start bound in the chunk's `bounds`. It begins where the
    /// previous one ends.
    bound_end: u32,
    state: SpanSlotState,
}

/// The state of a span.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SlotRef<'a> {
    /// Never leased.
    Fresh,
    /// Leased before, not finished.
    Open(&'a ActiveSpan),
    /// Finished, under this epoch if that is still known.
    Done(Option<Epoch>),
}

/// A fixed number of neighbouring spans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Chunk {
    /// Some spans are unfinished.
    Open(OpenChunk),
    /// All spans are finished.
    Done {
        /// The start of the first span, which is also the end of the previous one.
        start: SealedBytes,
        /// The number of spans.
        slots: u32,
    },
}

/// A chunk with unfinished spans.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenChunk {
    slots: Vec<SpanSlot>,
    #[serde(with = "byte_string")]
    bounds: Vec<u8>,
    /// The number of finished spans.
    done: u32,
    /// The number of unfinished spans without a lease. Derived.
    #[serde(skip)]
    ready: u32,
}

impl Chunk {
    /// Creates an empty chunk.
    pub(crate) fn empty() -> Self {
        Self::Open(OpenChunk::default())
    }

    /// Returns the number of spans.
    pub(crate) fn len(&self) -> u32 {
        match self {
            Self::Open(open) => u32::try_from(open.slots.len()).unwrap_or(u32::MAX),
            Self::Done { slots, .. } => *slots,
        }
    }

    /// Returns the number of finished spans.
    pub(crate) fn done(&self) -> u32 {
        match self {
            Self::Open(open) => open.done,
            Self::Done { slots, .. } => *slots,
        }
    }

    /// Returns the number of spans that are waiting for a worker.
    pub(crate) fn ready(&self) -> u32 {
        match self {
            Self::Open(open) => open.ready,
            Self::Done { .. } => 0,
        }
    }

    /// Returns a span's start. A finished chunk has only that of its first span.
    pub(crate) fn start(&self, slot: u32) -> Option<SealedBytes> {
        match self {
            Self::Open(open) => open.start(slot as usize).map(SealedBytes::from_sealed),
            Self::Done { start, .. } => (slot == 0).then(|| start.clone()),
        }
    }

    /// Returns a span's weight, unless the chunk is finished.
    pub(crate) fn weight(&self, slot: u32) -> Option<u64> {
        match self {
            Self::Open(open) => open.slots.get(slot as usize).map(|slot| slot.weight),
            Self::Done { .. } => None,
        }
    }

    /// Returns a span's state.
    pub(crate) fn slot(&self, slot: u32) -> Option<SlotRef<'_>> {
        match self {
            Self::Open(open) => open.slots.get(slot as usize).map(|slot| match &slot.state {
                SpanSlotState::Fresh => SlotRef::Fresh,
                SpanSlotState::Open(active) => SlotRef::Open(active),
                SpanSlotState::Done(epoch) => SlotRef::Done(Some(*epoch)),
            }),
            Self::Done { slots, .. } => (slot < *slots).then_some(SlotRef::Done(None)),
        }
    }

    /// Returns a span if it was leased and is not finished.
    pub(crate) fn active_mut(&mut self, slot: u32) -> Option<&mut ActiveSpan> {
        let Self::Open(open) = self else { return None };
        match &mut open.slots.get_mut(slot as usize)?.state {
            SpanSlotState::Open(active) => Some(active),
            SpanSlotState::Fresh | SpanSlotState::Done(_) => None,
        }
    }

    /// Adds a span at the end.
    pub(crate) fn push(&mut self, start: &SealedBytes, weight: u64) {
        if let Self::Open(open) = self {
            open.bounds.extend_from_slice(start.as_bytes());
            open.slots.push(SpanSlot {
                weight,
                // A planner's bounds are at most 64 KiB each, so a chunk of them stays far below 4
                // GiB.
                bound_end: u32::try_from(open.bounds.len()).unwrap_or(u32::MAX),
                state: SpanSlotState::Fresh,
            });
            open.ready += 1;
        }
    }

    /// Frees spare capacity, once no more spans will be added.
    pub(crate) fn shrink(&mut self) {
        if let Self::Open(open) = self {
            open.slots.shrink_to_fit();
            open.bounds.shrink_to_fit();
        }
    }

    /// Grants a lease on an unfinished span that has none.
    pub(crate) fn grant(&mut self, slot: u32, lease: Lease, at: Timestamp) -> Option<Epoch> {
        let Self::Open(open) = self else { return None };
        let start = open.start(slot as usize).map(SealedBytes::from_sealed);
        let state = &mut open.slots.get_mut(slot as usize)?.state;
        if matches!(state, SpanSlotState::Fresh) {
            *state = SpanSlotState::Open(Box::new(ActiveSpan {
                work: LeaseState::default(),
                frontier: start?,
                credited: 0,
                redo_pending: false,
                entries: Vec::new(),
            }));
        }
        let SpanSlotState::Open(active) = state else {
            return None;
        };
        if active.work.lease.is_some() {
            return None;
        }
        open.ready -= 1;
        Some(active.work.grant(lease, at))
    }

    /// Ends a lease; the span is ready again.
    pub(crate) fn release(&mut self, slot: u32) -> Option<Lease> {
        let lease = self.active_mut(slot)?.work.lease.take()?;
        if let Self::Open(open) = self {
            open.ready += 1;
        }
        Some(lease)
    }

    /// Finishes a leased span. The chunk shrinks when its last span finishes.
    pub(crate) fn finish(&mut self, slot: u32) -> Option<Box<ActiveSpan>> {
        let Self::Open(open) = self else { return None };
        let state = &mut open.slots.get_mut(slot as usize)?.state;
        let epoch = match state {
            SpanSlotState::Open(active) => active.work.epoch,
            SpanSlotState::Fresh | SpanSlotState::Done(_) => return None,
        };
        let SpanSlotState::Open(active) = std::mem::replace(state, SpanSlotState::Done(epoch))
        else {
            return None;
        };
        open.done += 1;
        if open.done as usize == open.slots.len() {
            *self = Self::Done {
                start: open
                    .start(0)
                    .map(SealedBytes::from_sealed)
                    .unwrap_or_default(),
                slots: open.done,
            };
        }
        Some(active)
    }

    /// Returns the spans that are waiting for a worker.
    pub(crate) fn ready_slots(&self) -> impl Iterator<Item = u32> + '_ {
        let slots = match self {
            Self::Open(open) => open.slots.as_slice(),
            Self::Done { .. } => &[],
        };
        (0u32..)
            .zip(slots)
            .filter(|(_, slot)| slot.is_ready())
            .map(|(index, _)| index)
    }

    /// Returns the unfinished spans that were ever leased.
    pub(crate) fn active(&self) -> impl Iterator<Item = (u32, &ActiveSpan)> {
        let slots = match self {
            Self::Open(open) => open.slots.as_slice(),
            Self::Done { .. } => &[],
        };
        (0u32..)
            .zip(slots)
            .filter_map(|(index, slot)| match &slot.state {
                SpanSlotState::Open(active) => Some((index, active.as_ref())),
                SpanSlotState::Fresh | SpanSlotState::Done(_) => None,
            })
    }

    /// Returns the leased spans.
    pub(crate) fn leased_slots(&self) -> impl Iterator<Item = u32> + '_ {
        let slots = match self {
            Self::Open(open) => open.slots.as_slice(),
            Self::Done { .. } => &[],
        };
        (0u32..)
            .zip(slots)
            .filter(|(_, slot)| slot.is_leased())
            .map(|(index, _)| index)
    }

    /// Recomputes the derived state.
    pub(crate) fn rebuild(&mut self) {
        if let Self::Open(open) = self {
            let ready = open.slots.iter().filter(|slot| slot.is_ready()).count();
            open.ready = u32::try_from(ready).unwrap_or(u32::MAX);
        }
    }
}

impl SpanSlot {
    fn is_ready(&self) -> bool {
        match &self.state {
            SpanSlotState::Fresh => true,
            SpanSlotState::Open(active) => active.work.lease.is_none(),
            SpanSlotState::Done(_) => false,
        }
    }

    fn is_leased(&self) -> bool {
        matches!(&self.state, SpanSlotState::Open(active) if active.work.lease.is_some())
    }
}

impl OpenChunk {
    fn start(&self, slot: usize) -> Option<&[u8]> {
        let end = self.slots.get(slot)?.bound_end as usize;
        let begin = match slot.checked_sub(1) {
            Some(before) => self.slots.get(before)?.bound_end as usize,
            None => 0,
        };
        self.bounds.get(begin..end)
    }
}

/// Serialises a byte vector in one piece. The encoding is the same as byte by byte, but many times
/// faster.
mod byte_string {
    use serde::de::{Error, SeqAccess, Visitor};
    use serde::{Deserializer, Serializer};
    use std::fmt;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    struct Bytes;

    impl<'de> Visitor<'de> for Bytes {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a byte string")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<u8>, A::Error> {
            let mut bytes = Vec::new();
            while let Some(byte) = seq.next_element()? {
                bytes.push(byte);
            }
            Ok(bytes)
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<u8>, D::Error> {
        deserializer.deserialize_bytes(Bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_small() {
        assert!(size_of::<SpanSlot>() <= 32);
    }

    #[test]
    fn a_finished_chunk_keeps_its_first_bound_only() {
        let mut chunk = Chunk::empty();
        let lease = Lease {
            worker: "w".parse().expect("a name"),
            incarnation: holdfast_types::Incarnation(1),
            granted_at: Timestamp::default(),
        };
        chunk.push(&SealedBytes::open_end(), 5);
        chunk.push(&SealedBytes::from_sealed(*b"middle"), 6);
        assert_eq!(chunk.start(1), Some(SealedBytes::from_sealed(*b"middle")));
        for slot in [1, 0] {
            assert_eq!(
                chunk.grant(slot, lease.clone(), Timestamp::default()),
                Some(Epoch(1))
            );
            assert_eq!(
                chunk.grant(slot, lease.clone(), Timestamp::default()),
                None,
                "one lease at a time"
            );
            assert!(chunk.finish(slot).is_some());
            assert!(chunk.finish(slot).is_none());
        }
        assert!(matches!(chunk, Chunk::Done { slots: 2, .. }));
        assert_eq!(chunk.start(0), Some(SealedBytes::open_end()));
        assert_eq!(chunk.ready(), 0);
    }
}
