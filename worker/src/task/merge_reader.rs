//! The first stage of a restore: merges the layers into parts of final rows.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use holdfast_collection::CollectionStore;
use holdfast_env::Env;
use holdfast_format::{Change, Entry, ManifestEntry, MergeStep, Merger, SpanFileReader};
use holdfast_proto::SpanWork;
use holdfast_source::{Change as RowChange, Row};
use holdfast_types::{Fault, KeyRange, LayerPath, MemberName, Position, Relation};
use std::collections::VecDeque;
use std::sync::Arc;

use super::activity::Activity;
use super::context::{TaskContext, part_limit};
use super::halt::Halt;
use super::layers::job_layers;
use super::part::{Part, PartBuilder};
use super::stage::Stage;
use crate::agent::Gate;
use crate::bounds::MANIFEST_DEADLINE;

/// The number of blocks decoded at once, about a megabyte of rows.
const BLOCKS: usize = 16;

/// The inputs of a merge.
pub(crate) struct MergeRequest {
    /// The objects of each layer in key order, with the newest layer first.
    pub(crate) layers: Vec<(LayerPath, Vec<ManifestEntry>)>,
    /// The range's rows from the collected log, sorted by key. They are newer than all layers.
    pub(crate) collected: Vec<Entry>,
    /// The key range to read.
    pub(crate) range: KeyRange,
    /// The position that is restored.
    pub(crate) as_of: Position,
    /// Whether to keep deletions, because the output will apply on top of older layers.
    pub(crate) deletions: bool,
    /// The memory budget for open objects, in stored bytes. Objects that fit are read whole and
    /// checked against their full digest. Larger ones are read block by block. Each block is
    /// checked against the index, whose digest and totals are verified first.
    pub(crate) memory: u64,
}

impl MergeRequest {
    /// Finds the objects in the job's layers that contain the rest of a span, and the span's
    /// relation. `member` is the member's name in those layers.
    pub(super) async fn find(
        context: &TaskContext,
        member: &MemberName,
        span: &SpanWork,
        part_size: u64,
    ) -> Result<(CollectionStore, Self, Relation), Halt> {
        let range = context.open_range(&span.frontier, &span.end)?;
        let cache = &context.shared.layers;
        let layers = job_layers(context).await?;
        let (plan, held) = layers.relation(member, span.relation)?;
        let listing = cache.entries(context, &layers, plan.index, held, &range);
        let entries = context
            .read("reading the file lists", MANIFEST_DEADLINE, listing)
            .await?;
        let of_span = entries.iter().map(|(path, entries)| {
            let overlapping = entries
                .iter()
                .filter(|entry| entry.range.overlaps(&range))
                .cloned();
            (path.clone(), overlapping.collect())
        });
        let request = Self {
            layers: of_span.collect(),
            collected: Vec::new(),
            range: range.clone(),
            as_of: plan.position,
            deletions: false,
            memory: part_limit(part_size),
        };
        Ok((layers.store.clone(), request, held.relation.clone()))
    }
}

/// Merges all layers into the rows of a range as of a position, part by part. It returns the newest
/// version of every key, and omits deletions unless they are requested. One object per layer is
/// open at a time.
pub(crate) struct MergeReader {
    store: CollectionStore,
    env: Env,
    merger: Merger,
    layers: Vec<LayerCursor>,
    range: KeyRange,
    whole_limit: u64,
    /// The first row of the next part.
    held: Option<Row>,
    gate: Gate,
    activity: Activity,
}

struct LayerCursor {
    path: LayerPath,
    entries: VecDeque<ManifestEntry>,
    open: Option<OpenObject>,
}

enum OpenObject {
    Whole {
        reader: Arc<SpanFileReader<Bytes>>,
        file: Bytes,
        blocks: std::ops::Range<usize>,
        name: String,
    },
    Streamed(BoxStream<'static, Result<Vec<Entry>, Fault>>),
}

impl MergeReader {
    pub(crate) fn new(
        context: &TaskContext,
        store: CollectionStore,
        request: MergeRequest,
    ) -> Self {
        let count = request.layers.len();
        let mut merger = Merger::new(count + 1, Some(request.as_of));
        merger.feed(count, request.collected);
        merger.end(count);
        let range = request.range;
        let layers = request.layers.into_iter().map(|(path, mut entries)| {
            entries.retain(|entry| entry.range.overlaps(&range));
            LayerCursor {
                path,
                entries: entries.into(),
                open: None,
            }
        });
        Self {
            layers: layers.collect(),
            store,
            env: context.shared.env.clone(),
            merger: if request.deletions {
                merger.keeping_deletions()
            } else {
                merger
            },
            whole_limit: request.memory / (count.max(1) as u64),
            range,
            held: None,
            gate: context.shared.gate.clone(),
            activity: context.activity.clone(),
        }
    }

