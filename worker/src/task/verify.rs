//! Verifies layers. Every object is either read and compared, or only checked for existence.
//!
//! A span is a range of a layer's file list. Its keys are indexes into the list, as eight
//! big-endian bytes. Damage does not stop the job. It is reported with the checkpoint that covers
//! it, so it is counted once whichever worker continues. The job fails with all findings after
//! everything is checked.

mod log;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use holdfast_collection::{
    CollectionStore, Depth, LAYERS_AT_ONCE, Presence, SMALL_OBJECT, VerifyReport,
};
use holdfast_format::{Layer, ManifestEntry};
use holdfast_proto::{SpanWork, Work};
use holdfast_types::{
    ByteCount, ErrorCode, Fault, Findings, KeyRange, LayerPath, RelationId, RowCount, VerifySpec,
};

use super::activity::Activity;
use super::backup::span::note;
use super::context::TaskContext;
use super::frontier::{Frontier, SpanProgress};
use super::halt::Halt;
use super::layers::job_layers;
use super::plan_batches::PlanBatches;
use super::stage::{Stage, StageHandle};
use crate::agent::Gate;
use crate::bounds::{
    LISTED_GROUP, LISTED_SPAN, LOGGED_DEADLINE, MANIFEST_DEADLINE, VERIFY_GROUP,
    VERIFY_GROUP_BYTES, VERIFY_SPAN,
};

/// Runs a task of a verification at the given depth. Checking only lengths uses listings and reads
/// no objects.
pub(super) async fn run(
    context: &TaskContext,
    spec: &VerifySpec,
    depth: Depth,
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { span_size, .. } => plan(context, spec, Spans::new(depth, *span_size)).await,
        Work::Span(span) => check(context, spec, depth, span).await,
        Work::Finish { .. } | Work::Revert { .. } => Err(Halt::Failed(Fault::internal(
            "a verification has nothing to finish or to undo",
        ))),
    }
}

/// Lists the objects of all layers, which also verifies manifests and file lists.
async fn plan(context: &TaskContext, spec: &VerifySpec, spans: Spans) -> Result<(), Halt> {
    let layers = job_layers(context).await?;
    let mut batches = PlanBatches::new(context);
    let read_spans = |layer| {
        let cutting = Box::pin(cut(&layers.store, layer, spans.clone()));
        Box::pin(async move {
            let doing = format!("reading the file list of layer {}", layer.manifest.path);
            context.read(&doing, MANIFEST_DEADLINE, cutting).await
        })
    };
    let mut relations = (0..).map(RelationId);
    for group in layers.layers.chunks(LAYERS_AT_ONCE) {
        let all = try_join_all(group.iter().map(read_spans)).await?;
        for (spans, relation) in all.iter().zip(&mut relations) {
            for (range, weight) in spans {
                batches.span(relation, range, *weight).await?;
            }
        }
    }
    Box::pin(log::plan(context, &layers, &mut batches)).await?;
    // The specification names the layers. An empty plan is valid too.
    debug_assert_eq!(spec.layers.len(), layers.layers.len());
    batches.finish().await
}

/// Groups the entries of a file list into spans that cover it completely.
async fn cut(
    store: &CollectionStore,
    layer: &Layer,
    mut spans: Spans,
) -> Result<Vec<(KeyRange, ByteCount)>, Fault> {
    for (first, part) in parts(layer) {
        let mut place = first;
        let mut stream = store.entries(&part);
        while let Some(batch) = stream.next().await {
            match batch {
                Ok(entries) => {
                    for entry in entries {
                        spans.add(place, entry.object.length);
                        place += 1;
                    }
                }
                // The damage is found and counted by the task that verifies the span in which this
                // part begins.
                Err(fault) if is_damage(&fault) && place > first => {}
                Err(fault) if is_damage(&fault) => {
                    let lengths = part.manifest.parts.iter().map(|part| part.length.0);
                    spans.add(first, ByteCount(lengths.sum()));
                }
                Err(fault) => return Err(fault),
            }
        }
    }
    Ok(spans.cut)
}

/// Builds the spans of a file list from consecutive entries.
#[derive(Clone)]
struct Spans {
    cut: Vec<(KeyRange, ByteCount)>,
    /// The number of entries in the last span.
    in_last: u64,
    /// The maximum number of entries per span.
    most: u64,
    size: ByteCount,
}

