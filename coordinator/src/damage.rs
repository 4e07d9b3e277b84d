//! The chains that have lost objects. A schedule replaces such a chain with a full backup.
//!
//! A follower looks for the log since the newest layer. The damage watch looks for the objects of the layers.

use holdfast_collection::is_damage;
use holdfast_ledger::{Action, Job, Ledger, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{
    ErrorCode, Fault, JobId, JobSpec, JobState, Millis, ScheduleId, ScheduleVerb, ScheduledLayer,
    Timestamp,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::actors::term_loop::TermLoop;
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::jobs::verify::submit_verify;
use crate::leader_term::LeaderTerm;
use crate::location::Collection;
use crate::pauses::choose_pause;
use crate::read_keys::ReadKeys;
use crate::schedule::ChainEnds;
use crate::stored_location::written;

/// The time between two checks of a chain's layers.
const CHECK_INTERVAL: Millis = Millis(12 * 3_600_000);

/// The pause between two looks for a check that is due, or whose store did not answer.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// A chain: its collection, and the directory of its full.
pub(crate) type ChainRef<'a> = (&'a str, &'a str);

/// Returns the chains in which a job found damage, unless a verification that began afterwards found them intact.
pub(crate) fn damaged_chains(ledger: &Ledger) -> BTreeMap<ChainRef<'_>, JobId> {
    let mut damaged: BTreeMap<_, &Job> = BTreeMap::new();
    // The oldest job comes first.
    for job in ledger.jobs() {
        let spec: &JobSpec = job.spec();
        let has_failed_with = |code| job.fault().is_some_and(|fault| fault.code == code);
        let has_found_damage = match spec {
            JobSpec::Verify(_) | JobSpec::CheckFiles(_) => !job.findings().is_empty(),
            JobSpec::Follow(_) => has_failed_with(ErrorCode::ChainRule),
            JobSpec::Restore(_) => has_failed_with(ErrorCode::Corrupted),
            _ => continue,
        };
        let chain = (spec.collection(), spec.chains().next().unwrap_or_default());
        if has_found_damage {
            damaged.insert(chain, job);
        } else if matches!(spec, JobSpec::Verify(_))
            && job.state() == JobState::Succeeded
            && damaged
                .get(&chain)
                .is_some_and(|finder| finder.finished_at() <= Some(job.created_at()))
        {
            damaged.remove(&chain);
        }
    }
    damaged
        .into_iter()
        .map(|(chain, job)| (chain, job.id()))
        .collect()
}

/// Starts the damage watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("damage watch", core, term, |core, _| async move {
        let mut checked: BTreeMap<ScheduleId, Timestamp> = BTreeMap::new();
        loop {
            tokio::time::sleep(choose_pause(POLL_INTERVAL)).await;
            let now = core.env.clock.now();
            for (schedule, full) in core.replica.read(|ledger| list_due(ledger, &checked, now)) {
                let checking = Box::pin(check_chain(&core, &schedule, &full));
                match bounded_by(
                    MANY_CALLS_TIMEOUT,
                    "looking for a chain's objects",
                    checking,
                )
                .await
                {
                    Err(fault) if fault.is_retryable() => continue,
                    Err(fault) => {
                        tracing::warn!(schedule = %schedule.id, %fault, "cannot check the newest chain")
                    }
                    Ok(()) => {}
                }
                checked.insert(schedule.id, now);
            }
        }
    })
}

/// Lists the full schedules whose newest chain is to be checked, each with that chain.
fn list_due(
    ledger: &Ledger,
    checked: &BTreeMap<ScheduleId, Timestamp>,
    now: Timestamp,
) -> Vec<(ScheduleRecord, String)> {
    let ends = ChainEnds::of(ledger);
    let fulls = ledger
        .schedules()
        .filter(|schedule| schedule.layer == ScheduledLayer::Full);
    let due = fulls.filter_map(|schedule| {
        let full = ends.newest_full(schedule)?;
        // A backup has looked for its own objects.
        let last = checked
            .get(&schedule.id)
            .copied()
            .unwrap_or_default()
            .max(full.committed_at);
        (now.since(last) >= CHECK_INTERVAL).then(|| (schedule.clone(), full.path.full.clone()))
    });
    due.collect()
}

/// Looks for a chain's layers. A loss goes on record as a verification, which also starts the next full.
async fn check_chain(core: &Core, schedule: &ScheduleRecord, full: &str) -> Result<(), Fault> {
    let template = &schedule.template;
    let (from, more_from) = written(
        &core.config.cluster_key,
        &template.collection,
        &template.access,
    )?;
    let collection = Collection::to_read(core, &from, &more_from)?;
    let loss = match Box::pin(find_loss(core, schedule, &collection, full)).await {
        Err(fault) if is_damage(&fault) => fault,
        other => return other,
    };
    tracing::error!(schedule = %schedule.id, %loss, "the newest chain has lost an object");
    let verification = v1::SubmitVerifyRequest {
        from,
        more_from,
        subdir: full.to_owned(),
        check_files: true,
        execution_locality: template.execution_locality.to_string(),
        encryption: Some(v1::EncryptionKeys {
            schedule: schedule.id.0,
            if_needed: true,
            ..v1::EncryptionKeys::default()
        }),
        ..v1::SubmitVerifyRequest::default()
    };
    match Box::pin(submit_verify(core, verification)).await {
        // No job can begin without the chain's manifests.
        Err(fault) if is_damage(&fault) || fault.code == ErrorCode::ChainRule => {
            let schedule = schedule.id;
            let verb = ScheduleVerb::RunNow;
            core.replica
                .make(Action::ControlSchedule { schedule, verb })
                .await
        }
        submitted => submitted.map(drop),
    }
}

/// Fails with the first object of a chain's layers that is missing, or has another length. It reads no rows.
async fn find_loss(
    core: &Core,
    schedule: &ScheduleRecord,
    collection: &Collection,
    full: &str,
) -> Result<(), Fault> {
    let template = &schedule.template;
    let store = core
        .open_collection(&template.collection, &template.access)
        .await?;
    let keys = ReadKeys::ScheduleIfNeeded(schedule.id);
    let store = keys.open(core, collection, &store, full).await?.store;
    let chain = store.load_chain(full).await?;
    if let Some(lost) = store.lost_layers(&chain).await?.into_iter().next() {
        return Err(Fault::corrupted(lost.fault.message));
    }
    for layer in chain.all_layers() {
        if let Some(damage) = store
            .check_presence(&layer.manifest)
            .await?
            .damaged
            .into_iter()
            .next()
        {
            return Err(damage.fault);
        }
    }
    Ok(())
}
