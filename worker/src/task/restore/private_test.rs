//! The tasks of a restore test on a private server. They contact no member.
//!
//! No other worker can reach that server, so the whole test of a member is one span. An interrupted span starts
//! again from nothing. If the machine has no server for it, the span verifies the backup's objects instead.

use futures::TryStreamExt;
use holdfast_collection::{Depth, VerifyReport};
use holdfast_proto::{SpanWork, Work};
use holdfast_source::{LoadProgress, PrivateTestOutcome};
use holdfast_types::{
    ByteCount, Fault, KeyRange, Lsn, MemberName, NoteKind, Position, Relation, RelationId,
    RestoreSpec, RowSum, TableName,
};

use super::plan::restore_member;
use crate::bounds::{LOGGED_DEADLINE, MANIFEST_DEADLINE};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::layers::{JobLayers, job_layers};
use crate::task::logged::layer_reader::restore_of;
use crate::task::logged::notes::send_notes;
use crate::task::logged::progress::Checkpoints;
use crate::task::plan_batches::PlanBatches;

/// Runs a task of the test.
pub(super) async fn run(
    context: &TaskContext,
    spec: &RestoreSpec,
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { member, .. } => plan(context, spec, *member).await,
        Work::Span(span) => test(context, spec, span).await,
        Work::Finish { .. } | Work::Revert { .. } => context.report_done(None).await,
    }
}

async fn plan(context: &TaskContext, spec: &RestoreSpec, member: u32) -> Result<(), Halt> {
    let size = estimate_member_size(&*job_layers(context).await?, spec);
    let relation = Relation {
        id: RelationId(0),
        name: TableName::of_database(context.member(member)?.name.as_str()),
        created_at: Position::Lsn(Lsn::ZERO),
        dropped_at: None,
        definition: Vec::new(),
    };
    let mut batches = PlanBatches::new(context);
    batches.relation(&relation).await?;
    batches.span(relation.id, &KeyRange::all(), size).await?;
    batches.finish().await
}

fn estimate_member_size(layers: &JobLayers, spec: &RestoreSpec) -> ByteCount {
    let manifests = layers.layers.iter().map(|layer| &layer.manifest);
    let all: u64 = manifests.map(|manifest| manifest.totals.logical.0).sum();
    ByteCount(all / spec.members.len().max(1) as u64)
}

async fn test(context: &TaskContext, spec: &RestoreSpec, span: &SpanWork) -> Result<(), Halt> {
    let member = &restore_member(spec, span.member)?.from;
    let layers = job_layers(context).await?;
    let (restore, layer_reader) = restore_of(context, spec, span.member).await?;
    let notes = &restore.notes;
    let tester = context.shared.sources.private_tester(spec.kind)?;
    let doing = format!("restoring member {member} on a private server");
    let testing = tester.test(&restore, &layer_reader, estimate_member_size(&layers, spec));
    // The notes wait for the outcome, because those of an abandoned restore would mislead.
    let sum = match context.read(&doing, LOGGED_DEADLINE, testing).await {
        Ok(PrivateTestOutcome::Restored(sum)) => sum,
        Ok(PrivateTestOutcome::NoServer(why)) => {
            drop(notes.take_all());
            restore.steps.clear();
            verify_objects(context, &layers, member).await?;
            let reason = describe_reason(context, why);
            let text = format!(
                "nothing was restored, and only the backup's objects were verified: {reason}"
            );
            notes.with_kind(NoteKind::NotRestored { reason }).add(text);
            RowSum::default()
        }
        Err(Halt::Failed(fault)) if !fault.is_retryable() => {
            send_notes(context, notes).await?;
            return Err(Halt::Failed(fault));
        }
        Err(halt) => return Err(halt),
    };
    let mut progress = Checkpoints::of(context, span, KeyRange::all(), &doing, notes);
    let outcome = progress.advance(None, sum.bytes, sum.bytes, sum.rows).await;
    progress.conclude(outcome.map_err(Halt::from))
}

fn describe_reason(context: &TaskContext, why: Fault) -> String {
    let worker = &context.shared.config.id;
    let remedy = why.hint.map(|hint| format!("{hint}, or "));
    format!(
        "worker {worker}: {}; {}name a source for the tests with --prove-into",
        why.message,
        remedy.unwrap_or_default()
    )
}

/// Reads all objects of a member in the job's layers, and checks their digests and rows.
async fn verify_objects(
    context: &TaskContext,
    layers: &JobLayers,
    member: &MemberName,
) -> Result<(), Halt> {
    let mut report = VerifyReport::default();
    for layer in &layers.layers {
        let path = &layer.manifest.path;
        let doing = format!("verifying objects of layer {path}");
        let members = &layer.manifest.members;
        let own = members.iter().position(|held| held.name == *member);
        let mut list = layers.store.entries(layer);
        while let Some(entries) = context
            .read(&doing, MANIFEST_DEADLINE, list.try_next())
            .await?
        {
            for entry in entries {
                if Some(usize::from(entry.member)) != own {
                    continue;
                }
                let one = std::slice::from_ref(&entry);
                let store = &layers.store;
                let verifying = store.verify_objects(path, one, Depth::Rows, &mut report);
                context.read(&doing, LOGGED_DEADLINE, verifying).await?;
                context.activity.read(entry.object.logical.0);
            }
        }
    }
    match report.findings().fault() {
        Some(damage) => Err(Halt::Failed(damage)),
        None => Ok(()),
    }
}
