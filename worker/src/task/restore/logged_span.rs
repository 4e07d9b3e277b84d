//! Restores one span.

use holdfast_proto::SpanWork;
use holdfast_types::RestoreSpec;

use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::restore_of;
use crate::task::logged::progress::Checkpoints;
use crate::task::logged::relation_of;

pub(crate) async fn run(
    context: &TaskContext,
    spec: &RestoreSpec,
    span: &SpanWork,
) -> Result<(), Halt> {
    let member = &context.member(span.member)?.name;
    let source = context.logged(spec.kind, span.member)?;
    let relation = relation_of(span)?;
    let range = context.open_range(&span.frontier, &span.end)?;
    let (restore, layer_reader) = restore_of(context, spec, span.member).await?;
    let doing = format!("loading {} on member {member}", relation.name);
    let mut progress = Checkpoints::of(context, span, range.clone(), &doing, &restore.notes);
    let loading = source.load(&restore, relation, range, &layer_reader, &mut progress);
    // A load writes only to the member, which rolls back abandoned writes.
    let outcome = context.drive(&doing, loading).await;
    progress.conclude(outcome)
}
