//! The keys with which a restore or a view opens a chain: the caller's own, or a schedule's.

use holdfast_collection::CollectionStore;
use holdfast_keys::KeyRing;
use holdfast_ledger::{Ledger, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, LayerPath, ScheduleId, SourceName};

use crate::access::call;
use crate::core::Core;
use crate::encryption::{OpenChain, open_by_any, open_chain, read_ring};
use crate::jobs::expiry::{find_taken_up, lineage_of_schedule};
use crate::location::Collection;
use crate::schedule::{former_rings, list_source_rings, open_keys};

/// The keys of a request that only reads.
pub(crate) enum ReadKeys {
    /// The caller's keys. If there are none, a manual backup is opened with its source's.
    Given(KeyRing),
    /// The keys that this schedule stores. The access rule has checked the caller's right to them.
    Schedule(ScheduleId),
    /// The same, but no keys for a chain that is not encrypted.
    ScheduleIfNeeded(ScheduleId),
}

impl ReadKeys {
    /// Parses the keys of a request.
    pub(crate) fn parse(given: Option<v1::EncryptionKeys>) -> Result<Self, Fault> {
        let given = given.unwrap_or_default();
        if given.schedule == 0 {
            return read_ring(Some(given)).map(Self::Given);
        }
        if !given.passphrase.is_empty() || !given.kms.is_empty() {
            let message = "a schedule's keys cannot be combined with a passphrase or KMS key";
            return Err(Fault::invalid(message).hint("give one of them"));
        }
        let schedule = ScheduleId(given.schedule);
        Ok(if given.if_needed {
            Self::ScheduleIfNeeded(schedule)
        } else {
            Self::Schedule(schedule)
        })
    }

    /// Opens the chain of `full`. `store` is the open `collection`.
    pub(crate) async fn open(
        &self,
        core: &Core,
        collection: &Collection,
        store: &CollectionStore,
        full: &str,
    ) -> Result<OpenChain, Fault> {
        let id = match self {
            Self::Given(ring) if ring.is_empty() => {
                let rings = list_lent_rings(core, collection, full)?;
                let (open, _) = Box::pin(open_by_any(core, store, full, ring, &rings)).await?;
                return Ok(open);
            }
            Self::Given(ring) => return open_chain(core, store, full, ring).await,
            Self::Schedule(id) => *id,
            Self::ScheduleIfNeeded(id) => {
                let what = format!("looking for the keys of {full} in {collection}");
                if core.bounded(what, store.key_info(full)).await?.is_none() {
                    return open_chain(core, store, full, &KeyRing::default()).await;
                }
                *id
            }
        };
        let (schedule, partner) = core.replica.read(|ledger| pair(ledger, id))?;
        let template = &schedule.template;
        let refused = |message| {
            Fault::precondition(message).hint(
                "a schedule's keys open only its source's backups in its collection: give a passphrase or KMS key",
            )
        };
        let address = collection.to_string();
        let is_copy = template
            .copy
            .as_ref()
            .is_some_and(|copy| copy.to.collection == address);
        if template.collection != address && !is_copy {
            return Err(refused(format!(
                "schedule {id} does not write to {collection}"
            )));
        }
        // Another source may use the same key. Its backups must stay closed to this source's admin.
        let lineage = core
            .replica
            .read(|ledger| lineage_of_schedule(ledger, &schedule));
        let listing = format!("listing {collection}");
        let is_own = if is_copy {
            let recorded = core.bounded(&listing, store.recorded_lineages()).await?;
            recorded.get(full) == Some(&lineage)
        } else {
            core.replica.read(|ledger| {
                let layers = ledger.catalogue().chain(&template.collection, full);
                !layers.is_empty() && layers.iter().all(|layer| layer.source == template.source)
            })
        };
        let not_own = || {
            refused(format!(
                "{full} is not a backup that this cluster took of source {}",
                template.source
            ))
        };
        let current = read_ring(open_keys(core, template.keys.as_ref())?)?;
        // Only the incremental schedule of a pair has former keys.
        let mut former = former_rings(core, &schedule)?;
        if let Some(partner) = partner {
            former.extend(former_rings(core, &partner)?);
        }
        let opened = Box::pin(open_by_any(core, store, full, &current, &former)).await;
        if is_own {
            return opened.map(|(open, _)| open).map_err(|fault| {
                if fault.code != ErrorCode::FailedPrecondition || current.is_empty() {
                    return fault;
                }
                fault.hint(format!(
                    "the keys of schedule {id} were tried, and may have changed since this chain began: \
                     give the passphrase or KMS key of that time"
                ))
            });
        }
        let taken_up = core.bounded(&listing, find_taken_up(core, store)).await?;
        let is_taken_up = taken_up.get(full) == Some(&lineage);
        let open = match opened {
            Err(fault) if !is_taken_up && !fault.is_retryable() => return Err(not_own()),
            opened => opened?.0,
        };
        // Anybody who can write to the store can forge a record, but not a manifest that these keys open.
        let path = LayerPath::full(full);
        let layer = core.bounded(&listing, open.store.load_layer(&path)).await?;
        if is_taken_up && layer.manifest.source == template.source {
            return Ok(open);
        }
        // A command without a cluster may have backed up the schedule's own server.
        let newest_own = core.replica.read(|ledger| {
            let mut layers = ledger.catalogue().of_collection(&address).rev();
            let own = layers.find(|layer| layer.source == template.source)?;
            Some(own.path.clone())
        });
        let path = newest_own.ok_or_else(not_own)?;
        let (own, _) = Box::pin(open_by_any(core, store, &path.full, &current, &former)).await?;
        let own = core.bounded(&listing, own.store.load_layer(&path)).await?;
        let is_alike = own.manifest.has_source_of(&layer.manifest)
            && own.manifest.kind.is_logged()
            && own.manifest.target.normal() == layer.manifest.target.normal();
        if is_alike { Ok(open) } else { Err(not_own()) }
    }
}

