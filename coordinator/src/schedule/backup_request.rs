//! Builds the request for a scheduled backup, with the keys and secrets that the ledger stores
//! encrypted.

use holdfast_ledger::ScheduleRecord;
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{Fault, Options};

use crate::core::Core;
use crate::jobs::backup::Additions;
use crate::schedule::keys::{former_rings, open_keys};
use crate::stored_location::written;
use crate::submit::wire_target;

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
    let mut options = template.options.clone();
    options.no_chain = record.keeps_no_hold();
    let given = options
        .values()
        .into_iter()
        .filter(|(option, _)| !option.needs_schedule);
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
        options: v1::JobOptions::of_texts(given.map(|(option, values)| (option.name, values))),
    })
}

/// Returns what the leader adds to each request of a schedule.
pub(crate) fn additions_of(core: &Core, record: &ScheduleRecord) -> Result<Additions, Fault> {
    Ok(Additions {
        former: former_rings(core, record)?,
        next_full: None,
    })
}
