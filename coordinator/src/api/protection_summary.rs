//! Says how a collection's sources were protected in a period, from the collection alone.

use futures::{StreamExt, stream};
use holdfast_collection::{CollectionStore, ProtectionEvent, ProtectionRecord};
use holdfast_keys::KeyRing;
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, LayerPath, ScheduleId, SourceName, Target, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::core::Core;
use crate::encryption::open_chain;
use crate::submit::wire_target;

/// The number of records that are read at once.
const AT_ONCE: usize = 32;

/// Adds the records that cannot be read to `unreadable`.
pub(super) async fn summarise(
    core: &Core,
    store: &CollectionStore,
    keys: &KeyRing,
    period: Range<Timestamp>,
    unreadable: &mut Vec<v1::UnreadableRecord>,
) -> Result<v1::ProtectionSummary, Fault> {
    let mut summary = describe_backups(core, store, keys).await?;
    let mut names = store.list_protection_records().await?;
    // A period has the time of its end, and a promise that of its start.
    names.retain(|name| name.is_promise || name.time >= period.start);
    let reads = names.into_iter().map(|name| async move {
        let outcome = store.read_protection_record(&name).await;
        (name, outcome)
    });
    let mut reads = stream::iter(reads).buffered(AT_ONCE);
    let mut promises: BTreeMap<ScheduleId, Vec<v1::RecordedPromise>> = BTreeMap::new();
    while let Some((name, outcome)) = reads.next().await {
        let ProtectionRecord { time, event } = match outcome {
            Ok(record) => record,
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(fault) => {
                unreadable.push(v1::UnreadableRecord {
                    object: name.to_string(),
                    started: name.time.to_string(),
                    reason: fault.message,
                });
                continue;
            }
        };
        match event {
            ProtectionEvent::Unprotected { source_tag, since } if since < period.end => {
                summary.unprotected.push(v1::UnprotectedPeriod {
                    since: since.to_string(),
                    until: time.to_string(),
                    source_tag,
                });
            }
            ProtectionEvent::Promise(promise) if time < period.end => {
                let own = promises.entry(promise.schedule).or_default();
                if time <= period.start {
                    own.clear();
                }
                own.push(v1::RecordedPromise {
                    since: time.to_string(),
                    source_tag: promise.source_tag,
                    recovery_point_seconds: Duration::from(
                        promise.recovery_point.unwrap_or_default(),
                    )
                    .as_secs_f64(),
                    cadence: promise.cadence,
                    retention: promise.retention,
                });
            }
            ProtectionEvent::Damage { chain, job } if time < period.end => {
                if summary.damage.iter().any(|known| known.chain == chain) {
                    continue;
                }
                summary.damage.push(v1::RecordedDamage {
                    time: time.to_string(),
                    chain,
                    job: job.0,
                });
            }
            ProtectionEvent::Read(read) if time < period.end => {
                summary.reads.push(v1::RecordedRead {
                    time: time.to_string(),
                    action: read.action,
                    by: read.by,
                    objects: read.objects,
                    as_of: read.as_of,
                })
            }
            _ => {}
        }
    }
    summary.promises = promises.into_values().flatten().collect();
    Ok(summary)
}

async fn describe_backups(
    core: &Core,
    store: &CollectionStore,
    keys: &KeyRing,
) -> Result<v1::ProtectionSummary, Fault> {
    let chains = store.summaries().await?;
    let (Some(oldest), Some(newest)) = (chains.first(), chains.last()) else {
        return Ok(v1::ProtectionSummary::default());
    };
    let mut end = chains
        .iter()
        .map(|chain| chain.end.wall)
        .max()
        .unwrap_or_default();
    // The chain before is followed until the newest has a log.
    for chain in chains.iter().rev().take(2) {
        end = end.max(store.log_until(&chain.full).await?.unwrap_or_default());
    }
    let (source, target) = find_names(core, store, keys, &newest.full, newest.is_sealed)
        .await?
        .unzip();
    let target = target.as_ref().map(wire_target).unwrap_or_default();
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    Ok(v1::ProtectionSummary {
        source: source.map(|source| source.to_string()).unwrap_or_default(),
        databases: target.databases,
        tables: target.tables,
        chains: count(chains.len()),
        encrypted_chains: count(chains.iter().filter(|chain| chain.is_sealed).count()),
        oldest: oldest.start.wall.to_string(),
        newest: end.to_string(),
        ..v1::ProtectionSummary::default()
    })
}

/// Finds what a chain holds, in the ledger or else in its manifest.
async fn find_names(
    core: &Core,
    store: &CollectionStore,
    keys: &KeyRing,
    full: &str,
    is_sealed: bool,
) -> Result<Option<(SourceName, Target)>, Fault> {
    let known = core.replica.read(|ledger| {
        let layer = ledger
            .catalogue()
            .of_collection(&store.uri().to_string())
            .next_back()?;
        Some((layer.source.clone(), layer.target.clone()))
    });
    if known.is_some() || is_sealed && keys.is_empty() {
        return Ok(known);
    }
    let store = open_chain(core, store, full, keys).await?.store;
    match store.load_layer(&LayerPath::full(full)).await {
        Ok(layer) => Ok(Some((layer.manifest.source, layer.manifest.target))),
        // The report of a damaged collection matters most.
        Err(fault) if matches!(fault.code, ErrorCode::NotFound | ErrorCode::Corrupted) => Ok(None),
        Err(fault) => Err(fault),
    }
}
