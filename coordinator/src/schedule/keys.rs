//! Opens the keys that a schedule stores.

use holdfast_keys::KeyRing;
use holdfast_ledger::ScheduleRecord;
use holdfast_proto::v1;
use holdfast_types::{Fault, ScheduleKeys, SourceName};

use crate::core::Core;
use crate::encryption::{open_schedule_keys, read_ring};
use crate::location::Collection;

/// Returns the schedule's former keys, in the record's order.
pub(crate) fn former_rings(core: &Core, record: &ScheduleRecord) -> Result<Vec<KeyRing>, Fault> {
    let former = record.former_keys.iter();
    let rings = former.map(|former| read_ring(open_keys(core, former.keys.as_ref())?));
    rings.collect()
}

/// Returns the keys that the schedules of a source store: the present ones, beginning with the oldest
/// schedule's, and then the former ones.
pub(crate) fn list_source_rings(core: &Core, source: &SourceName) -> Result<Vec<KeyRing>, Fault> {
    let stored = core.replica.read(|ledger| {
        let own = || {
            ledger
                .schedules()
                .filter(|schedule| schedule.template.source == *source)
        };
        let present = own().map(|schedule| &schedule.template.keys);
        let former =
            own().flat_map(|schedule| schedule.former_keys.iter().map(|former| &former.keys));
        let mut stored: Vec<ScheduleKeys> = Vec::new();
        for keys in present.chain(former).flatten() {
            // Both schedules of a pair have the same keys.
            if !stored.contains(keys) {
                stored.push(keys.clone());
            }
        }
        stored
    });
    let rings = stored
        .iter()
        .map(|keys| read_ring(open_keys(core, Some(keys))?));
    rings.collect()
}

/// Gives a request without keys those of another schedule of its source, so that no backup of an encrypted source
/// lies in the clear.
pub(super) fn inherit_keys(
    core: &Core,
    request: &mut v1::CreateScheduleRequest,
) -> Result<(), Fault> {
    if request.encryption.is_some() {
        return Ok(());
    }
    let collection = Collection::to_write(core, &request.into, &request.more_into)?.to_string();
    let keys = core.replica.read(|ledger| {
        let mut others = ledger.schedules().filter(|other| {
            other.template.source.as_str() == request.source
                && other.label != request.label
                && other.template.collection != collection
        });
        others.find_map(|other| other.template.keys.clone())
    });
    request.encryption = open_keys(core, keys.as_ref())?;
    Ok(())
}

/// Decrypts a schedule's keys for use in a request.
pub(crate) fn open_keys(
    core: &Core,
    keys: Option<&ScheduleKeys>,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    let open = |keys| open_schedule_keys(&core.config.cluster_key, keys);
    keys.map(open).transpose()
}
