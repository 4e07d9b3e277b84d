//! Backs up one span of a relation.

use holdfast_proto::SpanWork;
use holdfast_types::BackupSpec;

use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::backup_of;
use crate::task::logged::relation_of;
use crate::task::logged::span_writer::SpanWriter;

pub(crate) async fn run(
    context: &TaskContext,
    spec: &BackupSpec,
    span: &SpanWork,
) -> Result<(), Halt> {
    let member = &context.member(span.member)?.name;
    let source = context.logged(spec.kind, span.member)?;
    let relation = relation_of(span)?;
    let range = context.open_range(&span.frontier, &span.end)?;
    let backup = backup_of(context, spec, span.member).await?;
    let store = context.collection_for(span.member).await?;
    let doing = format!("reading {} of member {member}", relation.name);
    let notes = &backup.notes;
    let mut layer_writer =
        SpanWriter::new(context, store, spec, span, range.clone(), &doing, notes);
    let reading = source.read(&backup, relation, range, &mut layer_writer);
    let outcome = context.drive(&doing, reading).await;
    if matches!(outcome, Err(Halt::Failed(_))) {
        layer_writer.index_after_failure().await;
    }
    layer_writer.conclude(outcome)
}
