//! Submits a copy job for each chain of which a schedule's second collection lacks anything.

use holdfast_collection::{ChainCopier, CollectionStore};
use holdfast_ledger::{Job, LayerRecord, Ledger};
use holdfast_types::{CopySpec, Fault, JobId, JobSpec, JobState, LayerPath};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::CopiedSchedule;
use crate::copy_statuses::CopyStatus;
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::jobs::expiry::{expire_copy, lineage_of_schedule};
use crate::pauses::choose_pause;
use crate::submit::{catch_up, propose};

/// The interval between looks at the ledger.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often all chains are compared, in case the copy has lost objects. A new chain causes that too.
const COMPARE_INTERVAL: Duration = Duration::from_secs(3600);
/// How often the copy is asked for its newest full, in case it has vanished.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(10);
/// The backoff after a store has failed.
const STORE_BACKOFF: Duration = Duration::from_secs(10);
/// The backoff for a chain whose job has failed, was cancelled, or had problems.
const JOB_BACKOFF: Duration = Duration::from_secs(900);

/// A chain that could not be copied.
struct FailedCopy {
    reason: String,
    /// The time of the next attempt, unless the chain gets a layer before that.
    retry_at: Duration,
    /// The number of its layers.
    layers: usize,
}

struct LayerCopies<'a> {
    core: &'a Core,
    schedule: &'a CopiedSchedule,
    /// The layers that the copy has, or has removed itself.
    settled: BTreeSet<LayerPath>,
    /// The chains to compare again. Their settled layers still count as copied.
    doubted: BTreeSet<String>,
    failed: BTreeMap<String, FailedCopy>,
    /// The last job, until its result is noted.
    job: Option<JobId>,
    /// The layers that are settled if that job has no problem.
    pending: Vec<LayerPath>,
    /// Whether a job has succeeded since the copy's chains last expired.
    has_new_layers: bool,
    /// When the copy was last asked for its newest full.
    checked_at: Duration,
}

