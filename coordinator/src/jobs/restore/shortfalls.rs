//! Finds the parts of a collection that are newer than a restore of its newest state, and that the
//! restore cannot reach. Such a restore must not pass for complete.

use futures::future::try_join;
use holdfast_format::describe_unreachable_log;
use holdfast_types::{Fault, LossAlarm, Position, Shortfall, TimeRequest};

use super::read_chain::RestoreChain;
use super::request::RestoreRequest;
use crate::core::Core;
use crate::losses;

/// Finds what keeps a restore as of `at` from being the newest state of the collection.
pub(super) async fn find_shortfalls(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
    at: Position,
) -> Result<Vec<Shortfall>, Fault> {
    if parsed.time_request() != TimeRequest::Latest || parsed.names_backup() {
        return Ok(Vec::new());
    }
    let Position::Hlc(reached) = at else {
        return Ok(Vec::new());
    };
    let newest = found.later_chain.as_deref().unwrap_or(found);
    let Some(layer) = newest.chain.last() else {
        return Ok(Vec::new());
    };
    let later = async {
        if parsed.names_chain() {
            return Ok(Vec::new());
        }
        newest
            .store
            .lost_chains_after(&layer.manifest.path.full)
            .await
    };
    let listing = try_join(newest.store.lost_layers(&newest.chain), later);
    let what = format!("reading the index of {}", parsed.collection);
    let (mut lost, later) = core.bounded(what, Box::pin(listing)).await?;
    lost.extend(later);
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
    let remedy = "complete the collection from its original";
    let describe = |reason| {
        let what = format!(
            "the state as of {} is not the newest one: {reason}",
            reached.wall
        );
        Shortfall::new(Shortfall::OLDER_STATE, what, remedy)
    };
    Ok(reasons.into_iter().map(describe).collect())
}

/// Finds each unconfirmed loss before the newest state, if that is what is restored.
pub(super) async fn describe_losses(
    core: &Core,
    parsed: &RestoreRequest,
    found: &RestoreChain,
) -> Result<Vec<Shortfall>, Fault> {
    if parsed.time_request() != TimeRequest::Latest || parsed.names_backup() {
        return Ok(Vec::new());
    }
    let what = format!("reading the pins of {}", parsed.collection);
    let mut alarms = core.bounded(what, found.store.loss_alarms()).await?;
    alarms.retain(|(_, alarm)| !alarm.keeps_rows && losses::concerns(alarm, &parsed.target));
    if parsed.names_chain() {
        // A chain may go on after the loss.
        let last = found.chain.last().map(|layer| &layer.manifest);
        alarms.retain(|(full, alarm)| {
            last.is_some_and(|last| last.path.full == *full && last.end.wall >= alarm.noticed_at)
        });
    }
    if alarms.is_empty() || found.is_last_state() {
        return Ok(describe_former_server(found).into_iter().collect());
    }
    let remedy =
        "restore that last state; or if the change was intended, run `holdfast backups confirm`";
    let describe = |(_, alarm): (_, LossAlarm)| {
        let what = format!(
            "the newest state follows a loss that nobody has confirmed: {}",
            alarm.text
        );
        Shortfall::new(Shortfall::EMPTIED, what, remedy)
    };
    Ok(alarms.into_iter().map(describe).collect())
}

/// Finds a new server in the place of a lost one. Backups of release 0.4.0 and earlier raised no alarm.
fn describe_former_server(found: &RestoreChain) -> Option<Shortfall> {
    let (full, database) = found.former_server.as_ref()?;
    let what = format!("the newest backup is of a new server, which lacks database {database}");
    let remedy = format!("restore the former server with --subdir {full} --as-of latest");
    Some(Shortfall::new(Shortfall::EMPTIED, what, remedy))
}
