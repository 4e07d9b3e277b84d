//! Finds the parts of a collection that are newer than a restore of its newest state, and that the
//! restore cannot reach. Such a restore must not pass for complete.

use holdfast_collection::BackupId;
use holdfast_format::describe_unreachable_log;
use holdfast_types::{ErrorCode, Fault, Position, TimeRequest};

use super::read_chain::RestoreChain;
use super::request::RestoreRequest;
use crate::core::Core;
use crate::losses;

/// The command level that can record shortfalls.
const LEVEL: u32 = 2;
/// The maximum number of shortfalls that a job names.
const MAX_SHORTFALLS: usize = 20;

/// Describes each shortfall of a restore as of `at`.
///
/// # Errors
/// `NotCovered` if there is a shortfall, and the restore is strict.
pub(super) async fn find_shortfalls(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
    at: Position,
) -> Result<Vec<String>, Fault> {
    let asks_for_newest =
        parsed.time_request() == TimeRequest::Latest && parsed.subdir.parse::<BackupId>().is_err();
    if !asks_for_newest {
        return Ok(Vec::new());
    }
    let Position::Hlc(reached) = at else {
        return Ok(Vec::new());
    };
    let newest = found.later_chain.as_deref().unwrap_or(found);
    let Some(layer) = newest.chain.last() else {
        return Ok(Vec::new());
    };
    let listing = async {
        let mut lost = newest.store.lost_layers(&newest.chain).await?;
        if !parsed.names_chain() {
            let full = &layer.manifest.path.full;
            lost.extend(newest.store.lost_chains_after(full).await?);
        }
        Ok(lost)
    };
    let what = format!("reading the index of {}", parsed.collection);
    let mut lost = core.bounded(what, Box::pin(listing)).await?;
    lost.retain(|layer| layer.end > reached);
    let mut reasons: Vec<String> = lost.into_iter().map(|layer| layer.fault.message).collect();
    let is_end = reached == layer.manifest.end;
    let time = if is_end {
        layer.manifest.ended_by()
    } else {
        reached
    };
    reasons.extend(describe_unreachable_log(&found.runs, time.wall));
    if is_end && reasons.is_empty() {
        reasons.extend(layer.manifest.describe_passed_log(&found.runs));
    }
    if let Some(later) = &found.later_chain {
        reasons.extend(describe_unreachable_log(&later.runs, time.wall));
    }
    let older = format!("the state as of {} is not the newest one", reached.wall);
    let hint = format!(
        "complete the collection from its original, or accept that state: restore AS OF {}",
        reached.wall
    );
    accept_shortfalls(core, parsed, &older, reasons, hint)
}

/// Describes each unconfirmed loss before the newest state, if that is what is restored.
///
/// # Errors
/// As [`accept_shortfalls`].
pub(super) async fn describe_losses(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
) -> Result<Vec<String>, Fault> {
    if parsed.time_request() != TimeRequest::Latest {
        return Ok(Vec::new());
    }
    let what = format!("reading the pins of {}", parsed.collection);
    let mut alarms = core.bounded(what, found.store.loss_alarms()).await?;
    alarms.retain(|(_, alarm)| losses::concerns(alarm, &parsed.target));
    if parsed.names_chain() {
        // A chain may go on after the loss.
        let last = found.chain.last().map(|layer| &layer.manifest);
        alarms.retain(|(full, alarm)| {
            last.is_some_and(|last| last.path.full == *full && last.end.wall >= alarm.noticed_at)
        });
    }
    if alarms.is_empty() || found.is_last_state() {
        return describe_former_server(core, parsed, found);
    }
    let reasons = alarms.into_iter().map(|(_, alarm)| alarm.text).collect();
    let hint = "restore the last state before; or if the change was intended, run `holdfast backups confirm`".to_owned();
    accept_shortfalls(
        core,
        parsed,
        "the newest state follows a loss that nobody has confirmed",
        reasons,
        hint,
    )
}

/// Describes the problem of restoring a new server, if the lost one may be meant. Backups of release 0.4.0
/// and earlier raised no alarm.
///
/// # Errors
/// As [`accept_shortfalls`].
fn describe_former_server(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
) -> Result<Vec<String>, Fault> {
    let Some((full, database)) = &found.former_server else {
        return Ok(Vec::new());
    };
    let lack = format!("the newest backup is of a new server, which lacks database {database}");
    let reason = format!("restore the former server from the chain {full}, with --subdir {full}");
    let hint = "to restore the new server, name its chain with --subdir".to_owned();
    accept_shortfalls(core, parsed, &lack, vec![reason], hint)
}

/// Returns the problems of a restore that has a `lack` for each of these reasons.
///
/// # Errors
/// `NotCovered` if there is a shortfall, and the restore is strict or the cluster cannot record it.
pub(super) fn accept_shortfalls(
    core: &Core,
    parsed: &RestoreRequest,
    lack: &str,
    mut reasons: Vec<String>,
    hint: String,
) -> Result<Vec<String>, Fault> {
    if reasons.len() > MAX_SHORTFALLS {
        let more = reasons.split_off(MAX_SHORTFALLS - 1).len();
        reasons.push(format!("and {more} more"));
    }
    if !reasons.is_empty() && (parsed.job_options.strict || !core.replica.decodes(LEVEL)) {
        let message = format!("{lack}: {}", reasons.join("; "));
        return Err(Fault::new(ErrorCode::NotCovered, message).hint(hint));
    }
    let describe = |reason| format!("{lack}: {reason}");
    Ok(reasons.into_iter().map(describe).collect())
}
