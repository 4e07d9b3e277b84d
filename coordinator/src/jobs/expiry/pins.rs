//! Pinning a chain, so that no expiry removes it.

use holdfast_proto::v1;
use holdfast_types::{Fault, LossAlarm, printable};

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
    let reason = if request.unpin || request.confirm_loss {
        None
    } else {
        Some(request.reason.trim())
    };
    if reason.is_some_and(|text| {
        text.is_empty() || text.len() > MAX_REASON_BYTES || printable(text) != text
    }) {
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
        let old_pin = store.pins().await?.remove(&chain);
        let new_pin = change_pin(old_pin.as_deref(), reason, request.confirm_loss);
        let no_op = old_pin == new_pin;
        if !no_op {
            store
                .set_pin(&chain, new_pin.as_deref(), core.env.clock.now())
                .await?;
        }
        if let Some(leader) = core.current_term.handle() {
            leader
                .term
                .losses
                .refresh(&collection.to_string(), &store)
                .await?;
        }
        Ok(v1::PinBackupResponse { chain, no_op })
    };
    let pinned = core.bounded(&what, pinning).await?;
    if reason.is_some() {
        // An expiry job reads the pins after the ledger has recorded the job. So either the job
        // sees this pin, or the check below sees the job.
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

/// Returns a chain's new pin. The alarm of a loss and a person's reason share it.
fn change_pin(old_pin: Option<&str>, reason: Option<&str>, confirms_loss: bool) -> Option<String> {
    let reason = reason.map(str::to_owned);
    match old_pin.and_then(LossAlarm::of_pin) {
        Some(alarm) if confirms_loss => alarm.earlier_pin,
        None if confirms_loss => old_pin.map(str::to_owned),
        Some(alarm) if reason.is_some() => Some(
            LossAlarm {
                earlier_pin: reason,
                ..alarm
            }
            .to_pin(),
        ),
        _ => reason,
    }
}

fn find_copied_schedules(core: &Core, collection: &Collection) -> Vec<CopiedSchedule> {
    let address = collection.to_string();
    core.replica.read(|ledger| {
        let own = ledger
            .schedules()
            .filter(|schedule| schedule.template.collection == address);
        own.filter_map(CopiedSchedule::of).collect()
    })
}
