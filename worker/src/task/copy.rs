//! Copies chains into another collection.
//!
//! A span is a range of the objects that a chain's layers lack, or the log of one database. Many small layers
//! share a span. Spans only move bytes, and leave damaged objects behind. The finish task copies whatever is
//! still missing, commits the layers in order, and reports each chain that it cannot complete.

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_collection::{
    ChainCopier, CollectionStore, LAYERS_AT_ONCE, LogScan, ObjectToCopy, is_damage,
};
use holdfast_proto::{SpanWork, Work};
use holdfast_source::Notes;
use holdfast_types::{
    ByteCount, CopySpec, ErrorCode, Fault, JobSpec, KeyRange, LayerPath, Party, RelationId,
};
use parking_lot::Mutex;

use super::backup::span::note;
use super::context::{TaskContext, envelope};
use super::frontier::{Frontier, SpanProgress};
use super::halt::Halt;
use super::logged::noting;
use super::plan_batches::PlanBatches;
use crate::bounds::{LOGGED_DEADLINE, MANIFEST_DEADLINE, STORE_DEADLINE};
use crate::core::Core;

/// The maximum number of spans for a chain's layers. The number is small because each span lists its whole
/// layers.
const MAX_SPANS: u64 = 64;

/// What an object adds to a span beside its bytes. Its round trips take as long as that many bytes would.
const OBJECT_COST: u64 = 512 << 10;

/// The objects and bytes that one checkpoint covers.
const GROUP_OBJECTS: usize = 64;
const GROUP_BYTES: u64 = 64 << 20;

/// Both collections of a copy.
struct Collections<'a> {
    spec: &'a CopySpec,
    from: CollectionStore,
    to: CollectionStore,
}

impl<'a> Collections<'a> {
    async fn open(shared: &Core, spec: &'a CopySpec) -> Result<Self, Fault> {
        let from = shared.open_mounted(&JobSpec::Copy(spec.clone())).await?;
        let first = u16::try_from(from.location().stores().len()).unwrap_or(u16::MAX);
        let of_target = |fault: Fault| Fault {
            party: Some(Party::Store(first)),
            ..fault
        };
        let to = shared
            .open_copy_target(&from, &spec.to)
            .await
            .map_err(of_target)?;
        Ok(Self {
            spec,
            from: from.with_envelope(envelope(shared, spec.encryption.as_ref())?),
            to,
        })
    }

    async fn copier(&self, full: &str) -> Result<ChainCopier, Fault> {
        ChainCopier::open(&self.from, &self.to, full, self.spec.to.merges_localities).await
    }
}

/// Brings the copies of the chains' logs up to date, without a job.
pub(crate) async fn catch_up_logs(shared: &Core, spec: &CopySpec) -> Result<(), Fault> {
    let both = Collections::open(shared, spec).await?;
    for full in &spec.chains {
        match both.copier(full).await {
            // The chain has just expired.
            Err(fault) if fault.code == ErrorCode::NotFound => {}
            copier => copier?.catch_up_logs(LogScan::Tail).await?,
        }
    }
    Ok(())
}

pub(super) async fn run(context: &TaskContext, spec: &CopySpec, work: &Work) -> Result<(), Halt> {
    let opening = Collections::open(&context.shared, spec);
    let mut both = context
        .read("opening the collections", STORE_DEADLINE, opening)
        .await?;
    both.from = both.from.with_open_calls(context.activity.store_calls());
    both.to = both.to.with_open_calls(context.activity.store_calls());
    match work {
        Work::Plan { span_size, .. } => Box::pin(plan(context, &both, *span_size)).await,
        Work::Span(span) => match usize::try_from(span.relation.0)
            .unwrap_or(usize::MAX)
            .checked_sub(spec.layers.len())
        {
            None => copy_objects(context, &both, span).await,
            Some(chain) => copy_logs(context, &both, chain, span).await,
        },
        Work::Finish { .. } => Box::pin(finish(context, &both)).await,
        Work::Revert { .. } => Err(Halt::Failed(Fault::internal("a copy has nothing to undo"))),
    }
}

/// Leaves damage for the finish task to find.
async fn skip_damage<T: Default>(work: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    work.await.or_else(|fault| {
        if is_damage(&fault) {
            Ok(T::default())
        } else {
            Err(fault)
        }
    })
}

/// Cuts sorted keys into spans that cost at least `size` bytes.
fn cut<'a>(
    keys: impl Iterator<Item = (&'a str, ByteCount)>,
    size: u64,
) -> Vec<(KeyRange, ByteCount)> {
    let mut spans: Vec<(KeyRange, ByteCount)> = Vec::new();
    let mut cost = 0;
    for (key, length) in keys {
        let start = match spans.last_mut() {
            Some((range, weight)) if cost < size || range.start == key.as_bytes() => {
                *weight += length;
                cost += length.0 + OBJECT_COST;
                continue;
            }
            Some((range, _)) => {
                range.end = Bytes::copy_from_slice(key.as_bytes());
                range.end.clone()
            }
            None => Bytes::new(),
        };
        cost = length.0 + OBJECT_COST;
        spans.push((
            KeyRange {
                start,
                end: Bytes::new(),
            },
            length,
        ));
    }
    spans
}

