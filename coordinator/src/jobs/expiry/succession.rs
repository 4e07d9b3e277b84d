//! Lets a new cluster continue in the collection of a lost cluster. The new cluster reads how long
//! the chains were to be kept, and takes the chains up into its own schedule.

use holdfast_collection::{CollectionStore, TakenUpChain};
use holdfast_format::Manifest;
use holdfast_keys::KeyRing;
use holdfast_ledger::ScheduleRecord;
use holdfast_proto::v1;
use holdfast_types::{Age, BackupTemplate, Digest, ErrorCode, Fault, LayerPath};
use std::collections::BTreeMap;

use super::lineage::lineage_of;
use super::lineage_of_schedule;
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::encryption::{open_chain, read_ring};
use crate::location::Collection;
use crate::schedule::open_keys;
use crate::stored_location::written;

/// Opens the collection that a schedule writes to.
pub(crate) async fn open_collection(
    core: &Core,
    template: &BackupTemplate,
) -> Result<CollectionStore, Fault> {
    let cluster_key = &core.config.cluster_key;
    let (into, more) = written(cluster_key, &template.collection, &template.access)?;
    let collection = Collection::to_read(core, &into, &more)?;
    core.open_existing(&collection).await
}

/// Records a schedule's retention in its collection, if that exists.
pub(crate) async fn record_retention(core: &Core, schedule: &ScheduleRecord) -> Result<(), Fault> {
    let store = match open_collection(core, &schedule.template).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
        other => other?,
    };
    let lineage = core
        .replica
        .read(|ledger| lineage_of_schedule(ledger, schedule));
    let current = || {
        core.replica.read(|ledger| {
            let schedule = ledger.schedule(schedule.id)?;
            // An error names a schedule that keeps everything. The default retention means the
            // same.
            Some(ledger.common_keep(schedule).unwrap_or_default())
        })
    };
    let what = format!("recording the retention in {}", store.uri());
    core.bounded(what, store.record_retention(lineage, current))
        .await
}

/// Returns the recorded retention of the chain whose full has this manifest.
pub(crate) async fn read_retention(
    store: &CollectionStore,
    full: &Manifest,
) -> Result<Option<v1::Retention>, Fault> {
    let lineage = lineage_of(full.cluster, &full.source, &full.target);
    let keep = store.read_retention(lineage).await?;
    Ok(keep.map(|keep| v1::Retention {
        keep: keep.age.map_or(String::new(), |age| Age(age).to_string()),
        keep_fulls: keep.fulls.unwrap_or(0),
        keep_calendar: v1::Calendar::of(keep.calendar),
    }))
}

/// Takes up the chains that other clusters wrote of a template's source name and target, and that
/// its keys open.
pub(crate) async fn take_up(core: &Core, template: &BackupTemplate) -> Result<(), Fault> {
    let store = match open_collection(core, template).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
        other => other?,
    };
    let Some(cluster) = core.replica.read(|ledger| ledger.cluster()) else {
        return Ok(());
    };
    let ring = read_ring(open_keys(core, template.keys.as_ref())?)?;
    let lineage = lineage_of(cluster, &template.source, &template.target);
    let taking = async {
        for chain in store.summaries().await? {
            let Some(manifest) = read_full(core, &store, &chain.full, &ring).await? else {
                continue;
            };
            let is_same = lineage_of(cluster, &manifest.source, &manifest.target) == lineage;
            if is_same && manifest.cluster != cluster {
                let full = chain.full;
                store
                    .record_taken_up(&TakenUpChain { full, lineage })
                    .await?;
            }
        }
        Ok(())
    };
    let what = format!("taking up the chains of {}", store.uri());
    bounded_by(MANY_CALLS_TIMEOUT, &what, Box::pin(taking)).await
}

/// Returns the manifest of a full, or `None` if it has other keys or is damaged.
async fn read_full(
    core: &Core,
    store: &CollectionStore,
    full: &str,
    ring: &KeyRing,
) -> Result<Option<Manifest>, Fault> {
    let reading = async {
        let chain = open_chain(core, store, full, ring).await?;
        chain.store.load_layer(&LayerPath::full(full)).await
    };
    match reading.await {
        Ok(layer) => Ok(Some(layer.manifest)),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) => Ok(None),
    }
}

/// Returns the chains that this cluster's schedules have taken up, with their lineages.
pub(crate) async fn find_taken_up(
    core: &Core,
    store: &CollectionStore,
) -> Result<BTreeMap<String, Digest>, Fault> {
    let own: Vec<Digest> = core.replica.read(|ledger| {
        let schedules = ledger.schedules();
        schedules
            .map(|schedule| lineage_of_schedule(ledger, schedule))
            .collect()
    });
    if own.is_empty() {
        return Ok(BTreeMap::new());
    }
    let chains = store.list_taken_up().await?.into_iter();
    let chains = chains.filter(|chain| own.contains(&chain.lineage));
    Ok(chains.map(|chain| (chain.full, chain.lineage)).collect())
}
