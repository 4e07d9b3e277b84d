//! Takes the last incremental of a chain when a new full follows it.
//!
//! A chain is restorable up to its last incremental, and the next chain from the end of its full.
//! With revision history, the instants in between would be lost, although the source has their
//! history. The older chain therefore gets one more incremental once the full has read everything,
//! which ends no earlier than the full. It is submitted before the full's manifest is written,
//! because afterwards the source keeps the older chain's history only while a job needs it.
//!
//! A followed chain also gets a last incremental, with or without a schedule. The chain's log
//! reaches the end of the new full, which has the server's own rows. So the incremental compares
//! the chain with the full, without reading the server.
//!
//! The full never fails because of this incremental, and waits at most [`PATIENCE`] for it. If it
//! cannot be taken, the reason is logged once the full is committed. While the store is
//! unavailable, neither is written and both are retried.

use holdfast_ledger::{HoldRecord, Job, LayerRecord, Ledger, ScheduleRecord, layer_for_follower};
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{
    BackupSpec, ChainKey, Fault, Hlc, HoldUse, JobId, JobSpec, JobState, Millis, NextFull,
    RequestKey, ScheduledLayer,
};
use std::time::Duration;

use super::backup_request::make_request;
use super::chain_end::ChainEnds;
use super::keys::former_rings;
use crate::core::Core;
use crate::jobs::backup::{Additions, submit_scheduled, writer};
use crate::submit::propose;

/// How long a full waits for the last incremental to be submitted.
const PATIENCE: Duration = Duration::from_secs(30);
/// How much of that goes to a follower that fails. After an outage, it is back a little later than the full.
const FOLLOWER_PATIENCE: Millis = Millis(15_000);
/// The interval between checks whether another incremental has ended.
const INCREMENTAL_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The step to take before a full's manifest is written.
enum ClosingStep {
    /// Do nothing, because no instant is lost or none can be saved.
    Nothing,
    /// Wait for a running incremental that ends too early, because only one may run at a time, or for
    /// the chain's follower.
    Wait,
    /// Take one more incremental.
    Take(Box<LastIncremental>),
}

struct LastIncremental {
    origin: OptionSource,
    /// The chain's newest layer.
    parent: LayerRecord,
    /// The full's end, if the source can be read as of a past time.
    as_of: String,
    key: RequestKey,
    /// The full, if the chain is compared with it.
    next_full: Option<Box<NextFull>>,
}

/// The origin of the incremental's options and key.
enum OptionSource {
    Schedule(Box<ScheduleRecord>),
    Follower(Box<BackupSpec>),
}

/// Submits the last incremental of the chain that a full follows, if one is needed. Returns the
/// reason if that failed.
pub(crate) async fn take_last_incremental(core: &Core, full: JobId) -> Option<String> {
    match tokio::time::timeout(PATIENCE, take(core, full)).await {
        Ok(Ok(())) => None,
        Ok(Err(fault)) => Some(fault.to_string()),
        Err(_) => Some(format!("it could not be submitted within {PATIENCE:?}")),
    }
}

async fn take(core: &Core, full: JobId) -> Result<(), Fault> {
    let began = core.env.clock.now();
    loop {
        let awaits_follower = core.env.clock.now().since(began) < FOLLOWER_PATIENCE;
        match core
            .replica
            .read(|ledger| next_step(ledger, full, awaits_follower))
        {
            ClosingStep::Nothing => return Ok(()),
            ClosingStep::Wait => tokio::time::sleep(INCREMENTAL_POLL_INTERVAL).await,
            ClosingStep::Take(last) => {
                let job = Box::pin(last.submit(core)).await?;
                let chain = last.parent.path.full.as_str();
                tracing::debug!(chain, %job, "submitted the final incremental of a chain");
                return Ok(());
            }
        }
    }
}

impl LastIncremental {
    async fn submit(&self, core: &Core) -> Result<JobId, Fault> {
        let next_full = self.next_full.clone();
        let response = match &self.origin {
            OptionSource::Schedule(record) => {
                let layer = Layer::AppendTo(self.parent.path.full.clone());
                let as_of = self.as_of.clone();
                let request = make_request(core, record, layer, as_of, self.key.to_string())?;
                let former = former_rings(core, record)?;
                let added = Additions { former, next_full };
                submit_scheduled(core, request, added).await?.response
            }
            OptionSource::Follower(follower) => {
                let now = core.env.clock.now();
                let date = core.now_for(&follower.source);
                let description = "automatic: a new full ends the chain".to_owned();
                let mut spec = layer_for_follower(follower, &self.parent, date, description);
                spec.next_full = next_full;
                propose(core, JobSpec::Backup(spec), Some(self.key.clone()), now).await?
            }
        };
        Ok(JobId(response.job))
    }
}

