//! Plans the backup of one member.

use holdfast_source::Source;
use holdfast_types::{BackupSpec, ByteCount, ErrorCode, Fault, Position, Relation, Target};
use std::sync::Arc;

use crate::bounds::{SOURCE_CALL_DEADLINE, SOURCE_SCAN_DEADLINE};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::plan_batches::PlanBatches;
use crate::task::window::window_of;

/// Places the hold, describes the member as of the layer's end, and splits it into spans.
pub(crate) async fn run(
    context: &TaskContext,
    spec: &BackupSpec,
    member: u32,
    span_size: ByteCount,
) -> Result<(), Halt> {
    let name = context.member(member)?.name.clone();
    let source = context.source(spec.kind, member)?;
    let end = Position::from(spec.end);
    // Advance the member's clock first. All later commits then lie after the end, so the state at
    // the end is fixed.
    let doing = format!("asking member {name} for its position");
    context
        .read(&doing, SOURCE_CALL_DEADLINE, source.position(end))
        .await?;
    if let Some(hold) = context.grant.hold {
        let at = spec.parent.as_ref().map_or(spec.end, |parent| parent.end);
        let doing = format!("placing hold {hold} on member {name}");
        let holding = source.hold(hold, at.into());
        context.write(&doing, SOURCE_CALL_DEADLINE, holding).await?;
    }
    let doing = format!("describing member {name}");
    let relations = context
        .read(&doing, SOURCE_CALL_DEADLINE, describe(&source, spec))
        .await?;
    let mut batches = PlanBatches::new(context);
    for relation in &relations {
        batches.relation(relation).await?;
        if relation.name.is_database() {
            continue;
        }
        let doing = format!("planning {} of member {name}", relation.name);
        let planning = source.plan(relation.id, window_of(spec, relation), span_size);
        let ranges = context.read(&doing, SOURCE_SCAN_DEADLINE, planning).await?;
        for (range, weight) in &ranges {
            batches.span(relation.id, range, *weight).await?;
        }
    }
    batches.finish().await
}

/// Returns the member's relations that belong in the layer, sorted by id.
async fn describe(source: &Arc<dyn Source>, spec: &BackupSpec) -> Result<Vec<Relation>, Fault> {
    let end = Position::from(spec.end);
    let mut relations = match source.describe(&spec.target, end).await {
        // With several members, one need not have every target. The leader checks that some member
        // has each.
        Err(fault) if fault.code == ErrorCode::NotFound && spec.members.len() > 1 => {
            let mut all = source.describe(&Target::Source, end).await?;
            all.retain(|relation| spec.target.covers(&relation.name));
            all
        }
        other => other?,
    };
    let after = match &spec.parent {
        Some(parent) if spec.history => Some(Position::from(parent.end)),
        _ => None,
    };
    if let Some(after) = after {
        relations.extend(source.dropped(&spec.target, after, end).await?);
    }
    let databases = source.describe_databases(&spec.target, after, end).await?;
    relations.extend(databases);
    relations.sort();
    relations.dedup_by_key(|relation| relation.id);
    Ok(relations)
}

/// Looks up a span's relation at the source, for grants that do not include it.
pub(crate) async fn find_relation(
    source: &Arc<dyn Source>,
    spec: &BackupSpec,
    id: holdfast_types::RelationId,
) -> Result<Relation, Fault> {
    let relations = describe(source, spec).await?;
    relations
        .into_iter()
        .find(|relation| relation.id == id)
        .ok_or_else(|| {
            Fault::not_found(format!(
                "the member has no relation {id} at the end of the backup"
            ))
        })
}
