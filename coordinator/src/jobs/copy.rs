//! Keeps the second collections of schedules current.
//!
//! Copy jobs copy the layers, and orders to a worker copy the logs. Comparing the two collections
//! shows the remaining work, so the ledger records nothing, and a new leader compares them again.
//! No other work waits for a copy.

pub(crate) mod clock;
mod layers;
mod logs;
pub(crate) mod settings;
pub(crate) mod submit;

use holdfast_collection::CollectionStore;
use holdfast_ledger::{Job, LayerRecord, Ledger, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{
    Age, ChainKey, CopySpec, Fault, JobKind, ScheduleCopy, ScheduledLayer, Timestamp,
};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;

use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::location::{Collection, show_stores};
use crate::read_keys::ReadKeys;
use crate::stored_location::written;

/// A full schedule and its copy.
#[derive(Debug, Clone)]
pub(crate) struct CopiedSchedule {
    pub(crate) record: ScheduleRecord,
    pub(crate) copy: ScheduleCopy,
}

impl CopiedSchedule {
    pub(crate) fn of(record: &ScheduleRecord) -> Option<Self> {
        if record.layer != ScheduledLayer::Full {
            return None;
        }
        let copy = record.template.copy.as_deref()?;
        Some(Self {
            record: record.clone(),
            copy: copy.clone(),
        })
    }

    /// Keeps the copy current, until the schedule no longer has these collections and settings.
    pub(crate) async fn keep_current(&self, core: &Core, term: &LeaderTerm) {
        let id = self.record.id;
        let report = |part: usize| {
            move |status| term.copies.0.lock().entry(id).or_default()[part] = Some(status)
        };
        let is_unchanged = || {
            core.replica.read(|ledger| {
                ledger
                    .schedule(id)
                    .is_some_and(|schedule| schedule.template == self.record.template)
            })
        };
        let changed = async {
            while is_unchanged() {
                tokio::time::sleep(layers::POLL_INTERVAL).await;
            }
        };
        // A store that comes back may have lost what it had.
        let is_in_doubt = AtomicBool::new(false);
        tokio::select! {
            biased;
            () = changed => {}
            () = layers::keep_current(core, self, &is_in_doubt, report(0)) => {}
            () = logs::keep_current(core, term, self, &is_in_doubt, report(1)) => {}
        }
        term.copies.0.lock().remove(&id);
    }

    /// Returns the layers that this cluster has written of the schedule's data, sorted by path.
    fn layers<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = &'a LayerRecord> {
        let template = &self.record.template;
        let target = self.record.template.target.normal();
        let layers = ledger.catalogue().of_collection(&template.collection);
        layers
            .filter(move |layer| layer.source == template.source && layer.target.normal() == target)
    }

    /// Returns this cluster's follow jobs in the first collection.
    fn list_followers<'a>(&self, ledger: &'a Ledger) -> impl Iterator<Item = &'a Job> {
        let collection = &self.record.template.collection;
        let jobs = ledger.open_jobs();
        jobs.filter(move |job| {
            job.kind() == JobKind::Follow && job.spec().collection() == collection
        })
    }

    fn list_followed_chains<'a>(&self, ledger: &'a Ledger) -> BTreeSet<&'a str> {
        let followers = self.list_followers(ledger);
        followers.flat_map(|job| job.spec().chains()).collect()
    }

    /// Returns the bytes that those jobs have stored. Quiet segments do not count.
    fn count_followed_bytes(&self, ledger: &Ledger) -> u64 {
        let followers = self.list_followers(ledger);
        followers.map(|job| job.counters().bytes_written.0).sum()
    }

    fn first_collection(&self, core: &Core) -> Result<Collection, Fault> {
        let template = &self.record.template;
        let (first, more) = written(
            &core.config.cluster_key,
            &template.collection,
            &template.access,
        )?;
        Collection::to_read(core, &first, &more)
    }

    async fn open_first(&self, core: &Core) -> Result<CollectionStore, Fault> {
        core.open_existing(&self.first_collection(core)?).await
    }

    async fn open_copy(&self, core: &Core) -> Result<CollectionStore, Fault> {
        let first = self.open_first(core).await?;
        core.open_copy_target(&first, &self.copy.to).await
    }

    /// Passes the first collection's pins and records of moves on to the copy.
    pub(crate) async fn copy_pins(&self, core: &Core) -> Result<(), Fault> {
        let first = self.open_first(core).await?;
        let copy = self.open_copy(core).await?;
        core.bounded("copying the pins", first.copy_pins_to(&copy))
            .await?;
        core.bounded("copying the records of moves", first.copy_moves_to(&copy))
            .await
    }

    /// Returns the specification of a copy of one chain, without layers. It has the chain's key if the
    /// schedule's keys still open it.
    async fn spec_of(&self, core: &Core, full: &str) -> Result<CopySpec, Fault> {
        let template = &self.record.template;
        let mut encryption: Option<ChainKey> = None;
        if template.keys.is_some() {
            let collection = self.first_collection(core)?;
            let store = core.open_existing(&collection).await?;
            encryption = match Box::pin(ReadKeys::Schedule(self.record.id).open(
                core,
                &collection,
                &store,
                full,
            ))
            .await
            {
                Err(fault) if fault.is_retryable() => return Err(fault),
                opened => opened.ok().and_then(|chain| chain.key),
            };
        }
        Ok(CopySpec {
            collection: template.collection.clone(),
            access: template.access.clone(),
            to: self.copy.to.clone(),
            chains: vec![full.to_owned()],
            layers: Vec::new(),
            copies_logs: true,
            execution_locality: template.execution_locality.clone(),
            encryption,
        })
    }

    /// Returns the view. Only the leader knows how current the copy is.
    pub(crate) fn view(&self, core: &Core) -> v1::ScheduleCopy {
        let (
            ScheduleCopy {
                to,
                keep,
                is_tested,
            },
            now,
        ) = (&self.copy, core.env.clock.now());
        let (first, others) = show_stores(&core.config.cluster_key, &to.collection, &to.access);
        let view = v1::ScheduleCopy {
            stores: std::iter::once(first).chain(others).collect(),
            keep: keep.age.map(|age| Age(age).to_string()).unwrap_or_default(),
            keep_fulls: keep.fulls.unwrap_or_default(),
            keep_calendar: v1::Calendar::of(keep.calendar),
            merge_localities: to.merges_localities,
            tested: *is_tested,
            ..v1::ScheduleCopy::default()
        };
        let statuses = core
            .current_term
            .handle()
            .and_then(|handle| handle.term.copies.0.lock().get(&self.record.id).cloned());
        let Some([Some(layers), Some(logs)]) = statuses else {
            return view;
        };
        let current = [layers.behind_since, logs.behind_since]
            .into_iter()
            .flatten()
            .fold(now, Timestamp::min);
        v1::ScheduleCopy {
            current_as_of: current.to_string(),
            lag_seconds: now.since(current).0 as f64 / 1000.0,
            error: layers.error.or(logs.error).unwrap_or_default(),
            running: layers.job.map_or(0, |job| job.0),
            ..view
        }
    }
}
