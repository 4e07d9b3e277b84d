//! Records who reads the backups of a collection that a schedule writes to.

use holdfast_collection::{ProtectionEvent, ProtectionRecord, RecordedRead};
use holdfast_types::{AsOf, Fault, RestoreJob, RestoreSpec, Target, count_of};
use std::time::Duration;

use crate::access::call;
use crate::core::Core;

/// The longest time that a restore waits for its record, because its store may take no writes.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The length at which a list of names is replaced by their number.
const MAX_NAMES: usize = 10;

/// Stores that the caller begins an `action`. A failure only goes to the log.
pub(crate) async fn record_read(core: &Core, action: &str, spec: &RestoreSpec) {
    let by = call::find_principal().map(|principal| principal.to_string());
    let read = RecordedRead {
        action: action.to_owned(),
        by: match &spec.job {
            RestoreJob::Refresh { .. } => "a schedule".to_owned(),
            _ => by.unwrap_or_else(|| core.config.local_caller.clone()),
        },
        objects: describe_objects(spec),
        as_of: AsOf::from(spec.as_of).to_string(),
    };
    let record = ProtectionRecord {
        time: core.env.clock.now(),
        event: ProtectionEvent::Read(read),
    };
    // A new schedule writes its first record only some seconds after its first backup.
    let is_scheduled = core.replica.read(|ledger| {
        let mut schedules = ledger.schedules();
        schedules.any(|schedule| schedule.template.collection == spec.collection)
    });
    let recording = async {
        let store = core.open_collection(&spec.collection, &spec.access).await?;
        if !is_scheduled && store.list_protection_records().await?.is_empty() {
            return Ok(());
        }
        store.put_protection_record(&record).await
    };
    let outcome = tokio::time::timeout(TIMEOUT, Box::pin(recording)).await;
    if let Err(fault) =
        outcome.unwrap_or_else(|_| Err(Fault::unavailable("the store does not answer")))
    {
        tracing::info!(collection = spec.collection, %fault, "this {action} will not be in the collection's report");
    }
}

fn describe_objects(spec: &RestoreSpec) -> String {
    let (noun, names) = match &spec.target {
        Target::Source => ("", Vec::new()),
        Target::Databases(names) => ("database", names.clone()),
        Target::Tables(names) => ("table", names.iter().map(ToString::to_string).collect()),
    };
    let mut text = match names.len() {
        0 => "all databases".to_owned(),
        count if count > MAX_NAMES || spec.encryption.is_some() => count_of(count, noun),
        _ => format!("{noun} {}", names.join(", ")),
    };
    let options = spec.options();
    if !options.customer.is_empty() {
        text += ", of one customer";
    }
    if options.mask.is_some() {
        text += ", masked";
    }
    text
}
