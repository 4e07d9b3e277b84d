//! Compaction, which merges layers of a chain into one. It reads only the collection, not the
//! source.
//!
//! The result equals a single incremental from the start of the first merged layer to the end of
//! the last. It contains the newest version of every key in that period. Deletions are included,
//! unless the relation was created in that period.

use holdfast_proto::SpanWork;
use holdfast_types::{BackupSpec, ByteCount};

use super::backup_span::store_parts;
use super::context::TaskContext;
use super::halt::Halt;
use super::layers::job_layers;
use super::merge_reader::{MergeReader, MergeRequest};
use super::restore_plan::report_spans;
use super::window::window_of;

/// Splits one member's data in the layers into spans.
pub(super) async fn plan(
    context: &TaskContext,
    member: u32,
    span_size: ByteCount,
) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let layers = job_layers(context).await?;
    report_spans(context, &layers, layers.member(name)?, span_size).await
}

/// Merges one span.
pub(super) async fn run(
    context: &TaskContext,
    spec: &BackupSpec,
    span: &SpanWork,
) -> Result<(), Halt> {
    let member = &context.member(span.member)?.name;
    let finding = MergeRequest::find(context, member, span, spec.part_size);
    let (store, request, relation) = finding.await?;
    let request = MergeRequest {
        deletions: window_of(spec, &relation).after.is_some(),
        ..request
    };
    let reader = context.stage(MergeReader::new(context, store, request));
    let reading = format!("reading the layers of {}", relation.name);
    store_parts(context, spec, span, &reader, &reading).await
}