/// Returns the range of the keys in a layer's directory.
fn keys_of(path: &LayerPath) -> KeyRange {
    // The digit 0 follows the slash.
    KeyRange {
        start: format!("{path}/").into(),
        end: format!("{path}0").into(),
    }
}

/// Returns the layers of each chain, with the index of the first. That is the relation of their spans.
fn group_by_chain(spec: &CopySpec) -> impl Iterator<Item = (RelationId, &[LayerPath])> {
    let mut next = 0;
    let chains = spec.layers.chunk_by(|one, other| one.full == other.full);
    chains.map(move |layers| {
        let first = RelationId(next);
        next += layers.len() as u64;
        (first, layers)
    })
}

/// Lists the objects in `range` that the target lacks of one chain's layers, sorted by key.
async fn list_missing(
    context: &TaskContext,
    copier: &ChainCopier,
    layers: &[LayerPath],
    range: &KeyRange,
) -> Result<Vec<ObjectToCopy>, Halt> {
    let mut layers = layers.to_vec();
    layers.retain(|path| keys_of(path).overlaps(range));
    let mut objects = Vec::new();
    for group in layers.chunks(LAYERS_AT_ONCE) {
        let mut listings = Vec::new();
        for path in group {
            listings.push(Box::pin(skip_damage(copier.missing_objects(path))));
        }
        let listing = context.read("listing layers", MANIFEST_DEADLINE, try_join_all(listings));
        objects.extend(listing.await?.into_iter().flatten());
    }
    objects.retain(|object| range.contains(object.key().as_bytes()));
    objects.sort_by(|one, other| one.key().cmp(other.key()));
    Ok(objects)
}

fn cut_objects(objects: &[ObjectToCopy], span_size: ByteCount) -> Vec<(KeyRange, ByteCount)> {
    let costs = objects.iter().map(|object| object.length().0 + OBJECT_COST);
    let keys = objects.iter().map(|object| (object.key(), object.length()));
    cut(keys, span_size.0.max(costs.sum::<u64>() / MAX_SPANS))
}

async fn plan(
    context: &TaskContext,
    both: &Collections<'_>,
    span_size: ByteCount,
) -> Result<(), Halt> {
    let spec = both.spec;
    let mut batches = PlanBatches::new(context);
    for (relation, layers) in group_by_chain(spec) {
        let opening = skip_damage(async { both.copier(&layers[0].full).await.map(Some) });
        let Some(copier) = context
            .read("opening a chain", STORE_DEADLINE, opening)
            .await?
        else {
            continue;
        };
        let objects = list_missing(context, &copier, layers, &KeyRange::all()).await?;
        for (range, weight) in cut_objects(&objects, span_size) {
            batches.span(relation, &range, weight).await?;
        }
    }
    let relations = (spec.layers.len() as u64..).map(RelationId);
    let chains_with_logs = if spec.copies_logs {
        spec.chains.as_slice()
    } else {
        &[]
    };
    for (full, relation) in chains_with_logs.iter().zip(relations) {
        let listing = skip_damage(async {
            let copier = both.copier(full).await?;
            let mut logs = Vec::new();
            for log in copier.logs().await? {
                logs.push((copier.weigh_log(&log).await?, log));
            }
            Ok(logs)
        });
        let logs = context
            .read(
                &format!("listing the log of {full}"),
                MANIFEST_DEADLINE,
                listing,
            )
            .await?;
        for (range, weight) in cut(
            logs.iter()
                .filter(|(weight, _)| weight.0 > 0)
                .map(|(weight, log)| (log.key(), *weight)),
            1,
        ) {
            batches.span(relation, &range, weight).await?;
        }
    }
    batches.finish().await
}

fn no_such_span() -> Fault {
    Fault::internal("the span is of no layer or chain of the copy")
}

fn moved(bytes: ByteCount) -> SpanProgress {
    SpanProgress {
        read: bytes,
        written: bytes,
        ..SpanProgress::default()
    }
}

