//! Pinning a chain, so that no expiry removes it.

use holdfast_proto::v1;
use holdfast_types::{Fault, printable};

use crate::core::Core;
use crate::jobs::copy::CopiedSchedule;
use crate::location::Collection;
use crate::submit::catch_up;

/// The maximum length of a reason, in bytes.
const MAX_REASON_BYTES: usize = 1024;

pub(crate) async fn pin(
    core: &Core,
    request: v1::PinBackupRequest,
) -> Result<v1::PinBackupResponse, Fault> {
    let reason = Some(request.reason.trim()).filter(|_| !request.unpin);
    if reason.is_some_and(|it| it.is_empty() || it.len() > MAX_REASON_BYTES || printable(it) != it)
    {
        let message =
            format!("a pin needs a reason of one line, and of at most {MAX_REASON_BYTES} bytes");
        return Err(
            Fault::invalid(message).hint("say why the chain is kept, such as \"audit 2026\"")
        );
    }
    catch_up(core).await?;
    let collection = Collection::to_restore(core, &request.collection, &[])?;
    let store = core.open_existing(&collection).await?;
    let what = format!("pinning a chain in {collection}");
    let pinning = async {
        let chain = store.resolve_subdir(&request.chain).await?;
        store.list_layers(&chain).await?;
        let no_op = store.pins().await?.get(&chain).map(String::as_str) == reason;
        if !no_op {
            store.set_pin(&chain, reason, core.env.clock.now()).await?;
        }
        Ok(v1::PinBackupResponse { chain, no_op })
    };
    let pinned = core.bounded(&what, pinning).await?;
    if reason.is_some() {
        // An expiry reads the pins once it is in the ledger. So it sees this one, or is seen here.
        catch_up(core).await?;
        let address = collection.to_string();
        let chain = &pinned.chain;
        if let Some(job) = core.replica.read(|ledger| {
            ledger
                .open_jobs()
                .find(|job| job.is_to_expire(&address, chain))
                .map(|job| job.id())
        }) {
            let message =
                format!("job {job} is removing the chain {chain}, so the pin may be too late");
            return Err(
                Fault::precondition(message).hint("when that job has ended, list the backups")
            );
        }
        core.bounded(&what, store.list_layers(chain)).await?;
    }
    for schedule in find_copied_schedules(core, &collection) {
        // Each copy job passes pins on too, and so does each expiry of the copy.
        if let Err(fault) = Box::pin(schedule.copy_pins(core)).await {
            tracing::warn!(schedule = %schedule.record.id, %fault, "cannot pass a pin on yet");
        }
    }
    Ok(pinned)
}

fn find_copied_schedules(core: &Core, collection: &Collection) -> Vec<CopiedSchedule> {
    let address = collection.to_string();
    core.replica.read(|ledger| {
        let own = (ledger.schedules()).filter(|it| it.template.collection == address);
        own.filter_map(CopiedSchedule::of).collect()
    })
}
