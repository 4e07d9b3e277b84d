//! Submits a copy job for each chain of which a schedule's second collection lacks layers.

use holdfast_collection::ChainCopier;
use holdfast_ledger::{Job, Ledger};
use holdfast_types::{CopySpec, Fault, JobId, JobSpec, JobState, LayerPath, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{CopiedSchedule, CopyStatus};
use crate::core::Core;
use crate::retention::{expire_copy, lineage_of_schedule};
use crate::submit::{catch_up, propose};

/// The interval between looks at the ledger.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often all chains are compared, in case the copy has lost some.
const COMPARE_INTERVAL: Duration = Duration::from_secs(3600);
/// The backoff after a store has failed.
const STORE_BACKOFF: Duration = Duration::from_secs(10);
/// The backoff for a chain whose job has failed, was cancelled, or had problems.
const JOB_BACKOFF: Duration = Duration::from_secs(900);

struct LayerCopies<'a> {
    core: &'a Core,
    schedule: &'a CopiedSchedule,
    /// The layers that the copy has, or has removed itself.
    settled: BTreeSet<LayerPath>,
    /// The chains that could not be copied, each with the reason and the time of its next attempt.
    failed: BTreeMap<String, (String, Duration)>,
    /// The last job, until its result is noted.
    job: Option<JobId>,
    /// Whether a job has succeeded since the copy's chains last expired.
    has_new_layers: bool,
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
        failed: BTreeMap::new(),
        job: None,
        has_new_layers: false,
    };
    let mut compared = core.env.clock.monotonic();
    loop {
        let now = core.env.clock.monotonic();
        if is_in_doubt.swap(false, Ordering::Relaxed) || now >= compared + COMPARE_INTERVAL {
            copies.settled.clear();
            copies.failed.clear();
            compared = now;
        }
        let error = Box::pin(copies.advance()).await.err();
        report(
            core.replica
                .read(|ledger| copies.status(ledger, error.as_ref())),
        );
        tokio::time::sleep(if error.is_some() {
            STORE_BACKOFF
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

impl LayerCopies<'_> {
    fn is_own(&self, job: &Job) -> bool {
        let (spec, schedule) = (job.spec(), self.schedule);
        spec.collection() == schedule.record.template.collection
            && spec
                .copy_target()
                .is_some_and(|to| to.collection == schedule.copy.to.collection)
    }

    /// Returns the layers that are not known to be settled, each with the time of its commit.
    fn unsettled(&self, ledger: &Ledger) -> Vec<(LayerPath, Timestamp)> {
        let layers = self
            .schedule
            .layers(ledger)
            .filter(|layer| !self.settled.contains(&layer.path));
        layers
            .map(|layer| (layer.path.clone(), layer.committed_at))
            .collect()
    }

    fn status(&self, ledger: &Ledger, error: Option<&Fault>) -> CopyStatus {
        let outage = self
            .job
            .and_then(|job| ledger.job(job)?.outages().first())
            .map(|it| &it.fault);
        let failure = self.failed.values().next().map(|(why, _)| why.clone());
        CopyStatus {
            behind_since: self
                .unsettled(ledger)
                .into_iter()
                .map(|(_, committed)| committed)
                .min(),
            error: error.or(outage).map(|it| it.message.clone()).or(failure),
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
            let problem = job.problems().named.first().map(|it| it.text.clone());
            match job.fault().map(|it| it.message.clone()).or(problem) {
                None if job.state() == JobState::Succeeded => self.has_new_layers = true,
                why => {
                    let why = format!(
                        "job {} {}: {}",
                        job.id(),
                        job.state(),
                        why.as_deref().unwrap_or("it is tried again later")
                    );
                    let retry = self.core.env.clock.monotonic() + JOB_BACKOFF;
                    self.failed.extend(
                        job.spec()
                            .chains()
                            .map(|chain| (chain.to_owned(), (why.clone(), retry))),
                    );
                }
            }
        }
        self.job = ledger
            .open_jobs()
            .find(|job| self.is_own(job) && !job.state().is_terminal())
            .map(Job::id);
        self.job.is_some()
    }

    async fn advance(&mut self) -> Result<(), Fault> {
        let core = self.core;
        if core.replica.read(|ledger| self.watch_job(ledger)) {
            return Ok(());
        }
        let mut chains: BTreeMap<String, Vec<LayerPath>> = BTreeMap::new();
        for (path, _) in core.replica.read(|ledger| self.unsettled(ledger)) {
            chains.entry(path.full.clone()).or_default().push(path);
        }
        let now = core.env.clock.monotonic();
        self.failed
            .retain(|chain, (_, retry)| chains.contains_key(chain) && now < *retry);
        for (full, layers) in chains.into_iter().rev() {
            if self.failed.contains_key(&full) {
                continue;
            }
            match Box::pin(self.copy_chain(&full)).await {
                Ok(None) => self.settled.extend(layers),
                Ok(job) => {
                    self.job = job;
                    return Ok(());
                }
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => drop(self.failed.insert(full, (fault.message, now + JOB_BACKOFF))),
            }
        }
        // As in the first collection, only a new backup lets old ones expire.
        if self.has_new_layers {
            let expired = Box::pin(expire_copy(core, self.schedule)).await;
            self.has_new_layers = expired.is_err();
            expired.map_err(|fault| fault.context("old backups are not removed"))?;
        }
        Ok(())
    }

    /// Submits a job if the copy lacks layers of a chain.
    async fn copy_chain(&self, full: &str) -> Result<Option<JobId>, Fault> {
        let (core, to) = (self.core, &self.schedule.copy.to);
        catch_up(core).await?;
        let from = core
            .open_existing(&self.schedule.first_collection(core)?)
            .await?;
        let target = core.open_collection(&to.collection, &to.access).await?;
        let lineage = core
            .replica
            .read(|ledger| lineage_of_schedule(ledger, &self.schedule.record));
        let comparing = async {
            let copier = ChainCopier::open(&from, &target, full, to.merges_localities).await?;
            if copier.was_removed().await? {
                return Ok(Vec::new());
            }
            target.record_lineage(full, lineage).await?;
            copier.missing_layers().await
        };
        let mut layers = core
            .bounded(format!("comparing the chain {full}"), comparing)
            .await?;
        let Some(first) = layers.first() else {
            return Ok(None);
        };
        let mut spec = self.schedule.spec_of(core, full).await?;
        // Later, the log is kept current without jobs.
        spec.copies_logs = first.incremental.is_none();
        layers.truncate(CopySpec::MOST_LAYERS);
        spec.layers = layers;
        Ok(Some(JobId(
            propose(core, JobSpec::Copy(spec), None, core.env.clock.now())
                .await?
                .job,
        )))
    }
}
