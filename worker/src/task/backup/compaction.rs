//! Compaction, which merges layers of a chain into one. It reads only the collection, not the
//! source.
//!
//! The result equals a single incremental from the start of the first merged layer to the end of
//! the last. It contains the newest version of every key in that period. Deletions are included,
//! unless the relation was created in that period.

use holdfast_proto::SpanWork;
use holdfast_types::{BackupSpec, ByteCount};

use super::span::store_parts;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::layers::job_layers;
use crate::task::merge_reader::{MergeReader, MergeRequest};
use crate::task::restore::plan::report_spans;
use crate::task::window::window_of;

/// Splits one member's data in the layers into spans.
pub(crate) async fn plan(
    context: &TaskContext,
    member: u32,
    span_size: ByteCount,
) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let layers = job_layers(context).await?;
    report_spans(context, &layers, layers.member(name)?, span_size).await
}

/// Merges one span.
pub(crate) async fn run(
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
