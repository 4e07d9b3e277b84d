//! Builds the request for a scheduled backup, with the keys and secrets that the ledger stores
//! encrypted.

use holdfast_keys::KeyRing;
use holdfast_ledger::ScheduleRecord;
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{Fault, ScheduleKeys};

use crate::core::Core;
use crate::encryption::{open_schedule_keys, read_ring};
use crate::location::written;
use crate::submit::{Additions, wire_target};

/// Builds a backup request from a schedule. An empty `as_of` means the present.
pub(crate) fn make_request(
    core: &Core,
    record: &ScheduleRecord,
    layer: Layer,
    as_of: String,
    request_key: String,
) -> Result<v1::SubmitBackupRequest, Fault> {
    let template = &record.template;
    let key = &core.config.cluster_key;
    let (into, more_into) = written(key, &template.collection, &template.access)?;
    Ok(v1::SubmitBackupRequest {
        request_key,
        source: template.source.to_string(),
        target: Some(wire_target(&template.target)),
        into,
        more_into,
        layer: Some(layer),
        as_of,
        revision_history: template.history,
        execution_locality: template.execution_locality.to_string(),
        start_chain: None,
        encryption: open_keys(core, template.keys.as_ref())?,
        options: v1::JobOptions::of(template.job_options.values()),
    })
}

/// Returns what the leader adds to each request of a schedule.
pub(crate) fn additions_of(core: &Core, record: &ScheduleRecord) -> Result<Additions, Fault> {
    Ok(Additions {
        former: former_rings(core, record)?,
        next_full: None,
    })
}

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