pub(super) async fn keep_current(
    core: &Core,
    schedule: &CopiedSchedule,
    is_in_doubt: &AtomicBool,
    report: impl Fn(CopyStatus),
) {
    let mut copies = LayerCopies {
        core,
        schedule,
        settled: BTreeSet::new(),
        doubted: BTreeSet::new(),
        failed: BTreeMap::new(),
        job: None,
        pending: Vec::new(),
        has_new_layers: false,
        checked_at: core.env.clock.monotonic(),
    };
    let mut compared = core.env.clock.monotonic();
    let mut known_chain = None;
    loop {
        let now = core.env.clock.monotonic();
        let newest_chain = core.replica.read(|ledger| {
            let last = schedule.layers(ledger).last();
            last.map(|layer| layer.path.full.clone())
        });
        if is_in_doubt.swap(false, Ordering::Relaxed)
            || now >= compared + COMPARE_INTERVAL
            || newest_chain != known_chain
        {
            core.replica.read(|ledger| copies.doubt_all_chains(ledger));
            compared = now;
            known_chain = newest_chain;
        }
        let error = Box::pin(copies.advance()).await.err();
        report(
            core.replica
                .read(|ledger| copies.status(ledger, error.as_ref())),
        );
        tokio::time::sleep(if error.is_some() {
            choose_pause(STORE_BACKOFF)
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

impl LayerCopies<'_> {
    fn is_own(&self, job: &Job) -> bool {
        let spec = job.spec();
        let schedule = self.schedule;
        spec.collection() == schedule.record.template.collection
            && spec
                .copy_target()
                .is_some_and(|to| to.collection == schedule.copy.to.collection)
    }

    fn doubt_all_chains(&mut self, ledger: &Ledger) {
        let layers: BTreeSet<_> = self
            .schedule
            .layers(ledger)
            .map(|layer| &layer.path)
            .collect();
        self.settled.retain(|path| layers.contains(path));
        self.doubted = layers.iter().map(|path| path.full.clone()).collect();
        self.failed.clear();
    }

    /// Returns the chains to compare, each with its layers that are unsettled or in doubt.
    fn list_open_chains(&self, ledger: &Ledger) -> BTreeMap<String, Vec<LayerPath>> {
        let mut chains: BTreeMap<String, Vec<LayerPath>> = BTreeMap::new();
        for LayerRecord { path, .. } in self.schedule.layers(ledger) {
            if !self.settled.contains(path) || self.doubted.contains(&path.full) {
                let layers = chains.entry(path.full.clone()).or_default();
                layers.push(path.clone());
            }
        }
        chains
    }

    fn status(&self, ledger: &Ledger, error: Option<&Fault>) -> CopyStatus {
        let outage = self
            .job
            .and_then(|job| ledger.job(job)?.outages().first())
            .map(|outage| &outage.fault);
        let failure = self
            .failed
            .values()
            .next()
            .map(|failure| failure.reason.clone());
        CopyStatus {
            behind_since: self
                .schedule
                .layers(ledger)
                .filter(|layer| !self.settled.contains(&layer.path))
                .map(|layer| layer.committed_at)
                .min(),
            error: error
                .or(outage)
                .map(|fault| fault.message.clone())
                .or(failure),
            job: self.job,
        }
    }

    /// Notes what has become of the last job. Returns whether a job is still running.
    fn watch_job(&mut self, ledger: &Ledger) -> bool {
        if let Some(job) = self
            .job
            .take()
            .and_then(|job| ledger.job(job))
            .filter(|job| job.state().is_terminal())
        {
            let problem = job
                .problems()
                .named
                .first()
                .map(|problem| problem.text.clone());
            let pending = std::mem::take(&mut self.pending);
            match job.fault().map(|fault| fault.message.clone()).or(problem) {
                None if job.state() == JobState::Succeeded => {
                    self.settled.extend(pending);
                    self.has_new_layers = true;
                }
                why => {
                    let why = why.as_deref().unwrap_or("it is tried again later");
                    let reason = format!("job {} {}: {why}", job.id(), job.state());
                    for chain in job.spec().chains() {
                        self.note_failure(ledger, chain, reason.clone());
                    }
                }
            }
        }
        self.job = ledger
            .open_jobs()
            .find(|job| self.is_own(job) && !job.state().is_terminal())
            .map(Job::id);
        self.job.is_some()
    }

    fn note_failure(&mut self, ledger: &Ledger, full: &str, reason: String) {
        let layers = self.schedule.layers(ledger);
        let failure = FailedCopy {
            reason,
            retry_at: self.core.env.clock.monotonic() + JOB_BACKOFF,
            layers: layers.filter(|layer| layer.path.full == full).count(),
        };
        self.doubted.insert(full.to_owned());
        self.failed.insert(full.to_owned(), failure);
    }

    async fn advance(&mut self) -> Result<(), Fault> {
        let core = self.core;
        if core.replica.read(|ledger| self.watch_job(ledger)) {
            return Ok(());
        }
        let now = core.env.clock.monotonic();
        if now >= self.checked_at + choose_pause(PRESENCE_INTERVAL) {
            self.checked_at = now;
            if !Box::pin(self.has_newest_full()).await? {
                self.settled.clear();
            }
        }
        let mut chains = core.replica.read(|ledger| self.list_open_chains(ledger));
        self.failed.retain(|chain, failure| {
            now < failure.retry_at && chains.get(chain).map(Vec::len) == Some(failure.layers)
        });
        chains.retain(|full, _| !self.failed.contains_key(full));
        if !chains.is_empty() {
            Box::pin(self.copy_chains(chains)).await?;
        }
        // As in the first collection, only a new backup lets old ones expire.
        if self.has_new_layers && self.job.is_none() {
            let expiring = async {
                self.schedule.copy_pins(core).await?;
                expire_copy(core, self.schedule).await
            };
            let expired = Box::pin(expiring).await;
            self.has_new_layers = expired.is_err();
            expired.map_err(|fault| fault.context("old backups are not removed"))?;
        }
        Ok(())
    }

    /// Returns whether the copy still has the newest settled full, or has removed it itself.
    async fn has_newest_full(&self) -> Result<bool, Fault> {
        let Some(newest) = self.settled.last() else {
            return Ok(true);
        };
        let copy = self.schedule.open_copy(self.core).await?;
        let asking = copy.accounts_for_chain(&newest.full);
        self.core.bounded("looking at the copy", asking).await
    }

    /// Compares chains from the newest back, until one needs a job.
    async fn copy_chains(&mut self, chains: BTreeMap<String, Vec<LayerPath>>) -> Result<(), Fault> {
        let core = self.core;
        catch_up(core).await?;
        let first = self.schedule.open_first(core).await?;
        let copy = self.schedule.open_copy(core).await?;
        core.bounded("checking the copy", first.check_distinct_from(&copy))
            .await?;
        for (full, layers) in chains.into_iter().rev() {
            let compares_log = layers.contains(&LayerPath::full(&full));
            let comparing = Box::pin(self.plan_job(&first, &copy, &full, compares_log));
            let what = format!("comparing the chain {full}");
            match bounded_by(MANY_CALLS_TIMEOUT, what, comparing).await {
                Ok(None) => {
                    self.doubted.remove(&full);
                    self.settled.extend(layers);
                }
                Ok(Some(spec)) => {
                    // The last layer is always marked as not copied, because the job may have only
                    // the log to copy.
                    for path in spec.layers.iter().chain(layers.last()) {
                        self.settled.remove(path);
                    }
                    let now = core.env.clock.now();
                    let submitted = propose(core, JobSpec::Copy(spec), None, now).await?;
                    self.doubted.remove(&full);
                    self.job = Some(JobId(submitted.job));
                    self.pending = layers;
                    return Ok(());
                }
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => {
                    core.replica
                        .read(|ledger| self.note_failure(ledger, &full, fault.message));
                }
            }
        }
        Ok(())
    }

    /// Returns the job that copies the missing parts of a chain, or `None` if nothing is missing.
    /// The log is checked for losses only with `compares_log`.
    async fn plan_job(
        &self,
        first: &CollectionStore,
        copy: &CollectionStore,
        full: &str,
        compares_log: bool,
    ) -> Result<Option<CopySpec>, Fault> {
        let core = self.core;
        let schedule = self.schedule;
        let merges_localities = schedule.copy.to.merges_localities;
        let copier = ChainCopier::open(first, copy, full, merges_localities).await?;
        if copier.was_removed().await? {
            return Ok(None);
        }
        let lineage = core
            .replica
            .read(|ledger| lineage_of_schedule(ledger, &schedule.record));
        copy.record_lineage(full, lineage).await?;
        let mut layers = copier.find_incomplete_layers().await?;
        let is_followed = core
            .replica
            .read(|ledger| schedule.list_followed_chains(ledger).contains(full));
        // A job copies the log only in these cases. At other times, orders to a worker keep the log
        // current.
        let copies_logs = layers
            .first()
            .is_some_and(|path| path.incremental.is_none())
            || layers.len() > CopySpec::MOST_LAYERS
            || compares_log && copier.lacks_log(is_followed).await?;
        if layers.is_empty() && !copies_logs {
            return Ok(None);
        }
        layers.truncate(CopySpec::MOST_LAYERS);
        Ok(Some(CopySpec {
            layers,
            copies_logs,
            ..schedule.spec_of(core, full).await?
        }))
    }
}
