//! Backs up one span part by part, starting at the committed frontier.

use holdfast_collection::DataName;
use holdfast_proto::SpanWork;
use holdfast_source::ReadRequest;
use holdfast_types::{BackupSpec, ByteCount, ErrorCode, Fault, RowCount};

use super::plan::find_relation;
use crate::bounds::{LOGGED_DEADLINE, SOURCE_CALL_DEADLINE, SOURCE_SCAN_DEADLINE, STORE_DEADLINE};
use crate::task::context::{TaskContext, part_limit};
use crate::task::frontier::{Frontier, SpanProgress};
use crate::task::halt::Halt;
use crate::task::packer::Packer;
use crate::task::part::Part;
use crate::task::reader::Reader;
use crate::task::stage::{Stage, StageHandle};
use crate::task::uploader::Uploader;
use crate::task::window::window_of;

/// Backs up one span.
pub(crate) async fn run(
    context: &TaskContext,
    spec: &BackupSpec,
    span: &SpanWork,
) -> Result<(), Halt> {
    let member = &context.member(span.member)?.name;
    let source = context.source(spec.kind, span.member)?;
    let relation = match &span.record {
        Some(relation) => relation.clone(),
        None => {
            let finding = find_relation(&source, spec, span.relation);
            context
                .read("finding the relation", SOURCE_CALL_DEADLINE, finding)
                .await?
        }
    };
    let reading = format!("reading {} of member {member}", relation.name);
    let request = ReadRequest {
        relation: span.relation,
        range: context.open_range(&span.frontier, &span.end)?,
        window: window_of(spec, &relation),
    };
    let reader = context.stage(Reader::new(context, source, request));
    store_parts(context, spec, span, &reader, &reading).await
}

/// Stores and checkpoints a reader's output for a span, part by part.
pub(crate) async fn store_parts<R>(
    context: &TaskContext,
    spec: &BackupSpec,
    span: &SpanWork,
    reader: &StageHandle<R>,
    reading: &str,
) -> Result<(), Halt>
where
    R: Stage<Input = u64, Output = Part>,
{
    let store = context.collection_for(span.member).await?;
    let limit = part_limit(spec.part_size);
    let packer = context.stage(Packer::new(context.shared.env.clone()));
    let uploader = context.stage(Uploader::new(context, store, spec.path.clone()));
    let reporter = context.reporter();
    let mut frontier = Frontier::of(span);
    let mut objects_put = 0;
    loop {
        let part = context
            .read(reading, SOURCE_SCAN_DEADLINE, reader.process(limit))
            .await?;
        let rows = part.rows.len() as u64;
        let read = part.read;
        let last = part.last;
        let mut objects = Vec::new();
        if rows > 0 {
            let name = DataName::new(context.lease().task, context.lease().epoch, objects_put);
            objects_put = next_sequence(objects_put)?;
            let packing = packer.process(part.rows);
            let packed = context.read("packing", STORE_DEADLINE, packing).await?;
            let doing = format!("uploading {name}");
            // The stage runs in another task, so only its own deadlines see whether bytes move.
            let uploading = uploader.process((name, packed));
            objects.push(context.write(&doing, LOGGED_DEADLINE, uploading).await?);
        }
        let written = objects.iter().map(|object| object.length).sum();
        note(context, read, written);
        let progress = SpanProgress {
            objects,
            read: ByteCount(read),
            written,
            rows: RowCount(rows),
            ..SpanProgress::default()
        };
        let to = (!last).then(|| context.seal(&part.to));
        let checkpoint = frontier.checkpoint(to, progress);
        context.report(&reporter, checkpoint).await?;
        if last {
            return Ok(());
        }
    }
}

fn next_sequence(sequence: u32) -> Result<u32, Fault> {
    sequence.checked_add(1).ok_or_else(|| {
        Fault::new(
            ErrorCode::ResourceExhausted,
            "a span has too many parts to number its objects",
        )
        .hint("use a larger part size")
    })
}

/// Adds a part to the worker's counters.
pub(crate) fn note(context: &TaskContext, read: u64, written: ByteCount) {
    let mut stats = context.shared.stats.update();
    stats.bytes_read = stats.bytes_read.saturating_add(read);
    stats.bytes_written = stats.bytes_written.saturating_add(written.0);
}
