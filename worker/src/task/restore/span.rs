//! Restores one span part by part, starting at the committed frontier.

use holdfast_collection::CollectionStore;
use holdfast_proto::SpanWork;
use holdfast_types::{ByteCount, RestoreSpec, RowCount, TableName};

use super::plan::{restore_member, target_name};
use crate::bounds::{LOAD_PIECE, SOURCE_SCAN_DEADLINE};
use crate::task::backup::span::note;
use crate::task::context::{TaskContext, part_limit};
use crate::task::frontier::{Frontier, SpanProgress};
use crate::task::halt::Halt;
use crate::task::layers::job_layers;
use crate::task::loader::Loader;
use crate::task::logged::CollectedRows;
use crate::task::merge_reader::{MergeReader, MergeRequest};

/// The origin and the destination of a restored span.
struct SpanInputs {
    store: CollectionStore,
    request: MergeRequest,
    /// The table's name in the backup.
    from: TableName,
    /// The table's restored name.
    into: TableName,
}

/// Restores one span.
pub(crate) async fn run(
    context: &TaskContext,
    spec: &RestoreSpec,
    span: &SpanWork,
) -> Result<(), Halt> {
    let member = &context.member(span.member)?.name;
    let source = context.source(spec.kind, span.member)?;
    let found = find(context, spec, span).await?;
    let reading = format!("reading the layers of {}", found.from);
    let loading = format!("loading {} on member {member}", found.into);
    let limit = part_limit(spec.part_size);
    let reader = context.stage(MergeReader::new(context, found.store, found.request));
    let loader = context.stage(Loader::new(context, source, found.into));
    let reporter = context.reporter();
    let mut frontier = Frontier::of(span);
    loop {
        let mut progress = SpanProgress::default();
        // Send a part to the member in pieces, so that only one piece is in memory at a time.
        let (to, last) = loop {
            let piece_limit = limit.saturating_sub(progress.written.0).min(LOAD_PIECE);
            let piece = context
                .read(&reading, SOURCE_SCAN_DEADLINE, reader.process(piece_limit))
                .await?;
            note(context, piece.read, ByteCount(piece.logical));
            progress.read += ByteCount(piece.read);
            progress.written += ByteCount(piece.logical);
            progress.rows += RowCount(piece.rows.len() as u64);
            if !piece.rows.is_empty() {
                let writing = loader.process(piece.rows);
                context
                    .write(&loading, SOURCE_SCAN_DEADLINE, writing)
                    .await?;
            }
            if piece.last || progress.written.0 >= limit {
                break (piece.to, piece.last);
            }
        };
        let to = (!last).then(|| context.seal(&to));
        let checkpoint = frontier.checkpoint(to, progress);
        context.report(&reporter, checkpoint).await?;
        context.activity.committed(0);
        if last {
            return Ok(());
        }
    }
}

/// Finds the layers' objects that contain the rest of the span.
async fn find(
    context: &TaskContext,
    spec: &RestoreSpec,
    span: &SpanWork,
) -> Result<SpanInputs, Halt> {
    let restored = restore_member(spec, span.member)?;
    let finding = MergeRequest::find(context, &restored.from, span, spec.part_size);
    let (store, mut request, relation) = finding.await?;
    let layers = job_layers(context).await?;
    let plan = layers.member(&restored.from)?;
    if let Some(log) = CollectedRows::of(context, spec, &layers, plan)? {
        let reading = Box::pin(log.of_span(span.relation, &request.range));
        let doing = "reading the collected log";
        request.collected = context.read(doing, SOURCE_SCAN_DEADLINE, reading).await?;
        request.as_of = spec.as_of;
    }
    Ok(SpanInputs {
        store,
        request,
        into: target_name(spec, &relation.name),
        from: relation.name,
    })
}
