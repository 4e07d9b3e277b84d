//! All spans of one plan, in order.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_types::{Epoch, RelationId, SealedBytes, Timestamp};
use serde::{Deserialize, Serialize};

use super::chunk::{ActiveSpan, CHUNK_SLOTS, Chunk, SlotRef};
use super::work::Lease;

/// Consecutive spans of one relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpanGroup {
    pub(crate) relation: RelationId,
    /// The slot of its first span.
    pub(crate) first: u32,
}

/// All spans of one plan, in order. A span ends where the next one of its relation starts, or at
/// the open end if it is the last.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// Index of the member; `None` for a verification.
    pub(crate) member: Option<u32>,
    /// Task index of the first span.
    pub(crate) first: u32,
    groups: Vec<SpanGroup>,
    len: u32,
    done: u32,
    weight: u64,
    /// The slot of the first settling span. It and all later spans wait until the other spans of
    /// all members are done.
    settling: Option<u32>,
    /// Whether the settling spans may now be leased. Derived.
    #[serde(skip)]
    settles_now: bool,
    /// Copy-on-write between clones of the ledger. Stored in separate snapshot sections.
    #[serde(skip)]
    chunks: Vec<Arc<Chunk>>,
    /// The chunks that have ready spans. Derived.
    #[serde(skip)]
    ready_chunks: BTreeSet<u32>,
}

impl Segment {
    /// Creates an empty segment.
    pub(crate) fn new(member: Option<u32>) -> Self {
        Self {
            member,
            ..Self::default()
        }
    }

    /// Returns the number of spans.
    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// Returns the number of finished spans.
    pub(crate) fn done(&self) -> u32 {
        self.done
    }

    /// Returns the total weight.
    pub(crate) fn weight(&self) -> u64 {
        self.weight
    }

    /// Returns the relations in order, each with the slot of its first span.
    pub(crate) fn groups(&self) -> &[SpanGroup] {
        &self.groups
    }

    /// Returns the chunks, for a snapshot.
    pub(crate) fn chunks(&self) -> &[Arc<Chunk>] {
        &self.chunks
    }

    /// Appends chunks from a snapshot.
    pub(crate) fn push_chunks(&mut self, chunks: Vec<Arc<Chunk>>) {
        self.chunks.extend(chunks);
    }

    /// Adds a span at the end.
    pub(crate) fn push(
        &mut self,
        relation: RelationId,
        start: &SealedBytes,
        weight: u64,
        settles: bool,
    ) {
        if settles {
            self.settling.get_or_insert(self.len);
        }
        if self.groups.last().map(|group| group.relation) != Some(relation) {
            self.groups.push(SpanGroup {
                relation,
                first: self.len,
            });
        }
        if self.len.is_multiple_of(CHUNK_SLOTS) {
            self.shrink_last();
            self.chunks.push(Arc::new(Chunk::empty()));
        }
        let (index, _) = place(self.len);
        if let Some(chunk) = self.chunks.last_mut() {
            Arc::make_mut(chunk).push(start, weight);
        }
        self.ready_chunks.insert(index);
        self.len += 1;
        self.weight = self.weight.saturating_add(weight);
    }

    /// Returns whether the segment ends with settling spans.
    pub(crate) fn is_settling(&self) -> bool {
        self.settling.is_some()
    }

    /// Returns whether all non-settling spans are done.
    pub(crate) fn is_read(&self) -> bool {
        self.done >= self.settling.unwrap_or(self.len)
    }

    /// Sets whether the settling spans may be leased.
    pub(crate) fn set_settles_now(&mut self, settles_now: bool) {
        self.settles_now = settles_now;
    }

    /// Returns the number of leasable slots: all, or only those before the settling spans.
    fn open_slots(&self) -> u32 {
        match self.settling {
            Some(first) if !self.settles_now => first,
            Some(_) | None => self.len,
        }
    }

    /// Returns whether a span is waiting for other spans.
    pub(crate) fn awaits_others(&self, slot: u32) -> bool {
        slot >= self.open_slots()
    }

    /// Returns whether a span is a settling span.
    pub(crate) fn settles(&self, slot: u32) -> bool {
        self.settling.is_some_and(|first| slot >= first)
    }

    /// Frees the last chunk's spare capacity, once it gets no more spans.
    pub(crate) fn shrink_last(&mut self) {
        if let Some(chunk) = self.chunks.last_mut() {
            Arc::make_mut(chunk).shrink();
        }
    }

    /// Returns the relation of a span.
    pub(crate) fn relation(&self, slot: u32) -> Option<RelationId> {
        let after = self.groups.partition_point(|group| group.first <= slot);
        Some(self.groups.get(after.checked_sub(1)?)?.relation)
    }

