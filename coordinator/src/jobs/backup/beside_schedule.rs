//! Keeps a manual backup from weakening the schedules of its source.
//!
//! In any collection, it gets their keys unless it has its own.
//!
//! In a schedule's collection, a new full would replace its chain. So the backup joins the schedule if it asks for
//! the same thing, or names no objects. Otherwise it stands aside if its source allows that, and is
//! refused if not.

use holdfast_ledger::{Ledger, ScheduleRecord};
use holdfast_types::{BackupMode, ErrorCode, Fault, SourceKind, Target};

use super::BackupRequest;
use crate::core::Core;
use crate::encryption::read_ring;
use crate::location::Collection;
use crate::schedule::{former_rings, list_source_rings, open_keys};

/// Adapts a manual backup to its collection's schedule. Returns a note if it changed the request.
///
/// # Errors
/// `FailedPrecondition` if the backup would end the schedule's chain.
pub(super) async fn fit_to_schedule(
    core: &Core,
    parsed: &mut BackupRequest,
    kind: SourceKind,
) -> Result<Option<String>, Fault> {
    let Some(schedule) = core.replica.read(|ledger| find_schedule(ledger, parsed)) else {
        let note = take_source_keys(core, parsed)?;
        if parsed.keys.is_empty() && parsed.mode == BackupMode::Full {
            Box::pin(refuse_beside_encrypted_log(core, &parsed.collection)).await?;
        }
        return Ok(note);
    };
    let id = schedule.id;
    let template = &schedule.template;
    let has_own_keys = !parsed.keys.is_empty();
    let mut taken = Vec::new();
    if !has_own_keys && template.keys.is_some() {
        parsed.keys = read_ring(open_keys(core, template.keys.as_ref())?)?;
        parsed.former = former_rings(core, &schedule)?;
        taken.push("keys");
    }
    // The rest of the server is not this collection's business, and would hide the schedule's chain from a restore.
    if kind.is_logged() && parsed.target == Target::Source && template.target != Target::Source {
        parsed.target = template.target.clone();
        taken.push("objects");
    }
    let own = &mut parsed.options;
    let usual = &template.options;
    let has_chain = !schedule.keeps_no_hold();
    let differs = has_own_keys || parsed.target != template.target || own.exclude != usual.exclude;
    let mut note = None;
    if has_chain && differs && parsed.mode == BackupMode::Full && parsed.start_chain != Some(false)
    {
        if !kind.is_logged() || parsed.start_chain.is_some() || own.recovery_point.is_some() {
            let message = format!(
                "this backup would replace the chain of schedule {id}, which has other objects or keys"
            );
            return Err(Fault::precondition(message).hint(format!(
                "use another collection, or `holdfast schedule run {id}`"
            )));
        }
        parsed.start_chain = Some(false);
        note = Some(format!(
            "this backup starts no chain, so that the chain of schedule {id} goes on"
        ));
    }
    if has_chain && kind.is_logged() && parsed.mode == BackupMode::Full {
        // The schedule continues the new chain.
        parsed.start_chain.get_or_insert(true);
    }
    if parsed.start_chain != Some(false)
        && own.recovery_point.is_none()
        && usual.recovery_point.is_some()
    {
        own.recovery_point = usual.recovery_point;
        taken.push("recovery point");
    }
    // The backup may start or replace the schedule's follower.
    if own.recovery_point.is_some() {
        own.point_budget = own.point_budget.or(usual.point_budget);
        own.alert_rows = own.alert_rows.or(usual.alert_rows);
    }
    let joins = (!taken.is_empty()).then(|| {
        format!(
            "this backup has the {} of schedule {id}",
            taken.join(" and ")
        )
    });
    let notes: Vec<String> = joins.into_iter().chain(note).collect();
    Ok((!notes.is_empty()).then(|| notes.join("; ")))
}

/// Refuses a backup without keys in a collection that somebody else keeps encrypted and follows, as a command without
/// a cluster meets that of `protect`. A restore without a key would take it for the newest state.
async fn refuse_beside_encrypted_log(core: &Core, collection: &Collection) -> Result<(), Fault> {
    let store = match core.open_existing(collection).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
        opened => opened?,
    };
    let what = format!("listing the followers of {collection}");
    let marks = core.bounded(&what, store.list_follower_marks()).await?;
    let Some(newest) = marks.iter().max_by_key(|mark| mark.until) else {
        return Ok(());
    };
    if core
        .bounded(&what, store.key_info(&newest.full))
        .await?
        .is_none()
    {
        return Ok(());
    }
    let message = format!("{collection} is encrypted, and this backup has no key");
    Err(Fault::precondition(message).hint(
        "give the collection's key, or use another collection; only a source with a schedule there brings its own",
    ))
}

/// Gives a backup without keys those of its source's schedules. Returns a note if there are any.
fn take_source_keys(core: &Core, parsed: &mut BackupRequest) -> Result<Option<String>, Fault> {
    if !parsed.keys.is_empty() {
        return Ok(None);
    }
    let rings = list_source_rings(core, &parsed.source)?;
    if parsed.mode != BackupMode::Full {
        // An incremental has the keys of its chain, whichever those are.
        parsed.former = rings;
        return Ok(None);
    }
    let Some(keys) = rings.into_iter().next() else {
        return Ok(None);
    };
    parsed.keys = keys;
    let source = &parsed.source;
    Ok(Some(format!(
        "this backup is encrypted with the keys of the schedule of {source}"
    )))
}

/// Returns the source's schedule for the collection. From a pair, returns the schedule of the
/// incrementals, which has the former keys.
fn find_schedule(ledger: &Ledger, parsed: &BackupRequest) -> Option<ScheduleRecord> {
    let collection = parsed.collection.to_string();
    let is_own = |schedule: &&ScheduleRecord| {
        schedule.template.source == parsed.source && schedule.template.collection == collection
    };
    let own = ledger.schedules().filter(is_own);
    let best = own.max_by_key(|schedule| {
        (
            schedule.template.target == parsed.target,
            !schedule.paused,
            schedule.former_keys.len(),
        )
    });
    best.cloned()
}
