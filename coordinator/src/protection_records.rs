//! The protection recorder stores in each schedule's collection what a report needs: the promise, each period in which
//! it was broken, and each loss of objects. A report therefore needs no cluster.

mod periods;
mod reads;

pub(crate) use reads::record_read;

use holdfast_client::{ControlApi, describe_retention};
use holdfast_collection::{Census, ProtectionEvent, ProtectionRecord, RecordedPromise};
use holdfast_ledger::{Ledger, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{BackupTemplate, Fault, JobId, ScheduleId, ScheduledLayer, Timestamp};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::periods::OpenPeriods;
use crate::Coordinator;
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::damage::damaged_chains;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;

/// The pause between two looks, and between two attempts to store a record.
const INTERVAL: Duration = Duration::from_secs(5);

/// A record, and the schedule whose collection must have it.
type DueRecord = (Arc<BackupTemplate>, ProtectionRecord);

/// Starts the protection recorder of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("protection recorder", core, term, |core, term| async move {
        let due = RefCell::new(Vec::new());
        // A store that hangs must not keep the leader from noticing its outage.
        futures::join!(watch(&core, &term, &due), store_due(&core, &due));
    })
}

async fn watch(core: &Arc<Core>, term: &LeaderTerm, due: &RefCell<Vec<DueRecord>>) {
    let api = Coordinator::new(Arc::clone(core)).local();
    let mut periods = OpenPeriods::default();
    let mut seen = SeenRecords::default();
    loop {
        let now = core.env.clock.now();
        let new = core.replica.read(|ledger| seen.list_new(ledger, now));
        due.borrow_mut().extend(new);
        if !seen.promises.is_empty()
            && let Ok(listed) = api.list_sources().await
        {
            let term_age = core.env.clock.monotonic().saturating_sub(term.began);
            let ended = core
                .replica
                .read(|ledger| periods.update(ledger, &listed.sources, now, term_age));
            due.borrow_mut().extend(ended);
        }
        tokio::time::sleep(choose_pause(INTERVAL)).await;
    }
}

/// What this leader has queued already.
#[derive(Default)]
struct SeenRecords {
    promises: BTreeMap<ScheduleId, (String, RecordedPromise)>,
    damage: BTreeSet<JobId>,
}

impl SeenRecords {
    fn list_new(&mut self, ledger: &Ledger, now: Timestamp) -> Vec<DueRecord> {
        let mut due = Vec::new();
        let damaged = damaged_chains(ledger);
        for schedule in ledger
            .schedules()
            .filter(|schedule| schedule.layer == ScheduledLayer::Full)
        {
            let collection = &schedule.template.collection;
            if ledger
                .catalogue()
                .of_collection(collection)
                .next()
                .is_none()
            {
                continue;
            }
            let mut add = |time, event| {
                due.push((
                    Arc::clone(&schedule.template),
                    ProtectionRecord { time, event },
                ))
            };
            let promise = (collection.clone(), read_promise(ledger, schedule));
            if self.promises.insert(schedule.id, promise.clone()).as_ref() != Some(&promise) {
                add(now, ProtectionEvent::Promise(promise.1));
            }
            for ((_, chain), job) in damaged.iter().filter(|((own, _), _)| own == collection) {
                // Every leader derives the same record from a job that has ended.
                if let Some(time) = ledger.job(*job).and_then(|job| job.finished_at())
                    && self.damage.insert(*job)
                {
                    add(
                        time,
                        ProtectionEvent::Damage {
                            chain: (*chain).to_owned(),
                            job: *job,
                        },
                    );
                }
            }
        }
        due
    }
}

fn read_promise(ledger: &Ledger, full: &ScheduleRecord) -> RecordedPromise {
    let incremental = full.partner.and_then(|id| ledger.schedule(id));
    let keep = ledger
        .keep(full.id)
        .map(|record| v1::Retention::of(record.keep))
        .unwrap_or_default();
    RecordedPromise {
        schedule: full.id,
        source_tag: Census::tag(full.template.source.as_str()),
        recovery_point: full.template.options.recovery_point,
        cadence: incremental.unwrap_or(full).cron.clone(),
        retention: describe_retention(&keep.keep, keep.keep_fulls, keep.keep_calendar),
    }
}

async fn store_due(core: &Core, due: &RefCell<Vec<DueRecord>>) {
    loop {
        let mut failing = BTreeSet::new();
        for (template, record) in due.take() {
            let collection = &template.collection;
            if !failing.contains(collection) {
                let storing = Box::pin(store(core, &template, &record));
                let Err(fault) = core.bounded("storing a record", storing).await else {
                    continue;
                };
                tracing::debug!(%collection, %fault, "cannot store a record of its protection yet");
                failing.insert(collection.clone());
            }
            let is_in_use = |ledger: &Ledger| {
                ledger
                    .schedules()
                    .any(|own| own.template.collection == *collection)
            };
            if core.replica.read(is_in_use) {
                due.borrow_mut().push((template, record));
            }
        }
        tokio::time::sleep(choose_pause(INTERVAL)).await;
    }
}

/// Stores a record, unless it repeats its schedule's last promise.
async fn store(
    core: &Core,
    template: &BackupTemplate,
    record: &ProtectionRecord,
) -> Result<(), Fault> {
    // The schedule may have newer credentials by now.
    let access = core.replica.read(|ledger| {
        let mut templates = ledger.schedules().map(|schedule| &schedule.template);
        Some(
            templates
                .find(|own| own.collection == template.collection)?
                .access
                .clone(),
        )
    });
    let access = access.as_ref().unwrap_or(&template.access);
    let store = core.open_collection(&template.collection, access).await?;
    if let ProtectionEvent::Promise(promise) = &record.event {
        let names = store.list_protection_records().await?;
        for name in names.iter().rev().filter(|name| name.is_promise) {
            match store
                .read_protection_record(name)
                .await
                .map(|record| record.event)
            {
                Ok(ProtectionEvent::Promise(last)) if last == *promise => return Ok(()),
                Ok(ProtectionEvent::Promise(last)) if last.schedule == promise.schedule => break,
                Err(fault) if fault.is_retryable() => return Err(fault),
                _ => {}
            }
        }
    }
    store.put_protection_record(record).await
}