    /// Returns a span's start, unless it is finished and forgotten.
    pub(crate) fn start(&self, slot: u32) -> Option<SealedBytes> {
        let (chunk, inner) = place(slot);
        self.chunks.get(chunk as usize)?.start(inner)
    }

    /// Returns a span's end, unless it is finished and forgotten.
    pub(crate) fn end(&self, slot: u32) -> Option<SealedBytes> {
        let next = slot + 1;
        if next >= self.len || self.relation(next) != self.relation(slot) {
            return Some(SealedBytes::open_end());
        }
        self.start(next)
    }

    /// Returns a span's weight, unless it is finished and forgotten.
    pub(crate) fn span_weight(&self, slot: u32) -> Option<u64> {
        let (chunk, inner) = place(slot);
        self.chunks.get(chunk as usize)?.weight(inner)
    }

    /// Returns a span's state.
    pub(crate) fn slot(&self, slot: u32) -> Option<SlotRef<'_>> {
        let (chunk, inner) = place(slot);
        self.chunks.get(chunk as usize)?.slot(inner)
    }

    /// Returns a span if it was leased and is not finished.
    pub(crate) fn active_mut(&mut self, slot: u32) -> Option<&mut ActiveSpan> {
        let (chunk, inner) = place(slot);
        Arc::make_mut(self.chunks.get_mut(chunk as usize)?).active_mut(inner)
    }

    /// Grants a lease on an unfinished span that has none.
    pub(crate) fn grant(&mut self, slot: u32, lease: Lease, at: Timestamp) -> Option<Epoch> {
        let (index, inner) = place(slot);
        let chunk = Arc::make_mut(self.chunks.get_mut(index as usize)?);
        let epoch = chunk.grant(inner, lease, at)?;
        if chunk.ready() == 0 {
            self.ready_chunks.remove(&index);
        }
        Some(epoch)
    }

    /// Ends a lease; the span is ready again.
    pub(crate) fn release(&mut self, slot: u32) -> Option<Lease> {
        let (index, inner) = place(slot);
        let lease = Arc::make_mut(self.chunks.get_mut(index as usize)?).release(inner)?;
        self.ready_chunks.insert(index);
        Some(lease)
    }

    /// Finishes a leased span.
    pub(crate) fn finish(&mut self, slot: u32) -> Option<Box<ActiveSpan>> {
        let (index, inner) = place(slot);
        let active = Arc::make_mut(self.chunks.get_mut(index as usize)?).finish(inner)?;
        self.done += 1;
        Some(active)
    }

    /// Returns whether any span is waiting for a worker.
    pub(crate) fn has_ready(&self) -> bool {
        self.ready_slots().next().is_some()
    }

    /// Returns the spans that are waiting for a worker, in order.
    pub(crate) fn ready_slots(&self) -> impl Iterator<Item = u32> + '_ {
        let open = self.open_slots();
        self.ready_chunks
            .iter()
            .flat_map(|&index| {
                self.chunks
                    .get(index as usize)
                    .into_iter()
                    .flat_map(|chunk| chunk.ready_slots())
                    .map(move |inner| index * CHUNK_SLOTS + inner)
            })
            .take_while(move |slot| *slot < open)
    }

    /// Returns the unfinished spans that were ever leased, in order.
    pub(crate) fn active(&self) -> impl Iterator<Item = (u32, &ActiveSpan)> {
        (0u32..).zip(&self.chunks).flat_map(|(index, chunk)| {
            let active = chunk.active();
            active.map(move |(inner, active)| (index * CHUNK_SLOTS + inner, active))
        })
    }

    /// Returns the number of spans that are waiting for a worker.
    pub(crate) fn ready_count(&self) -> u32 {
        let free: u32 = self
            .ready_chunks
            .iter()
            .filter_map(|&index| self.chunks.get(index as usize))
            .map(|chunk| chunk.ready())
            .sum();
        // Blocked settling spans were never leased, so `free` includes all of them.
        free.saturating_sub(self.len - self.open_slots())
    }

    /// Recomputes the derived state, and returns the leased slots.
    pub(crate) fn rebuild(&mut self) -> Vec<u32> {
        self.ready_chunks.clear();
        let mut leased = Vec::new();
        for (index, chunk) in (0u32..).zip(&mut self.chunks) {
            let chunk = Arc::make_mut(chunk);
            chunk.rebuild();
            chunk.shrink();
            if chunk.ready() > 0 {
                self.ready_chunks.insert(index);
            }
            leased.extend(
                chunk
                    .leased_slots()
                    .map(|inner| index * CHUNK_SLOTS + inner),
            );
        }
        leased
    }
}

/// Returns a slot's chunk, and its index in that chunk.
fn place(slot: u32) -> (u32, u32) {
    (slot / CHUNK_SLOTS, slot % CHUNK_SLOTS)
}
