//! Plans the backup of one member: places the hold and splits the member into spans.

use holdfast_source::PLANNED_BYTES;
use holdfast_types::{BackupSpec, DatabaseName, Fault};
use std::collections::BTreeMap;

use crate::bounds::LOGGED_DEADLINE;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::backup_of;
use crate::task::logged::lost_commits::report_lost_commits;
use crate::task::logged::notes::noting;
use crate::task::plan_batches::PlanBatches;

pub(crate) async fn run(context: &TaskContext, spec: &BackupSpec, member: u32) -> Result<(), Halt> {
    let name = context.member(member)?.name.clone();
    let source = context.logged(spec.kind, member)?;
    let backup = backup_of(context, spec, member).await?;
    let doing = format!(
        "placing hold {} on member {name} and describing it",
        backup.hold
    );
    let beginning = source.begin(&backup);
    let beginning = context.write(&doing, LOGGED_DEADLINE, beginning);
    let begun = noting(context, &backup.notes, &doing, beginning).await;
    let (settling, others): (Vec<_>, Vec<_>) =
        report_lost_commits(context, &backup.lost_commits, begun)
            .await?
            .into_iter()
            .partition(|planned| planned.settles);
    let mut bytes: BTreeMap<&DatabaseName, usize> = BTreeMap::new();
    for planned in &others {
        let relation = &planned.relation;
        let held = bytes.entry(&relation.name.database).or_default();
        *held += planned.planned_bytes();
        if *held > PLANNED_BYTES {
            return Err(Halt::Failed(
                Fault::unsupported(format!(
                        "database \"{}\" of member {name} has more relations than one backup can handle",
                        relation.name.database.escape_debug()
                    ),
                )
                .hint("back up the tables that you need by name"),
            ));
        }
    }
    let mut batches = PlanBatches::new(context);
    for planned in &others {
        batches.relation(&planned.relation).await?;
        for (range, weight) in &planned.spans {
            batches.span(planned.relation.id, range, *weight).await?;
        }
    }
    // With several members, one may have none of the targets.
    if settling.is_empty() && !(backup.partial && others.is_empty()) {
        return Err(contract_error(
            &name.to_string(),
            "has no database to finish",
        ));
    }
    for planned in &settling {
        if !planned.relation.name.is_database() {
            return Err(contract_error(
                &name.to_string(),
                "finishes a relation that is not a database",
            ));
        }
        batches.relation(&planned.relation).await?;
        let weights = planned.spans.iter().map(|(_, weight)| *weight);
        batches.settling(planned.relation.id, weights.sum()).await?;
    }
    batches.finish().await
}

fn contract_error(member: &str, what: &str) -> Halt {
    Halt::Failed(Fault::internal(format!(
        "the plan of member {member} {what}"
    )))
}