impl Spans {
    fn new(depth: Depth, span_size: ByteCount) -> Self {
        let (most, size) = match depth {
            // Object sizes do not matter, because none is read.
            Depth::Length => (LISTED_SPAN, ByteCount(u64::MAX)),
            Depth::Digest | Depth::Rows => (VERIFY_SPAN, span_size),
        };
        Self {
            cut: Vec::new(),
            in_last: 0,
            most,
            size,
        }
    }

    fn add(&mut self, place: u64, length: ByteCount) {
        let start = match self.cut.last_mut() {
            Some((_, weight)) if self.in_last < self.most && *weight < self.size => {
                *weight += length;
                self.in_last += 1;
                return;
            }
            Some((range, _)) => {
                range.end = place_key(place);
                place_key(place)
            }
            None => Bytes::new(),
        };
        let end = Bytes::new();
        self.cut.push((KeyRange { start, end }, length));
        self.in_last = 1;
    }
}

/// Returns each part of a layer's file list as the index of its first object and a layer with only
/// that part.
fn parts(layer: &Layer) -> impl Iterator<Item = (u64, Layer)> + use<> {
    let mut whole = layer.clone();
    let mut place = 0u64;
    let parts = std::mem::take(&mut whole.manifest.parts).into_iter();
    parts.map(move |part| {
        let first = place;
        place = place.saturating_add(part.entries);
        let mut layer = whole.clone();
        layer.manifest.parts.push(part);
        (first, layer)
    })
}

/// Returns whether the error means a damaged or missing object, as opposed to an unreachable one.
fn is_damage(fault: &Fault) -> bool {
    matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound)
}

fn place_key(place: u64) -> Bytes {
    Bytes::copy_from_slice(&place.to_be_bytes())
}

fn key_place(key: &[u8], open: u64) -> Result<u64, Fault> {
    if key.is_empty() {
        return Ok(open);
    }
    let bytes: [u8; 8] = key.try_into().map_err(|_| {
        Fault::internal("a bound of the verification is not an index into a file list")
    })?;
    Ok(u64::from_be_bytes(bytes))
}

/// Verifies one span.
async fn check(
    context: &TaskContext,
    spec: &VerifySpec,
    depth: Depth,
    span: &SpanWork,
) -> Result<(), Halt> {
    let layers = job_layers(context).await?;
    let index = usize::try_from(span.relation.0).unwrap_or(usize::MAX);
    let Some(layer) = layers.layers.get(index) else {
        let index = index - spec.layers.len();
        return Box::pin(log::check(context, &layers, index, depth, span)).await;
    };
    let path = &layer.manifest.path;
    let range = context.open_range(&span.frontier, &span.end)?;
    let start = key_place(&range.start, 0)?;
    let end = key_place(&range.end, u64::MAX)?;
    let doing = format!("reading the file list of layer {path}");
    let listing = listed_between(&layers.store, layer, start, end);
    let mut rest = context
        .read(&doing, MANIFEST_DEADLINE, listing)
        .await?
        .into_iter()
        .peekable();

    let doing = format!("verifying objects of layer {path}");
    let mode = match depth {
        Depth::Length => {
            let listing = layers.store.presence(&layer.manifest);
            CheckMode::Listed(context.read(&doing, MANIFEST_DEADLINE, listing).await?)
        }
        Depth::Digest | Depth::Rows => {
            let checker = Checker::new(context, layers.store.clone(), path.clone(), depth);
            CheckMode::Whole(context.stage(checker))
        }
    };
    let (most, max_bytes) = mode.group();
    let reporter = context.reporter();
    let mut frontier = Frontier::of(span);
    loop {
        context.activity.committed(0);
        let mut group: Vec<ManifestEntry> = Vec::new();
        let mut findings = Findings::default();
        let mut bytes = 0;
        while let Some((_, listed)) =
            rest.next_if(|_| (group.len() as u64) < most && bytes < max_bytes)
        {
            match listed {
                ListEntry::Object(entry) => {
                    bytes += entry.object.length.0;
                    group.push(entry);
                }
                ListEntry::Lost(what) => findings.add(&what),
            }
        }
        let (read, rows, found) = match &mode {
            CheckMode::Whole(checker) => {
                let asking = checker.process(group);
                // The stage runs in another task, so only its own deadlines see whether bytes move.
                context.read(&doing, LOGGED_DEADLINE, asking).await?
            }
            CheckMode::Listed(presence) => {
                let mut report = VerifyReport::default();
                presence.check(&group, &mut report);
                summarise(&report)
            }
        };
        note(context, read.0, ByteCount(0));
        findings.merge(&found);
        let progress = SpanProgress {
            read,
            rows,
            findings,
            ..SpanProgress::default()
        };
        let next = rest.peek().map(|(place, _)| *place);
        let to = next.map(|place| context.seal(&place_key(place)));
        let checkpoint = frontier.checkpoint(to, progress);
        context.report(&reporter, checkpoint).await?;
        if next.is_none() {
            return Ok(());
        }
    }
}

