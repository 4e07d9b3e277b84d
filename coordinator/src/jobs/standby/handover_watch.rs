//! Starts the [handover](super::handover) after a promotion that has replaced the old database.

use holdfast_ledger::{Job, Ledger};
use holdfast_types::standby::OldServer;
use holdfast_types::{Fault, JobId, JobSpec, JobState, Millis, RestoreSpec, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::find_origin;
use super::handover::Handover;
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the check of the new server may delay a promotion.
const CHECK_DEADLINE: Duration = Duration::from_secs(3);

/// How long after a promotion a new leader still makes up for its handover. Later, the old address may be meant.
const MAX_DELAY: Millis = Millis(10 * 60_000);

/// Starts the handover watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("handover watch", core, term, |core, _| async move {
        let mut handled = BTreeSet::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = core.env.clock.now();
            for (job, promotion) in core.replica.read(|ledger| list_due(ledger, now, &handled)) {
                match Box::pin(hand_over(&core, &promotion)).await {
                    Err(fault) if fault.is_retryable() => continue,
                    Err(fault) => {
                        tracing::warn!(%job, %fault, "the backups stay with the old server")
                    }
                    Ok(()) => tracing::info!(%job, "the backups go on with the promoted database"),
                }
                handled.insert(job);
            }
        }
    })
}

/// Says what will become of the old database's backups after a promotion.
pub(super) async fn foretell(core: &Core, promotion: &RestoreSpec) -> Vec<String> {
    let handover = match plan(core, promotion).await {
        Ok(handover) => handover,
        Err(fault) => {
            return vec![format!(
                "after the promotion, protect the new database with `holdfast protect`: {}",
                fault.message
            )];
        }
    };
    let mut notes = vec![format!(
        "after the promotion, source {} backs up the new server",
        handover.source
    )];
    notes.extend(describe_unlimited_wal(core, promotion, &handover).await);
    notes
}

/// Says so if the new server does not limit the WAL of its slots. The backups move all the same: the only server that is
/// left must have some, and the WAL budget bounds a slot while Holdfast runs.
async fn describe_unlimited_wal(
    core: &Core,
    promotion: &RestoreSpec,
    handover: &Handover,
) -> Option<String> {
    if !handover.is_followed() {
        return None;
    }
    let checking = handover.check_new_server(core, promotion);
    let Ok(Ok(check)) = tokio::time::timeout(CHECK_DEADLINE, checking).await else {
        let note = "the new server could not be checked: make sure that its max_slot_wal_keep_size sets a limit";
        return Some(note.to_owned());
    };
    let lack = handover.find_unlimited_wal(&check)?;
    let remedy = lack.remedy.as_deref().unwrap_or_default();
    Some(format!("on the new server, {}: {remedy}", lack.what))
}

async fn hand_over(core: &Core, promotion: &RestoreSpec) -> Result<(), Fault> {
    plan(core, promotion).await?.perform(core).await
}

/// Counts in the databases that earlier promotions have taken from the same server to the same one.
async fn plan(core: &Core, promotion: &RestoreSpec) -> Result<Handover, Fault> {
    let own = promotion.resolved.old_server.as_deref();
    let mut moved: Vec<String> = core.replica.read(|ledger| {
        let earlier = ledger
            .jobs()
            .filter_map(read_promotion)
            .filter(|(spec, old)| {
                spec.source == promotion.source
                    && own.is_some_and(|own| own.member.address == old.member.address)
            });
        earlier
            .map(|(spec, _)| find_origin(spec).to_owned())
            .collect()
    });
    moved.push(find_origin(promotion).to_owned());
    Handover::plan(core, promotion, &moved).await
}

/// Returns the specification of a promotion that has replaced an old database.
fn read_promotion(job: &Job) -> Option<(&RestoreSpec, &OldServer)> {
    let JobSpec::Restore(spec) = job.spec().as_ref() else {
        return None;
    };
    let old = spec.resolved.old_server.as_deref()?;
    (job.state() == JobState::Succeeded).then_some((spec, old))
}

/// Lists the recent promotions whose source still has the old address.
fn list_due(
    ledger: &Ledger,
    now: Timestamp,
    handled: &BTreeSet<JobId>,
) -> Vec<(JobId, RestoreSpec)> {
    let due = ledger.jobs().filter_map(|job| {
        let (spec, old) = read_promotion(job)?;
        let mut members = ledger.source(&old.source)?.members.iter();
        let is_due = now.since(job.finished_at()?) < MAX_DELAY
            && !handled.contains(&job.id())
            && members.any(|member| member.address == old.member.address);
        is_due.then(|| (job.id(), spec.clone()))
    });
    due.collect()
}
