//! Verifies a chain's collected log.
//!
//! Each hour of each database's log is a span, and the logs are numbered after the layers. A key is
//! an hour's name, followed by a segment's name if the span has got that far.

use bytes::Bytes;
use holdfast_collection::{DatabaseLog, Depth, VerifyReport};
use holdfast_proto::SpanWork;
use holdfast_types::{ByteCount, ErrorCode, Fault, KeyRange, LayerPath, RelationId, SegmentId};
use std::collections::BTreeMap;

use crate::bounds::{LISTED_GROUP, LOGGED_DEADLINE, MANIFEST_DEADLINE, VERIFY_GROUP_BYTES};
use crate::task::backup::span::note;
use crate::task::context::TaskContext;
use crate::task::frontier::{Frontier, SpanProgress};
use crate::task::halt::Halt;
use crate::task::layers::JobLayers;
use crate::task::plan_batches::PlanBatches;

/// The weight of an hour. Its real size is known only after its segments are read.
const HOUR_WEIGHT: ByteCount = ByteCount(16 << 20);

/// A member's index, one of its databases, and a layer that has them.
type LogOwner<'a> = ((u16, RelationId), &'a LayerPath);

/// Returns the logs that the layers may have. The log is verified with the chain's full.
fn logs(layers: &JobLayers) -> Vec<LogOwner<'_>> {
    let manifests = || layers.layers.iter().map(|layer| &layer.manifest);
    if manifests().all(|manifest| manifest.path.incremental.is_some()) {
        return Vec::new();
    }
    let mut logs = BTreeMap::new();
    for manifest in manifests() {
        for (index, member) in (0u16..).zip(&manifest.members) {
            let (_, databases) = manifest.logs_of(member).unwrap_or_default();
            logs.extend(
                databases
                    .into_iter()
                    .map(|(id, _)| ((index, id), &manifest.path)),
            );
        }
    }
    logs.into_iter().collect()
}

async fn open(layers: &JobLayers, owner: LogOwner<'_>) -> Result<DatabaseLog, Fault> {
    let ((member, database), layer) = owner;
    layers.store.log(layer, member, database).await
}

/// Adds a span for each hour that exists now.
pub(super) async fn plan(
    context: &TaskContext,
    layers: &JobLayers,
    batches: &mut PlanBatches<'_>,
) -> Result<(), Halt> {
    for (number, owner) in (layers.layers.len() as u64..).zip(logs(layers)) {
        let listing = async {
            match open(layers, owner).await {
                Ok(log) => log.hours().await,
                // The member's store was not given, which the spans of its layers report.
                Err(fault) if fault.code == ErrorCode::NotFound => Ok(Vec::new()),
                Err(fault) => Err(fault),
            }
        };
        let doing = "listing the collected log";
        let hours = context.read(doing, MANIFEST_DEADLINE, listing).await?;
        let mut start = Bytes::new();
        let ends = hours.iter().skip(1).map(|hour| Bytes::from(hour.clone()));
        let ends: Vec<Bytes> = ends.chain([Bytes::new()]).take(hours.len()).collect();
        for end in ends {
            let start = std::mem::replace(&mut start, end.clone());
            let range = KeyRange { start, end };
            batches
                .span(RelationId(number), &range, HOUR_WEIGHT)
                .await?;
        }
    }
    Ok(())
}

/// Verifies one span of the log with this index.
pub(super) async fn check(
    context: &TaskContext,
    layers: &JobLayers,
    index: usize,
    depth: Depth,
    span: &SpanWork,
) -> Result<(), Halt> {
    let Some(owner) = logs(layers).get(index).copied() else {
        let message = format!("the verification has no layer or log {}", span.relation.0);
        return Err(Fault::internal(message).into());
    };
    let range = context.open_range(&span.frontier, &span.end)?;
    let is_left = |key: &str| {
        let key = key.as_bytes();
        *key >= *range.start && (range.end.is_empty() || *key < *range.end)
    };
    let doing = "verifying the collected log";
    let listing = async {
        let log = open(layers, owner).await?;
        let hours = log.hours().await?;
        Ok((log, hours))
    };
    let (log, mut hours) = context.read(doing, MANIFEST_DEADLINE, listing).await?;
    hours.retain(|hour| is_left(hour) || range.start.starts_with(hour.as_bytes()));

    let reporter = context.reporter();
    let mut frontier = Frontier::of(span);
    let mut report = VerifyReport::default();
    for hour in &hours {
        let listing = log.check_hour(&owner.1.full, hour, depth);
        let mut checker = context.read(doing, MANIFEST_DEADLINE, listing).await?;
        let segments: Vec<(SegmentId, u64)> = checker.segments().to_vec();
        for segment in segments {
            let key = format!("{hour}/{}", segment.0);
            if !is_left(&key) {
                continue;
            }
            if report.objects >= LISTED_GROUP || report.bytes.0 >= VERIFY_GROUP_BYTES {
                let to = Some(context.seal(key.as_bytes()));
                let checkpoint = frontier.checkpoint(to, progress(context, &mut report));
                context.report(&reporter, checkpoint).await?;
                context.activity.committed(0);
            }
            // Each read has its own deadline, and a segment may have any number of parts.
            let verifying = Box::pin(checker.verify(segment, &mut report));
            context.read(doing, LOGGED_DEADLINE, verifying).await?;
            context.activity.read(segment.1);
        }
    }
    if range.end.is_empty() {
        let verifying = Box::pin(log.verify_quiet(&owner.1.full, &mut report));
        context.read(doing, MANIFEST_DEADLINE, verifying).await?;
    }
    let checkpoint = frontier.checkpoint(None, progress(context, &mut report));
    context.report(&reporter, checkpoint).await
}

/// Empties a report into the progress of a checkpoint.
fn progress(context: &TaskContext, report: &mut VerifyReport) -> SpanProgress {
    let report = std::mem::take(report);
    note(context, report.bytes.0, ByteCount(0));
    SpanProgress {
        read: report.bytes,
        findings: report.findings(),
        ..SpanProgress::default()
    }
}
