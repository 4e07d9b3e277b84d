//! Lets a new cluster continue in the collection of a lost cluster. The new cluster reads how long
//! the chains were to be kept, and takes the chains up into its own schedule.

use holdfast_collection::{ChainSummary, CollectionStore, TakenUpChain};
use holdfast_format::Manifest;
use holdfast_keys::KeyRing;
use holdfast_ledger::ScheduleRecord;
use holdfast_proto::v1;
use holdfast_types::{BackupTemplate, Digest, ErrorCode, Fault, Keep, LayerPath};
use std::collections::{BTreeMap, BTreeSet};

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
    Ok(keep.map(v1::Retention::of))
}

/// The chains of a collection to which a new schedule's retention will apply.
#[derive(Debug, Default)]
pub(crate) struct EarlierChains {
    /// Those of other clusters, which the schedule is to take up.
    foreign: Vec<TakenUpChain>,
    /// The longest retention that the collection records for any of them.
    pub(crate) retention: Option<Keep>,
    /// Whether the collection records none for some of them.
    pub(crate) lacks_retention: bool,
}

impl EarlierChains {
    /// Finds this cluster's chains of a template's source name and target. With `takes_up`, also
    /// finds those that other clusters wrote, and that the template's keys open.
    pub(crate) async fn find(
        core: &Core,
        template: &BackupTemplate,
        takes_up: bool,
    ) -> Result<Self, Fault> {
        let store = match open_collection(core, template).await {
            Err(fault) if fault.code == ErrorCode::NotFound => return Ok(Self::default()),
            other => other?,
        };
        let Some(cluster) = core.replica.read(|ledger| ledger.cluster()) else {
            return Ok(Self::default());
        };
        let ring = read_ring(open_keys(core, template.keys.as_ref())?)?;
        let lineage = lineage_of(cluster, &template.source, &template.target);
        let is_own = |full: &str| {
            core.replica.read(|ledger| {
                let layers = ledger.catalogue().chain(&template.collection, full);
                let mut layers = layers.into_iter();
                layers.any(|layer| lineage_of(cluster, &layer.source, &layer.target) == lineage)
            })
        };
        let finding = async {
            let taken_up = store.list_taken_up().await?;
            let mut found = Self::default();
            // For each chain, the lineages whose retention has applied to it last.
            let mut keepers = BTreeSet::new();
            for ChainSummary { full, .. } in store.summaries().await? {
                let takers = taken_up.iter().filter(|chain| chain.full == full);
                let mut lineages: Vec<Digest> = takers.map(|chain| chain.lineage).collect();
                if is_own(&full) || lineages.contains(&lineage) {
                    keepers.insert(vec![lineage]);
                } else if takes_up
                    && let Some(manifest) = read_full(core, &store, &full, &ring).await?
                    && lineage_of(cluster, &manifest.source, &manifest.target) == lineage
                {
                    // A cluster that took the chain up, but never backed up, has recorded nothing.
                    if read_longest(&store, &lineages).await?.is_none() {
                        lineages = vec![lineage_of(
                            manifest.cluster,
                            &manifest.source,
                            &manifest.target,
                        )];
                    }
                    keepers.insert(lineages);
                    found.foreign.push(TakenUpChain { full, lineage });
                }
            }
            for lineages in keepers {
                let recorded = read_longest(&store, &lineages).await?;
                found.lacks_retention |= recorded.is_none();
                found.retention = found.retention.into_iter().chain(recorded).reduce(longer);
            }
            Ok(found)
        };
        let what = format!("reading the chains of {}", store.uri());
        bounded_by(MANY_CALLS_TIMEOUT, &what, Box::pin(finding)).await
    }

    /// Records that the chains of other clusters now count to the template's schedule.
    pub(crate) async fn take_up(
        &self,
        core: &Core,
        template: &BackupTemplate,
    ) -> Result<(), Fault> {
        if self.foreign.is_empty() {
            return Ok(());
        }
        let store = open_collection(core, template).await?;
        let taking = async {
            for chain in &self.foreign {
                store.record_taken_up(chain).await?;
            }
            Ok(())
        };
        let what = format!("taking up the chains of {}", store.uri());
        bounded_by(MANY_CALLS_TIMEOUT, &what, Box::pin(taking)).await
    }
}

/// Returns the longest retention that is recorded for any of these lineages.
async fn read_longest(store: &CollectionStore, lineages: &[Digest]) -> Result<Option<Keep>, Fault> {
    let mut recorded = Vec::new();
    for lineage in lineages {
        recorded.extend(store.read_retention(*lineage).await?);
    }
    Ok(recorded.into_iter().reduce(longer))
}

/// Returns the retention that keeps whatever either of two keeps.
fn longer(one: Keep, other: Keep) -> Keep {
    if one.is_forever() || other.is_forever() {
        Keep::default()
    } else {
        one.and(other)
    }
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
