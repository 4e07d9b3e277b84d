//! Opens the keys that a schedule stores.

use holdfast_keys::KeyRing;
use holdfast_ledger::ScheduleRecord;
use holdfast_proto::v1;
use holdfast_types::{Fault, ScheduleKeys};

use crate::core::Core;
use crate::encryption::{open_schedule_keys, read_ring};

/// Returns the schedule's former keys, in the record's order.
pub(crate) fn former_rings(core: &Core, record: &ScheduleRecord) -> Result<Vec<KeyRing>, Fault> {
    let former = record.former_keys.iter();
    let rings = former.map(|former| read_ring(open_keys(core, former.keys.as_ref())?));
    rings.collect()
}

/// Decrypts a schedule's keys for use in a request.
pub(crate) fn open_keys(
    core: &Core,
    keys: Option<&ScheduleKeys>,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    let open = |keys| open_schedule_keys(&core.config.cluster_key, keys);
    keys.map(open).transpose()
}
