//! Plans the restore of one member: creates the objects that receive the rows, and splits the work
//! into spans.

use holdfast_types::{Fault, RestoreSpec};

use crate::bounds::LOGGED_DEADLINE;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::restore_of;
use crate::task::logged::notes::noting;
use crate::task::plan_batches::PlanBatches;

pub(crate) async fn run(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(), Halt> {
    let name = context.member(member)?.name.clone();
    let source = context.logged(spec.kind, member)?;
    let (restore, layer_reader) = restore_of(context, spec, member).await?;
    let doing = format!("preparing the restore on member {name}");
    let beginning = source.begin_restore(&restore, &layer_reader);
    let beginning = context.write(&doing, LOGGED_DEADLINE, beginning);
    let planned = noting(context, &restore.notes, &doing, beginning).await?;
    let mut batches = PlanBatches::new(context);
    for relation in &planned {
        if relation.settles {
            return Err(Halt::Failed(Fault::internal(format!(
                "the restore plan of member {name} has a settling span, which only backups \
                     can have"
            ))));
        }
        batches.relation(&relation.relation).await?;
        for (range, weight) in &relation.spans {
            batches.span(relation.relation.id, range, *weight).await?;
        }
    }
    batches.finish().await
}
