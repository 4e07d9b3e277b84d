//! The expiry of chains that schedules no longer keep.

use holdfast_client::{Cron, Zone};
use holdfast_keys::KeyRing;
use holdfast_ledger::{Action, LastExpiry, Ledger, ScheduleRecord};
use holdfast_types::{
    ErrorCode, Fault, JobId, Keep, KeepChange, Millis, RequestKey, ScheduleId, ScheduledLayer,
    Shortfall, Timestamp, count_of,
};

use super::decide::{Decision, KeepReason};
use super::lineage::lineage_of_schedule;
use super::rule::ExpiryRule;
use super::{ExpiryRequest, StoredChain, carry_out, record_retention};
use crate::core::Core;
use crate::encryption::read_ring;
use crate::jobs::copy::CopiedSchedule;
use crate::location::Collection;
use crate::schedule::open_keys;
use crate::stored_location::written;
use crate::submit::earlier_job;

/// How long to retry while an expired chain is still in use or the store is unreachable. Any chain
/// that remains is removed after a later run.
const EXPIRY_RETRY_PERIOD: Millis = Millis(600_000);

/// A full schedule whose expiry is due.
pub(crate) struct DueExpiry {
    pub(crate) schedule: ScheduleId,
    /// The time at which it became due.
    due: Timestamp,
    record: ScheduleRecord,
    /// The retention, or the schedule that keeps the same backups for ever.
    keep: Result<Keep, ScheduleId>,
}

/// Whether a schedule's expiry is done or must be retried.
pub(crate) enum ExpiryOutcome {
    /// The expiry is done, and this action records it in the ledger.
    Done(Action),
    /// The expiry must be retried soon, for this reason.
    Again(String),
}

/// Returns all due expiries.
pub(crate) fn due_expiries(core: &Core) -> Vec<DueExpiry> {
    core.replica.read(|ledger| {
        let due = ledger.keeps().filter_map(|retention| {
            let record = ledger.schedule(retention.schedule)?;
            Some(DueExpiry {
                schedule: retention.schedule,
                due: retention.due?,
                record: record.clone(),
                keep: ledger.common_keep(record),
            })
        });
        due.collect()
    })
}

impl DueExpiry {
    /// Starts the job that removes the expired chains, if there are any.
    pub(crate) async fn start_expiry(&self, core: &Core) -> ExpiryOutcome {
        let may_retry = core.env.clock.now().since(self.due) < EXPIRY_RETRY_PERIOD;
        let result = match self.expire(core).await {
            Ok(ExpiryCheck::Waits(why)) if may_retry => return ExpiryOutcome::Again(why),
            Ok(ExpiryCheck::Waits(_)) => LastExpiry::Nothing,
            Ok(ExpiryCheck::Told(result)) => result,
            // It is unknown whether a job exists. Retry without a time limit, because the request
            // key resolves that.
            Err(fault) if matches!(fault.code, ErrorCode::Unknown | ErrorCode::NoLeader) => {
                return ExpiryOutcome::Again(fault.to_string());
            }
            // The store is unavailable, or another expiry is running in the collection.
            Err(fault)
                if may_retry
                    && (fault.is_retryable() || fault.code == ErrorCode::FailedPrecondition) =>
            {
                return ExpiryOutcome::Again(fault.to_string());
            }
            Err(fault) => LastExpiry::Refused(fault),
        };
        ExpiryOutcome::Done(Action::ExpiryBegun {
            schedule: self.schedule,
            due: self.due,
            result,
        })
    }

    async fn expire(&self, core: &Core) -> Result<ExpiryCheck, Fault> {
        // The expiry has its own request key, so that a retry gets the existing job.
        let key = RequestKey::of_expiry(self.schedule, self.due);
        if let Some(earlier) = earlier_job(core, Some(&key)) {
            return Ok(ExpiryCheck::Told(LastExpiry::Job(JobId(earlier.job))));
        }
        // Only a cluster that takes over the collection needs the record. So this expiry goes on
        // after a failure, and the next expiry tries again.
        if let Err(fault) = record_retention(core, &self.record).await {
            tracing::warn!(schedule = %self.schedule, %fault, "cannot record the retention");
        }
        let keep = match self.keep {
            Ok(keep) => keep,
            Err(other) => return Ok(ExpiryCheck::Told(LastExpiry::Refused(kept_for_ever(other)))),
        };
        let template = &self.record.template;
        let collection = find_collection(core, &self.record)?;
        let now = core.now_for(&template.source);
        let order = ExpiryRequest {
            key: Some(key),
            schedule_ring: read_ring(open_keys(core, template.keys.as_ref())?)?,
            ..request_of(core, &self.record, &collection, ExpiryRule::of(keep, now))
        };
        let (chains, submitted) = carry_out(core, &order, now).await?;
        if let Some(submitted) = submitted {
            return Ok(ExpiryCheck::Told(LastExpiry::Job(JobId(submitted.job))));
        }
        if let Some(damage) = find_damage(&chains) {
            return Ok(ExpiryCheck::Told(LastExpiry::Refused(damage)));
        }
        // A chain may be in use briefly, because its last job awaits a sweep or its hold is about
        // to be released.
        let waits = chains.iter().find_map(|(chain, decision)| match decision {
            Decision::Stays(KeepReason::Used(who)) => Some(format!("{}: {who}", chain.facts.full)),
            _ => None,
        });
        Ok(waits.map_or(ExpiryCheck::Told(LastExpiry::Nothing), ExpiryCheck::Waits))
    }
}

fn find_collection(core: &Core, schedule: &ScheduleRecord) -> Result<Collection, Fault> {
    let template = &schedule.template;
    let (into, more) = written(
        &core.config.cluster_key,
        &template.collection,
        &template.access,
    )?;
    Collection::to_read(core, &into, &more)
}

