//! Ends a restore on one member, by publishing or discarding it.

use holdfast_types::RestoreSpec;

use crate::bounds::LOGGED_DEADLINE;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::restore_of;
use crate::task::logged::notes::noting;

pub(crate) async fn finish(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let source = context.logged(spec.kind, member)?;
    let (restore, layer_reader) = restore_of(context, spec, member).await?;
    let doing = format!("finishing the restore on member {name}");
    let finishing = source.finish_restore(&restore, &layer_reader);
    let finishing = context.write(&doing, LOGGED_DEADLINE, finishing);
    let sum = noting(context, &restore.notes, &doing, finishing).await?;
    context.report_done(Some(sum)).await
}

pub(crate) async fn revert(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let source = context.logged(spec.kind, member)?;
    let doing = format!("undoing the restore on member {name}");
    let discarding = source.discard_restore(context.lease().task.job);
    context.write(&doing, LOGGED_DEADLINE, discarding).await?;
    context.report_done(None).await
}
