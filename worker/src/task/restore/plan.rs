//! Plans the restore of one member.

use futures::StreamExt;
use holdfast_format::MemberPlan;
use holdfast_source::RestoreTable;
use holdfast_types::{
    ByteCount, Fault, KeyRange, RelationId, RestoreMember, RestoreSpec, TableName,
};
use std::collections::BTreeMap;

use crate::bounds::{MANIFEST_DEADLINE, SOURCE_CALL_DEADLINE};
use crate::task::context::TaskContext;
use crate::task::cut::SpanCutter;
use crate::task::halt::Halt;
use crate::task::layers::{JobLayers, job_layers};
use crate::task::logged::CollectedRows;
use crate::task::plan_batches::PlanBatches;

/// Creates the tables on the member, and splits their data in the layers into spans.
pub(crate) async fn run(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
    span_size: ByteCount,
) -> Result<(), Halt> {
    let restored = restore_member(spec, member)?;
    let source = context.source(spec.kind, member)?;
    let layers = job_layers(context).await?;
    let plan = layers.member(&restored.from)?;
    if let Some(log) = CollectedRows::of(context, spec, &layers, plan)? {
        let checking = Box::pin(log.check());
        context
            .read("checking the collected log", MANIFEST_DEADLINE, checking)
            .await?;
    }
    let tables: Vec<RestoreTable> = plan
        .relations
        .iter()
        .map(|held| RestoreTable {
            relation: held.relation.clone(),
            name: target_name(spec, &held.relation.name),
        })
        .collect();
    let doing = format!("creating the tables on member {}", restored.member.name);
    let job = context.lease().task.job;
    let preparing = source.prepare_restore(job, &tables, spec.into_existing);
    context
        .write(&doing, SOURCE_CALL_DEADLINE, preparing)
        .await?;
    report_spans(context, &layers, plan, span_size).await
}

/// Cuts a member's relations into spans by the layers' file lists, and reports the plan.
pub(crate) async fn report_spans(
    context: &TaskContext,
    layers: &JobLayers,
    plan: &MemberPlan,
    span_size: ByteCount,
) -> Result<(), Halt> {
    let cutting = cut(layers, plan, span_size);
    let mut cutters = context
        .read("reading the file lists", MANIFEST_DEADLINE, cutting)
        .await?;
    let mut batches = PlanBatches::new(context);
    for held in &plan.relations {
        let id = held.relation.id;
        batches.relation(&held.relation).await?;
        let mut spans = cutters.remove(&id).map(SpanCutter::cut).unwrap_or_default();
        // A table that is empty in the layers may have rows in the collected log.
        if spans.is_empty() && layers.log_point.is_some() && !held.relation.name.is_database() {
            spans.push((KeyRange::all(), ByteCount(1)));
        }
        for (range, weight) in &spans {
            batches.span(id, range, *weight).await?;
        }
    }
    batches.finish().await
}

/// Reads every layer's file list once, and collects the start keys of each relation's objects.
async fn cut(
    layers: &JobLayers,
    plan: &MemberPlan,
    span_size: ByteCount,
) -> Result<BTreeMap<RelationId, SpanCutter>, Fault> {
    let mut cutters: BTreeMap<RelationId, (usize, SpanCutter)> = plan
        .relations
        .iter()
        .map(|held| {
            (
                held.relation.id,
                (held.first_layer, SpanCutter::new(span_size)),
            )
        })
        .collect();
    for (index, layer) in layers.layers.iter().enumerate() {
        let mut stream = layers.store.entries(layer);
        while let Some(batch) = stream.next().await {
            for entry in batch?.iter().filter(|entry| entry.member == plan.index) {
                if let Some((first, cutter)) = cutters.get_mut(&entry.relation)
                    && index >= *first
                {
                    cutter.add(&entry.range.start, entry.object.logical);
                }
            }
        }
        for (_, cutter) in cutters.values_mut() {
            cutter.end_layer();
        }
    }
    Ok(cutters
        .into_iter()
        .map(|(id, (_, cutter))| (id, cutter))
        .collect())
}

/// Returns the restore's member at index `member`.
pub(crate) fn restore_member(spec: &RestoreSpec, member: u32) -> Result<&RestoreMember, Fault> {
    spec.members
        .get(member as usize)
        .ok_or_else(|| Fault::internal(format!("the restore has no member {member}")))
}

/// Returns the restored name of a table in the backup.
pub(crate) fn target_name(spec: &RestoreSpec, name: &TableName) -> TableName {
    TableName {
        database: spec
            .renamed
            .get(&name.database)
            .unwrap_or(&name.database)
            .clone(),
        table: name.table.clone(),
    }
}
