//! The sweeper removes an ended backup's objects that no manifest names, and forgets jobs that
//! ended long ago.
//!
//! A sweep waits until nothing can be written for the job any more. It becomes pending only when no
//! worker holds a lease of the job. From the moment this leader first sees it, the sweep then waits
//! long enough for a partitioned worker to stop itself, and for another leader's in-flight manifest
//! write to arrive.

use futures::future::LocalBoxFuture;
use holdfast_collection::{Claim, CollectionStore};
use holdfast_ledger::{Action, Setting};
use holdfast_types::{BackupSpec, ErrorCode, Fault, JobId, JobState, Millis};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::actors::effect_runner::{EffectError, EffectHandler};
use crate::actors::term_loop::TermLoop;
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::encryption::envelope;
use crate::leader_term::LeaderTerm;

/// The interval between checks for jobs to forget.
const RETENTION_PAUSE: Duration = Duration::from_secs(60);
/// The maximum number of jobs that one command forgets.
const MAX_FORGOTTEN: usize = 1000;

/// Removes the objects of ended backups that no manifest names.
pub(crate) struct Sweeper {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
    /// When this leader first saw each sweep as pending, on the monotonic clock.
    since: Arc<Mutex<BTreeMap<JobId, Duration>>>,
}

impl Sweeper {
    pub(crate) fn new(core: Arc<Core>, term: Arc<LeaderTerm>) -> Self {
        Self {
            core,
            term,
            since: Arc::default(),
        }
    }
}

impl EffectHandler for Sweeper {
    type Key = JobId;

    const AT_ONCE: usize = 4;
    const IS_LOGGED: bool = true;

    fn describe(_: &JobId) -> &'static str {
        "removing the job's leftover objects"
    }

    fn job(key: &JobId) -> Option<JobId> {
        Some(*key)
    }

    fn perform(&self, job: JobId) -> LocalBoxFuture<'static, Result<(), EffectError>> {
        let core = Arc::clone(&self.core);
        let term = Arc::clone(&self.term);
        let since = Arc::clone(&self.since);
        Box::pin(async move {
            let now = core.env.clock.monotonic();
            let first = *since.lock().entry(job).or_insert(now);
            if now.saturating_sub(first) < waiting_time(&core, job) {
                return Err(EffectError::Later);
            }
            sweep(&core, &term, job).await?;
            since.lock().remove(&job);
            Ok(())
        })
    }
}

/// Returns how long a sweep must be pending before it runs. For a successful job the workers' fence
/// suffices, because its manifest exists and only unlisted objects are removed.
fn waiting_time(core: &Core, job: JobId) -> Duration {
    let manifest_may_come = core.replica.read(|ledger| {
        ledger
            .job(job)
            .is_some_and(|job| job.is_committing() && job.state() != JobState::Succeeded)
    });
    if manifest_may_come {
        core.fence().max(core.config.io_timeout)
    } else {
        core.fence()
    }
}

async fn sweep(core: &Core, term: &Arc<LeaderTerm>, job: JobId) -> Result<(), EffectError> {
    let Some(_guard) = term.commit_guard(job) else {
        return Err(EffectError::Later);
    };
    let found = core.replica.read(|ledger| {
        let cluster = ledger.cluster()?;
        let found = ledger.job(job)?;
        let spec = found.spec().as_backup()?;
        Some((cluster, spec.clone(), found.is_committed()))
    });
    let Some((cluster, spec, committed)) = found else {
        return Ok(());
    };
    let store = core
        .open_collection(&spec.collection, &spec.access)
        .await?
        .with_envelope(envelope(
            &core.config.cluster_key,
            spec.encryption.as_ref(),
        )?);
    if !committed {
        note_layer(core, &store, job, &spec).await?;
    }
    let what = format!("sweeping {} in {}", spec.path, store.uri());
    let claim = Claim { cluster, job };
    let sweeping = store.sweep_layer(&spec.path, claim);
    let report = bounded_by(MANY_CALLS_TIMEOUT, what, sweeping).await?;
    if report.objects > 0 {
        tracing::info!(%job, objects = report.objects, bytes = report.bytes.0, "swept");
    }
    if report.refused > 0 {
        // Do not retry for ever. If the store forbids removals, the leftovers only cost space.
        tracing::warn!(%job, objects = report.refused, "the store refused to delete a job's leftover objects");
    }
    let action = Action::JobSwept {
        job,
        objects: report.objects,
        bytes: report.bytes,
    };
    Ok(core.replica.make(action).await?)
}

/// Records the layer in the catalogue if its manifest was written before the job was cancelled.
async fn note_layer(
    core: &Core,
    store: &CollectionStore,
    job: JobId,
    spec: &BackupSpec,
) -> Result<(), EffectError> {
    let what = format!("inspecting {}", spec.path);
    let layer = match core.bounded(what, store.load_layer(&spec.path)).await {
        Ok(layer) if layer.manifest.job == job => layer,
        Ok(_) => return Ok(()),
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
        Err(fault) => return Err(fault.into()),
    };
    let action = Action::LayerCommitted {
        job,
        manifest: layer.digest,
        length: layer.length,
    };
    Ok(core.replica.make(action).await?)
}

/// Starts the loop that forgets finished jobs once their retention has passed.
pub(crate) fn start_retention(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("retention", core, term, |core, _| async move {
        loop {
            if let Err(fault) = forget(&core).await {
                tracing::debug!(%fault, "cannot remove old job records yet");
            }
            tokio::time::sleep(RETENTION_PAUSE).await;
        }
    })
}

async fn forget(core: &Core) -> Result<(), Fault> {
    let now = core.env.clock.now();
    let jobs: Vec<JobId> = core.replica.read(|ledger| {
        let kept = Millis(ledger.settings().get(Setting::JobRetention));
        ledger
            .jobs()
            .filter(|job| {
                let over = job.finished_at();
                over.is_some_and(|over| now.since(over) > kept)
            })
            .map(|job| job.id())
            .take(MAX_FORGOTTEN)
            .collect()
    });
    if jobs.is_empty() {
        return Ok(());
    }
    core.replica.propose(Action::ForgetJobs { jobs }).await?;
    Ok(())
}