/// Returns a shortfall if a changed retention would remove backups that the present one keeps.
pub(crate) async fn find_removals(
    core: &Core,
    schedule: &ScheduleRecord,
    change: KeepChange,
) -> Option<Shortfall> {
    let before = core
        .replica
        .read(|ledger| ledger.keep(schedule.id).map(|record| record.keep));
    let before = before.unwrap_or_default();
    let after = before.changed(change);
    if after.is_forever() || !before.is_forever() && after.and(before) == after {
        return None;
    }
    let now = core.now_for(&schedule.template.source);
    let count = async |keep: Keep| {
        if keep.is_forever() {
            return Ok::<_, Fault>((0, 0));
        }
        let collection = find_collection(core, schedule)?;
        let order = ExpiryRequest {
            is_dry: true,
            schedule_ring: read_ring(open_keys(core, schedule.template.keys.as_ref())?)?,
            ..request_of(core, schedule, &collection, ExpiryRule::of(keep, now))
        };
        let (chains, _) = carry_out(core, &order, now).await?;
        let count = |is_wanted: fn(&Decision) -> bool| {
            chains.iter().filter(|(_, own)| is_wanted(own)).count()
        };
        // A chain that no rule keeps goes as soon as nothing holds it.
        let is_unwanted = |own: &Decision| {
            use KeepReason::{Locked, Obstacle, Used};
            own.goes() || matches!(own, Decision::Stays(Used(_) | Locked(_) | Obstacle(_)))
        };
        Ok((count(is_unwanted), count(Decision::sheds)))
    };
    let what = match futures::try_join!(count(before), count(after)) {
        Ok(((gone, _), (goes, _))) if goes > gone => format!(
            "the new retention removes {}, with all their incrementals",
            count_of(goes - gone, "full backup")
        ),
        Ok(((_, shed), (_, sheds))) if sheds > shed => format!(
            "the new retention removes the incrementals of {}",
            count_of(sheds - shed, "full backup")
        ),
        Err(fault) if fault.code != ErrorCode::NotFound => format!(
            "the new retention may remove backups, which cannot be counted: {}",
            fault.message
        ),
        _ => return None,
    };
    Some(Shortfall::new(
        Shortfall::REMOVED_BACKUPS,
        what,
        "keep more, or first pin the backups that you need",
    ))
}

/// Returns the damage of a chain, if that keeps an older one from expiring.
fn find_damage(chains: &[(StoredChain, Decision)]) -> Option<Fault> {
    chains.iter().find_map(|(_, decision)| match decision {
        Decision::Stays(KeepReason::NewerIsDamaged(damage)) => {
            Some(damage.clone().hint("take a new full backup"))
        }
        _ => None,
    })
}

/// Returns the time zone of a schedule's calendar.
pub(super) fn zone_of(schedule: &ScheduleRecord) -> Zone {
    Cron::read(&schedule.cron).map_or(Zone::utc(), |cron| cron.zone())
}

fn request_of<'a>(
    core: &Core,
    schedule: &ScheduleRecord,
    collection: &'a Collection,
    rule: ExpiryRule,
) -> ExpiryRequest<'a> {
    let lineage = Some(
        core.replica
            .read(|ledger| lineage_of_schedule(ledger, schedule)),
    );
    ExpiryRequest {
        collection,
        rule,
        zone: zone_of(schedule),
        named: None,
        lineage,
        is_dry: false,
        key: None,
        ring: KeyRing::default(),
        schedule_ring: KeyRing::default(),
    }
}

/// Returns the combined retention of all schedules for a schedule's data in its second collection.
/// The error names a schedule that keeps the data for ever.
pub(super) fn keep_of_copy(ledger: &Ledger, schedule: &CopiedSchedule) -> Result<Keep, ScheduleId> {
    let address = &schedule.copy.to.collection;
    let lineage = lineage_of_schedule(ledger, &schedule.record);
    let mut all = schedule.copy.keep;
    for other in ledger.schedules().filter(|record| {
        record.layer == ScheduledLayer::Full && lineage_of_schedule(ledger, record) == lineage
    }) {
        let keep = match other
            .template
            .copy
            .as_ref()
            .filter(|copy| copy.to.collection == *address)
        {
            Some(copy) => copy.keep,
            None if other.template.collection == *address => ledger.common_keep(other)?,
            None => continue,
        };
        if keep.is_forever() {
            return Err(other.id);
        }
        all = all.and(keep);
    }
    Ok(all)
}

/// Starts the job that removes the chains that a schedule's second collection no longer keeps.
pub(crate) async fn expire_copy(core: &Core, schedule: &CopiedSchedule) -> Result<(), Fault> {
    let Ok(keep) = core.replica.read(|ledger| keep_of_copy(ledger, schedule)) else {
        return Ok(());
    };
    let to = &schedule.copy.to;
    let now = core.env.clock.now();
    let (first, more) = written(&core.config.cluster_key, &to.collection, &to.access)?;
    let collection = Collection::to_read(core, &first, &more)?;
    carry_out(
        core,
        &request_of(
            core,
            &schedule.record,
            &collection,
            ExpiryRule::of(keep, now),
        ),
        now,
    )
    .await
    .map(drop)
}

/// The result of checking a schedule's chains.
enum ExpiryCheck {
    Told(LastExpiry),
    /// An expired chain is currently in use.
    Waits(String),
}

fn kept_for_ever(by: ScheduleId) -> Fault {
    Fault::precondition(format!(
            "schedule {by} backs up the same data into the same collection, and keeps its backups for ever"
        ),
    )
    .hint(format!(
        "give that schedule a retention too, or another collection: holdfast schedule update {by}"
    ))
}