/// How a span's objects are checked.
enum CheckMode<'a> {
    /// Each object is read.
    Whole(StageHandle<Checker>),
    /// Objects are compared with a listing.
    Listed(Presence<'a>),
}

impl CheckMode<'_> {
    /// Returns the number of objects and bytes that one checkpoint covers.
    fn group(&self) -> (u64, u64) {
        match self {
            Self::Whole(_) => (VERIFY_GROUP, VERIFY_GROUP_BYTES),
            Self::Listed(_) => (LISTED_GROUP, u64::MAX),
        }
    }
}

/// Returns the bytes and rows that were read, and the damaged objects.
fn summarise(report: &VerifyReport) -> (ByteCount, RowCount, Findings) {
    (report.bytes, RowCount(report.rows), report.findings())
}

/// One entry of a file list.
enum ListEntry {
    Object(ManifestEntry),
    /// The part of the list that starts here is damaged. Contains the description.
    Lost(String),
}

/// Returns the entries of a layer's file list at indexes `[start, end)`, in order. Parts outside
/// that range are not read.
async fn listed_between(
    store: &CollectionStore,
    layer: &Layer,
    start: u64,
    end: u64,
) -> Result<Vec<(u64, ListEntry)>, Fault> {
    let mut found = Vec::new();
    for (first, part) in parts(layer) {
        let count: u64 = part.manifest.parts.iter().map(|part| part.entries).sum();
        if first.saturating_add(count) <= start || first >= end {
            continue;
        }
        match store.entries(&part).try_concat().await {
            Ok(entries) => {
                let places = (first..).zip(entries.into_iter().map(ListEntry::Object));
                found.extend(places.filter(|(place, _)| (start..end).contains(place)));
            }
            // Only the span in which the damaged part begins reports the damage, so that it counts
            // once.
            Err(fault) if is_damage(&fault) && first >= start => {
                let lost = format!("{fault}; it lists {count} objects, which were not checked");
                found.push((first, ListEntry::Lost(lost)));
            }
            Err(fault) if is_damage(&fault) => {}
            Err(fault) => return Err(fault),
        }
    }
    Ok(found)
}

/// Reads objects and compares them with the manifest: lengths, digests, and rows.
struct Checker {
    store: CollectionStore,
    path: LayerPath,
    depth: Depth,
    gate: Gate,
    activity: Activity,
}

impl Checker {
    fn new(context: &TaskContext, store: CollectionStore, path: LayerPath, depth: Depth) -> Self {
        Self {
            store,
            path,
            depth,
            gate: context.shared.gate.clone(),
            activity: context.activity.clone(),
        }
    }
}

impl Stage for Checker {
    type Input = Vec<ManifestEntry>;
    /// The bytes and rows that were read, and the damaged objects.
    type Output = (ByteCount, RowCount, Findings);
    const NAME: &'static str = "checker";

    async fn run(&mut self, entries: Vec<ManifestEntry>) -> Result<Self::Output, Fault> {
        let mut report = VerifyReport::default();
        let is_small = |entry: &ManifestEntry| entry.object.length <= SMALL_OBJECT;
        for together in entries.chunk_by(|one, next| is_small(one) && is_small(next)) {
            self.gate.check()?;
            self.store
                .verify_objects(&self.path, together, self.depth, &mut report)
                .await?;
            let lengths = together.iter().map(|entry| entry.object.length.0);
            self.activity.read(lengths.sum());
        }
        Ok(summarise(&report))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_keys_in_the_same_order() {
        for pair in [0, 1, 255, 256, u64::MAX - 1, u64::MAX].windows(2) {
            assert!(place_key(pair[0]) < place_key(pair[1]));
        }
        assert_eq!(key_place(&place_key(77), 0), Ok(77));
        assert_eq!(key_place(&[], 5), Ok(5));
        assert!(key_place(&[1, 2], 0).is_err());
    }
}