fn next_step(ledger: &Ledger, id: JobId, awaits_follower: bool) -> ClosingStep {
    let Some(job) = ledger.job(id) else {
        return ClosingStep::Nothing;
    };
    let JobSpec::Backup(spec) = job.spec().as_ref() else {
        return ClosingStep::Nothing;
    };
    let starts_chain = if spec.kind.is_logged() {
        spec.hold == HoldUse::StartChain
    } else {
        spec.parent.is_none()
    };
    if !starts_chain || job.state() != JobState::Running {
        return ClosingStep::Nothing;
    }
    let follower = match find_follower(ledger, spec) {
        Some((job, follower)) if !has_error(job) => Some(follower),
        Some(_) if awaits_follower => return ClosingStep::Wait,
        _ => None,
    };
    let (origin, key) = match (incrementals_of(ledger, spec), follower) {
        (Some(record), _) => (
            OptionSource::Schedule(Box::new(record.clone())),
            RequestKey::of_last_incremental(record.id, id),
        ),
        (None, Some(follower)) => (
            OptionSource::Follower(Box::new(follower.clone())),
            RequestKey::of_followed_chain_end(id),
        ),
        (None, None) => return ClosingStep::Nothing,
    };
    let end = job.end(spec);
    let newest = former_chain(ledger, spec).filter(|newest| newest.end < end);
    let (Some(newest), None) = (newest, ledger.job_of_request(&key)) else {
        return ClosingStep::Nothing;
    };
    let chain = &newest.path.full;
    if let Some((other, other_spec)) = writer(ledger, &spec.collection, chain) {
        let is_moving = matches!(other.state(), JobState::Pending | JobState::Running);
        return if is_moving && !ends_later(other, other_spec, end) {
            ClosingStep::Wait
        } else {
            ClosingStep::Nothing
        };
    }
    ClosingStep::Take(Box::new(LastIncremental {
        origin,
        parent: newest.clone(),
        as_of: if spec.kind.is_logged() {
            String::new()
        } else {
            end.to_string()
        },
        key,
        next_full: follower.map(|_| {
            Box::new(NextFull {
                path: spec.path.clone(),
                key: spec.encryption.clone().map(|key| ChainKey {
                    info: Vec::new(),
                    ..key
                }),
            })
        }),
    }))
}

/// Returns the running follow job of the chain that precedes a full, if its log may reach that full.
fn find_follower<'a>(ledger: &'a Ledger, full: &BackupSpec) -> Option<(&'a Job, &'a BackupSpec)> {
    // Without a recovery point, a one-shot command exits after its full, and would leave the older
    // chain's hold behind.
    let goes_on = full.options.recovery_point.is_some();
    if !goes_on || !full.kind.is_logged() {
        return None;
    }
    let job = ledger.follower(former_hold(ledger, full)?.id)?;
    match job.spec().as_ref() {
        JobSpec::Follow(spec) if job.state() == JobState::Running => Some((job, spec)),
        _ => None,
    }
}

fn has_error(follower: &Job) -> bool {
    follower
        .followed()
        .any(|(_, _, database)| database.error.is_some())
}

/// Returns the hold of the log-based chain that precedes a full.
fn former_hold<'a>(ledger: &'a Ledger, full: &BackupSpec) -> Option<&'a HoldRecord> {
    let held = ledger.holds().filter(|hold| {
        let chain = hold.chain.as_ref();
        hold.releasing.is_none()
            && hold.source == full.source
            && chain.is_some_and(|chain| chain.collection == full.collection)
    });
    held.max_by_key(|hold| (hold.created_at, hold.id))
}

/// Returns the schedule that keeps revision history for the full's target in the same collection.
fn incrementals_of<'a>(ledger: &'a Ledger, full: &BackupSpec) -> Option<&'a ScheduleRecord> {
    let ends = ChainEnds::of(ledger);
    let target = full.target.normal();
    let mut schedules = ledger.schedules();
    schedules.find(|record| {
        let template = &record.template;
        record.layer == ScheduledLayer::Incremental
            && record.is_active()
            && template.history
            && template.source == full.source
            && template.collection == full.collection
            && template.target.normal() == target
            && ends.why(record).is_none()
    })
}

/// Returns the newest layer of the chain that precedes a full.
fn former_chain<'a>(ledger: &'a Ledger, full: &BackupSpec) -> Option<&'a LayerRecord> {
    let catalogue = ledger.catalogue();
    if full.kind.is_logged() {
        let chain = &former_hold(ledger, full)?.chain.as_ref()?.layer.full;
        return catalogue.newest(&full.collection, chain);
    }
    let target = full.target.normal();
    let mut newest_first = catalogue.of_collection(&full.collection).rev();
    let newest = newest_first.find(|layer| {
        layer.path.incremental.is_none()
            && layer.source == full.source
            && layer.target.normal() == target
    })?;
    catalogue.newest(&full.collection, &newest.path.full)
}

/// Returns whether a running incremental ends no earlier than a full that has read everything. A
/// log-based incremental ends at its servers' position once a database has been read completely.
fn ends_later(incremental: &Job, spec: &BackupSpec, full: Hlc) -> bool {
    if !spec.kind.is_logged() {
        return spec.end >= full;
    }
    let mut members = (0u32..).zip(&spec.members);
    members.all(|(index, _)| {
        let first_ended = incremental.complete_until(index);
        first_ended.is_none_or(|ended| ended >= full)
    })
}
