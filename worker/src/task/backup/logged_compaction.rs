//! Compacts a chain's layers database by database. The source computes the merged result.

use holdfast_proto::SpanWork;
use holdfast_source::{LoggedCompaction, Notes};
use holdfast_types::{BackupSpec, ByteCount, KeyRange, Relation};

use crate::task::context::{TaskContext, part_limit};
use crate::task::halt::Halt;
use crate::task::layers::job_layers;
use crate::task::logged::layer_reader::JobLayerReader;
use crate::task::logged::relation_of;
use crate::task::logged::span_writer::SpanWriter;
use crate::task::plan_batches::PlanBatches;

/// Plans a span for each database that the last merged layer contains or lists as missing.
pub(crate) async fn plan(context: &TaskContext, member: u32) -> Result<(), Halt> {
    let name = &context.member(member)?.name;
    let layers = job_layers(context).await?;
    let manifests = layers.layers.iter().map(|layer| &layer.manifest);
    let newest = manifests.clone().next_back();
    let held = newest.and_then(|manifest| {
        let mut members = manifest.members.iter();
        members.find(|held| held.name == *name)
    });
    let relations = held.into_iter().flat_map(|held| &held.relations);
    let databases: Vec<&Relation> = relations
        .map(|held| &held.relation)
        .filter(|relation| relation.name.is_database())
        .collect();
    // Each database's share of the layers is unknown until they are read.
    let bytes: u64 = manifests.map(|manifest| manifest.totals.logical.0).sum();
    let members = newest.map_or(1, |manifest| manifest.members.len());
    let each = bytes / (databases.len() * members).max(1) as u64;
    let mut batches = PlanBatches::new(context);
    for database in databases {
        batches.relation(database).await?;
        let weight = ByteCount(each.max(1));
        batches.settling(database.id, weight).await?;
    }
    batches.finish().await
}

/// Merges one database's data from the layers.
pub(crate) async fn run(
    context: &TaskContext,
    spec: &BackupSpec,
    span: &SpanWork,
) -> Result<(), Halt> {
    let member = context.member(span.member)?.name.clone();
    let source = context.logged(spec.kind, span.member)?;
    let database = relation_of(span)?;
    let layer_reader = JobLayerReader::of(context, &member).await?;
    let store = context.collection_for(span.member).await?;
    let doing = format!("merging the layers of {} of member {member}", database.name);
    let notes = Notes::default();
    let mut layer_writer =
        SpanWriter::new(context, store, spec, span, KeyRange::all(), &doing, &notes);
    let compaction = LoggedCompaction {
        part_size: ByteCount(part_limit(spec.part_size)),
        steps: context.activity.steps(),
    };
    let merging = source.compact(&compaction, database, &layer_reader, &mut layer_writer);
    let found = context.drive(&doing, merging).await;
    let outcome = layer_writer.end_settling(context, &doing, found).await;
    layer_writer.conclude(outcome)
}