async fn copy_objects(
    context: &TaskContext,
    both: &Collections<'_>,
    span: &SpanWork,
) -> Result<(), Halt> {
    let (_, layers) = group_by_chain(both.spec)
        .take_while(|(first, _)| *first <= span.relation)
        .last()
        .ok_or_else(no_such_span)?;
    let full = &layers[0].full;
    let doing = format!("copying the layers of {full}");
    let range = context.open_range(&span.frontier, &span.end)?;
    let copier = context
        .read(&doing, STORE_DEADLINE, both.copier(full))
        .await?;
    let objects = list_missing(context, &copier, layers, &range).await?;
    let reporter = context.reporter();
    let mut frontier = Frontier::of(span);
    let mut rest = objects.as_slice();
    loop {
        context.activity.committed(0);
        let mut bytes = 0;
        let mut count = 0;
        while count < rest.len().min(GROUP_OBJECTS) && bytes < GROUP_BYTES {
            bytes += rest[count].length().0;
            count += 1;
        }
        let group;
        (group, rest) = rest.split_at(count);
        let copied = context
            .write(
                &doing,
                STORE_DEADLINE,
                skip_damage(copier.copy_objects(group)),
            )
            .await?;
        context.activity.read(copied.0);
        note(context, copied.0, copied);
        let next = rest
            .first()
            .map(|object| context.seal(object.key().as_bytes()));
        context
            .report(&reporter, frontier.checkpoint(next, moved(copied)))
            .await?;
        if rest.is_empty() {
            return Ok(());
        }
    }
}

async fn copy_logs(
    context: &TaskContext,
    both: &Collections<'_>,
    chain: usize,
    span: &SpanWork,
) -> Result<(), Halt> {
    let full = both.spec.chains.get(chain).ok_or_else(no_such_span)?;
    let range = context.open_range(&span.frontier, &span.end)?;
    let total = Mutex::new(ByteCount(0));
    let activity = &context.activity;
    let progress = |bytes: ByteCount| {
        *total.lock() += bytes;
        activity.read(bytes.0);
    };
    let copying = async {
        let copier = both.copier(full).await?;
        for log in copier
            .logs()
            .await?
            .iter()
            .filter(|log| range.contains(log.key().as_bytes()))
        {
            skip_damage(copier.copy_log(log, LogScan::Whole, &progress)).await?;
        }
        Ok(())
    };
    context
        .write(
            &format!("copying the log of {full}"),
            LOGGED_DEADLINE,
            copying,
        )
        .await?;
    let copied = *total.lock();
    note(context, copied.0, copied);
    context
        .report(
            &context.reporter(),
            Frontier::of(span).checkpoint(None, moved(copied)),
        )
        .await
}

async fn finish(context: &TaskContext, both: &Collections<'_>) -> Result<(), Halt> {
    let notes = Notes::default();
    let doing = "checking the target";
    let checking = context.read(doing, STORE_DEADLINE, report_vanished_stores(both, &notes));
    noting(context, &notes, doing, Box::pin(checking)).await?;
    // The pins come first, so that no expiry finds a chain without its pin.
    let recording = async {
        both.from.record_target(&both.to).await?;
        both.from.copy_moves_to(&both.to).await?;
        both.from.copy_pins_to(&both.to).await
    };
    context
        .write("copying the pins", STORE_DEADLINE, Box::pin(recording))
        .await?;
    for full in &both.spec.chains {
        let doing = format!("committing the copy of {full}");
        let committing = Box::pin(commit_chain(both, full, &notes));
        let committing = context.write(&doing, LOGGED_DEADLINE, committing);
        noting(context, &notes, &doing, committing).await?;
    }
    context.report_done(None).await
}

async fn report_vanished_stores(both: &Collections<'_>, notes: &Notes) -> Result<(), Fault> {
    for store in both.from.find_vanished_stores(&both.to).await? {
        notes.problem(
            format!("the earlier copy in {store} has vanished, and a new one is written there"),
            Some("check that nothing else deletes there"),
        )?;
    }
    Ok(())
}

/// Completes the copy of a chain, and adds a problem for each part that stays incomplete.
async fn commit_chain(both: &Collections<'_>, full: &str, notes: &Notes) -> Result<(), Fault> {
    let report = |outcome: Result<(), Fault>| match outcome {
        Err(fault) if is_damage(&fault) => notes.problem(
            format!("chain {full} is not copied whole: {}", fault.message),
            fault.hint.as_deref(),
        ),
        other => other,
    };
    let spec = both.spec;
    let copier = match both.copier(full).await {
        Ok(copier) => copier,
        Err(fault) => return report(Err(fault)),
    };
    // Only a schedule's job leaves the logs out. The schedule has already compared the chain, and
    // has named all missing layers.
    if !spec.copies_logs {
        let mut layers = spec.layers.clone();
        layers.retain(|path| path.full == full);
        return report(copier.commit_layers(&layers).await);
    }
    let layers = copier.list_layers().await?;
    match copier.commit_layers(&layers).await {
        Ok(()) => report(copier.check_links().await)?,
        failed => report(failed)?,
    }
    let mut copied = Box::pin(complete_logs(&copier)).await;
    // A listing may have raced with the follower, or with another copy.
    if copied
        .as_ref()
        .is_err_and(|fault| fault.code == ErrorCode::NotFound)
    {
        copied = Box::pin(complete_logs(&copier)).await;
    }
    report(copied.map_err(|fault| fault.context("its log")))
}

async fn complete_logs(copier: &ChainCopier) -> Result<(), Fault> {
    copier.catch_up_logs(LogScan::Whole).await?;
    copier.check_logs().await
}