/// Returns the keys that a caller without keys may try on a chain outside the collections of schedules: those
/// of its source, if this cluster took the chain, and the caller has the right to them.
fn list_lent_rings(
    core: &Core,
    collection: &Collection,
    full: &str,
) -> Result<Vec<KeyRing>, Fault> {
    let address = collection.to_string();
    let is_scheduled = core.replica.read(|ledger| {
        let source = ledger
            .catalogue()
            .newest(&address, full)
            .map(|layer| &layer.source);
        ledger.schedules().any(|schedule| {
            Some(&schedule.template.source) == source && schedule.template.collection == address
        })
    });
    if is_scheduled {
        return Ok(Vec::new());
    }
    list_chain_rings(core, collection, full)
}

/// Like [`list_lent_rings`], in any collection. It is for work that shows the caller nothing of the chain.
pub(crate) fn list_chain_rings(
    core: &Core,
    collection: &Collection,
    full: &str,
) -> Result<Vec<KeyRing>, Fault> {
    let source: Option<SourceName> = core.replica.read(|ledger| {
        let newest = ledger.catalogue().newest(&collection.to_string(), full)?;
        Some(newest.source.clone())
    });
    match source.filter(call::has_source_keys) {
        Some(source) => list_source_rings(core, &source),
        None => Ok(Vec::new()),
    }
}

/// Returns a schedule and its partner.
fn pair(
    ledger: &Ledger,
    id: ScheduleId,
) -> Result<(ScheduleRecord, Option<ScheduleRecord>), Fault> {
    let schedule = ledger.schedule(id).ok_or_else(|| {
        Fault::not_found(format!("there is no schedule {id}"))
            .hint("list the schedules with `holdfast schedule list`")
    })?;
    let partner = schedule.partner.and_then(|id| ledger.schedule(id));
    Ok((schedule.clone(), partner.cloned()))
}
