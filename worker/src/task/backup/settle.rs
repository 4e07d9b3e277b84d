//! Settles a database after all other spans of its member are done.

use holdfast_proto::SpanWork;
use holdfast_types::{BackupSpec, KeyRange};

use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::backup_of;
use crate::task::logged::lost_commits::report_lost_commits;
use crate::task::logged::notes::noting;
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
    let backup = backup_of(context, spec, span.member).await?;
    let store = context.collection_for(span.member).await?;
    let doing = format!("finishing {} of member {member}", relation.name);
    let notes = &backup.notes;
    let mut layer_writer =
        SpanWriter::new(context, store, spec, span, KeyRange::all(), &doing, notes);
    // A settling span reports nothing before its end, so notes can be sent meanwhile.
    let settling = source.settle(&backup, relation, &span.planned, &mut layer_writer);
    let settling = context.drive(&doing, settling);
    let found = noting(context, notes, &doing, settling).await;
    let found = report_lost_commits(context, &backup.lost_commits, found).await;
    let outcome = layer_writer.end_settling(context, &doing, found).await;
    layer_writer.conclude(outcome)
}