    /// Feeds a layer's next rows to the merger, or signals the layer's end. Returns the stored
    /// bytes read.
    async fn feed(&mut self, layer: usize) -> Result<u64, Fault> {
        let Some(cursor) = self.layers.get_mut(layer) else {
            self.merger.end(layer);
            return Ok(0);
        };
        let mut read = 0;
        loop {
            self.gate.check()?;
            if let Some(open) = &mut cursor.open {
                match next_rows(&self.env, open, &self.range).await? {
                    Some(rows) => {
                        self.merger.feed(layer, rows);
                        return Ok(read);
                    }
                    None => cursor.open = None,
                }
            }
            let Some(entry) = cursor.entries.pop_front() else {
                self.merger.end(layer);
                return Ok(read);
            };
            let opened = open(
                &self.store,
                &cursor.path,
                &entry,
                &self.range,
                self.whole_limit,
            );
            let (object, bytes) = opened
                .await
                .map_err(|fault| fault.context(format_args!("layer {}", cursor.path)))?;
            cursor.open = Some(object);
            self.activity.read(bytes);
            read += bytes;
        }
    }
}

async fn open(
    store: &CollectionStore,
    path: &LayerPath,
    entry: &ManifestEntry,
    range: &KeyRange,
    whole_limit: u64,
) -> Result<(OpenObject, u64), Fault> {
    let object = &entry.object;
    let store = &store.of_member(path, entry.member).await?;
    if object.length.0 <= whole_limit {
        let file = store.get_verified(path, object).await?;
        let reader = SpanFileReader::open(file.clone())
            .map_err(|fault| fault.context(format_args!("object {}", object.name)))?;
        let blocks = reader.index().blocks_for(range);
        let opened = OpenObject::Whole {
            reader: Arc::new(reader),
            file,
            blocks,
            name: object.name.clone(),
        };
        return Ok((opened, object.length.0));
    }
    let opened = store.open_span(path, object).await?;
    let index = opened.index();
    let blocks = index.blocks().get(index.blocks_for(range));
    let bytes = blocks
        .unwrap_or_default()
        .iter()
        .map(|block| block.bytes.end.saturating_sub(block.bytes.start))
        .sum();
    Ok((OpenObject::Streamed(opened.read(range.clone())), bytes))
}

/// Returns an object's next rows within the range, or `None` at its end.
async fn next_rows(
    env: &Env,
    open: &mut OpenObject,
    range: &KeyRange,
) -> Result<Option<Vec<Entry>>, Fault> {
    let (reader, file, blocks, name) = match open {
        OpenObject::Streamed(stream) => return stream.next().await.transpose(),
        OpenObject::Whole {
            reader,
            file,
            blocks,
            name,
        } => (reader, file, blocks, name),
    };
    if blocks.start >= blocks.end {
        return Ok(None);
    }
    let run = blocks.start..blocks.end.min(blocks.start + BLOCKS);
    blocks.start = run.end;
    let reader = Arc::clone(reader);
    let file = file.clone();
    let range = range.clone();
    let decoded = env
        .blocking(move || decode(&reader, &file, run, &range))
        .await;
    decoded
        .map(Some)
        .map_err(|fault| fault.context(format_args!("object {name}")))
}

fn decode(
    reader: &SpanFileReader<Bytes>,
    file: &Bytes,
    run: std::ops::Range<usize>,
    range: &KeyRange,
) -> Result<Vec<Entry>, Fault> {
    let index = reader.index();
    let mut rows = Vec::new();
    for block in index.blocks().get(run).unwrap_or_default() {
        let bounds = usize::try_from(block.bytes.start)
            .ok()
            .zip(usize::try_from(block.bytes.end).ok())
            .filter(|(start, end)| start <= end && *end <= file.len());
        let Some((start, end)) = bounds else {
            return Err(Fault::corrupted("a block extends past the end of its file"));
        };
        let mut entries = index.decode(block, file.slice(start..end))?;
        entries.retain(|entry| range.contains(&entry.key));
        rows.append(&mut entries);
    }
    Ok(rows)
}

impl Stage for MergeReader {
    /// The logical size in bytes at which the part, or piece of a part, ends.
    type Input = u64;
    type Output = Part;
    const NAME: &'static str = "reader";

    async fn run(&mut self, limit: u64) -> Result<Part, Fault> {
        let mut builder = PartBuilder::new(limit);
        let mut read = 0;
        if let Some(row) = self.held.take() {
            builder.push(row);
        }
        loop {
            match self.merger.step()? {
                MergeStep::Need(layer) => read += self.feed(layer).await?,
                MergeStep::Done => return Ok(builder.finish(true, read)),
                MergeStep::Row(entry) => {
                    let row = into_row(entry);
                    if builder.is_full_for(&row) {
                        self.held = Some(row);
                        return Ok(builder.finish(false, read));
                    }
                    builder.push(row);
                }
            }
        }
    }
}

pub(super) fn into_row(entry: Entry) -> Row {
    Row {
        key: entry.key,
        position: entry.position,
        change: match entry.change {
            Change::Put(value) => RowChange::Put(value),
            Change::Delete => RowChange::Delete,
        },
    }
}
