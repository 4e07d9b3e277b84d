//! The finisher writes the parts of a backup's file list, and then the manifest, which commits the
//! layer.
//!
//! The content is a pure function of the ledger ([`super::manifest`]) and is written once. A leader
//! that was presumed dead and its successor write the same bytes, so the second writer finds its
//! own content. A manifest is written only while a quorum confirms that this node leads, so that a
//! layer cannot appear long after its job was cancelled and swept.

use futures::future::LocalBoxFuture;
use holdfast_collection::{CollectionStore, LayerScope, PartName};
use holdfast_format::{Layer, Manifest};
use holdfast_ledger::{Action, Job, PartRef};
use holdfast_types::{
    BackupSpec, ChainKey, CollectionAccess, Exclusions, Fault, JobId, JobState, LayerPath,
};
use std::sync::Arc;

use super::manifest::{manifest_of, needs_parent, nothing_held, write_part};
use crate::actors::effect_runner::{EffectError, EffectHandler};
use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::encryption::envelope;
use crate::jobs::expiry::describe_scope;
use crate::leader_term::LeaderTerm;
use crate::losses::{LossCheck, take_census};
use crate::schedule::take_last_incremental;

/// An object to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finish {
    /// A sealed part of a file list.
    Part {
        /// The backup job.
        job: JobId,
        /// The number of the part.
        part: u32,
    },
    /// A manifest.
    Layer {
        /// The backup job.
        job: JobId,
    },
}

/// Writes a backup's file list and manifest.
pub(crate) struct Finisher {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
}

impl Finisher {
    pub(crate) fn new(core: Arc<Core>, term: Arc<LeaderTerm>) -> Self {
        Self { core, term }
    }
}

impl EffectHandler for Finisher {
    type Key = Finish;

    const AT_ONCE: usize = 8;

    fn describe(key: &Finish) -> &'static str {
        match key {
            Finish::Part { .. } => "writing a part of the file list",
            Finish::Layer { .. } => "writing the manifest",
        }
    }

    fn job(key: &Finish) -> Option<JobId> {
        match key {
            Finish::Part { job, .. } | Finish::Layer { job } => Some(*job),
        }
    }

    fn perform(&self, key: Finish) -> LocalBoxFuture<'static, Result<(), EffectError>> {
        let core = Arc::clone(&self.core);
        let term = Arc::clone(&self.term);
        Box::pin(async move {
            match key {
                Finish::Part { job, part } => part_of(&core, job, part).await,
                Finish::Layer { job } => layer_of(&core, &term, job).await,
            }
        })
    }
}

/// Fails a job after a permanent error outside any task. The effect is then no longer pending.
pub(crate) async fn fail_job(core: &Core, job: JobId, fault: Fault) -> Result<(), EffectError> {
    tracing::debug!(%job, %fault, "failing the job");
    match core.replica.make(Action::FailJob { job, fault }).await {
        Ok(()) => Ok(()),
        Err(fault) if fault.is_retryable() => Err(fault.into()),
        // The job was paused, cancelled or ended in the meantime. The ledger determines what is
        // pending now.
        Err(fault) => {
            tracing::debug!(%job, %fault, "too late to fail the job");
            Err(EffectError::Later)
        }
    }
}

/// Applies `look` to a running backup and its specification. Returns `None` if the job is not, or
/// no longer, a running backup.
fn running_backup<T>(
    core: &Core,
    job: JobId,
    look: impl FnOnce(&Job, &BackupSpec) -> Option<T>,
) -> Option<T> {
    core.replica.read(|ledger| {
        let job = ledger.job(job)?;
        if job.state() != JobState::Running {
            return None;
        }
        look(job, job.spec().as_backup()?)
    })
}

/// Opens a backup's collection. A permanent error fails the job.
async fn open(core: &Core, destination: &JobDestination) -> Result<CollectionStore, Fault> {
    let store = core
        .open_guarded(
            &destination.collection,
            &destination.access,
            Some(&destination.full),
        )
        .await?;
    let key = destination.encryption.as_ref();
    Ok(store.with_envelope(envelope(&core.config.cluster_key, key)?))
}

/// A backup's collection, and the key that encrypts its objects.
struct JobDestination {
    /// The directory of the chain's full.
    full: String,
    collection: String,
    access: CollectionAccess,
    encryption: Option<ChainKey>,
}

impl JobDestination {
    fn of(spec: &BackupSpec) -> Self {
        Self {
            full: spec.path.full.clone(),
            collection: spec.collection.clone(),
            access: spec.access.clone(),
            encryption: spec.encryption.clone(),
        }
    }
}

async fn part_of(core: &Core, job: JobId, part: u32) -> Result<(), EffectError> {
    let found = running_backup(core, job, |job, spec| {
        let (number, entries) = job.sealed_part()?;
        (number == part).then(|| SealedPart {
            store: entries
                .first()
                .map_or(0, |first| job.spec().store_of(first.member)),
            destination: JobDestination::of(spec),
            path: spec.path.clone(),
            name: PartName {
                job: job.id(),
                part,
            },
            entries,
        })
    });
    let Some(sealed) = found else { return Ok(()) };
    match store_part(core, sealed).await {
        Ok(object) => record_effect(core, Action::PartWritten { job, part, object }).await,
        Err(fault) if fault.is_retryable() => Err(fault.into()),
        Err(fault) => fail_job(core, job, fault).await,
    }
}

/// A part of a file list that is to be written.
struct SealedPart {
    /// The number of the store that holds the part and all objects that it lists.
    store: u16,
    destination: JobDestination,
    path: LayerPath,
    name: PartName,
    entries: Arc<Vec<holdfast_ledger::ManifestEntry>>,
}

async fn store_part(core: &Core, sealed: SealedPart) -> Result<PartRef, Fault> {
    let SealedPart {
        store: number,
        destination,
        path,
        name,
        entries,
    } = sealed;
    let store = open(core, &destination).await?;
    let store = store.numbered(usize::from(number))?;
    let key = core.config.cluster_key.clone();
    let prepared = core
        .env
        .blocking(move || write_part(&key, &entries))
        .await?;
    let put = store.put_part(&path, name, prepared.chunks, &prepared.summary);
    let object = core
        .bounded(format!("writing part {} of {path}", name.part), put)
        .await?;
    Ok(PartRef {
        name: object.name,
        length: object.length,
        digest: object.digest,
        entries: object.entries,
        store: object.store,
    })
}

/// Checks that every object of the layer exists with the right length. A layer that names a missing
/// object must not be committed.
async fn check_objects(store: &CollectionStore, manifest: &Manifest) -> Result<(), Fault> {
    let report = store.check_presence(manifest).await?;
    match report.damaged.into_iter().next() {
        None => Ok(()),
        Some(damage) => Err(Fault::corrupted(format!(
            "the backup cannot be completed: {}: {}",
            damage.object, damage.fault.message
        ))
        .hint("something removed or changed an object of a running backup; take the backup again")),
    }
}

/// A layer whose objects are all durable.
struct LayerToCommit {
    destination: JobDestination,
    manifest: Manifest,
    scope: LayerScope,
    exclusions: Exclusions,
}

async fn layer_of(core: &Core, term: &Arc<LeaderTerm>, job: JobId) -> Result<(), EffectError> {
    let missed = take_last_incremental(core, job).await;
    let Some(_guard) = term.commit_guard(job) else {
        return Err(EffectError::Later);
    };
    let cluster = core.replica.read(|ledger| ledger.cluster());
    let parent = match parent_of(core, job).await {
        Ok(parent) => parent,
        Err(fault) if fault.is_retryable() => return Err(fault.into()),
        Err(fault) => return fail_job(core, job, fault).await,
    };
    let to_commit = cluster.and_then(|cluster| {
        running_backup(core, job, |job, spec| {
            let ready = job.is_committing() && !job.is_committed();
            ready.then(|| {
                let manifest = manifest_of(cluster, job, spec, parent.as_ref());
                LayerToCommit {
                    destination: JobDestination::of(spec),
                    scope: describe_scope(&core.config.cluster_key, &manifest, &spec.options),
                    exclusions: spec.options.exclude.clone(),
                    manifest,
                }
            })
        })
    });
    let Some(to_commit) = to_commit else {
        return Ok(());
    };
    if let Some(fault) = nothing_held(&to_commit.manifest) {
        return fail_job(core, job, fault).await;
    }
    match store_manifest(core, term, &to_commit).await {
        Ok(None) => Err(EffectError::Later),
        Ok(Some(layer)) => {
            let action = Action::LayerCommitted {
                job,
                manifest: layer.digest,
                length: layer.length,
            };
            record_effect(core, action).await?;
            if let Some(why) = missed {
                tracing::warn!(
                    full = %job, why,
                    "a chain ends without a final incremental: times between its end and the next full backup cannot be restored"
                );
            }
            Ok(())
        }
        Err(fault) if fault.is_retryable() => Err(fault.into()),
        Err(fault) => fail_job(core, job, fault).await,
    }
}

/// Reads the manifest of a backup's parent layer, if only that manifest records where the members
/// start.
async fn parent_of(core: &Core, job: JobId) -> Result<Option<Manifest>, Fault> {
    let needed = running_backup(core, job, |_, spec| {
        let parent = needs_parent(spec)?;
        Some((JobDestination::of(spec), parent.clone()))
    });
    let Some((destination, parent)) = needed else {
        return Ok(None);
    };
    let store = open(core, &destination).await?;
    let loading = store.load_layer_as(&parent.path, parent.manifest);
    let what = format!("reading the manifest of {}", parent.path);
    Ok(Some(core.bounded(what, loading).await?.manifest))
}

/// Writes a manifest. Returns `None` if this node is no longer certain to be the leader.
async fn store_manifest(
    core: &Core,
    term: &LeaderTerm,
    to_commit: &LayerToCommit,
) -> Result<Option<Layer>, Fault> {
    let manifest = &to_commit.manifest;
    let store = open(core, &to_commit.destination).await?;
    let check = check_objects(&store, manifest);
    let what = format!("checking the objects of {}", manifest.path);
    bounded_by(MANY_CALLS_TIMEOUT, what, check).await?;
    let loss_check = LossCheck {
        core,
        store: &store,
        manifest,
        exclusions: &to_commit.exclusions,
    };
    let comparing = async {
        let (census, has_changed_alarms) = loss_check.run().await?;
        if has_changed_alarms {
            term.losses
                .refresh(&to_commit.destination.collection, &store)
                .await?;
        }
        Ok(census)
    };
    let what = format!("comparing {} with the backup before it", manifest.path);
    let census = match bounded_by(MANY_CALLS_TIMEOUT, what, Box::pin(comparing)).await {
        Err(fault) if !fault.is_retryable() => {
            tracing::warn!(layer = %manifest.path, %fault, "cannot compare with the backup before");
            take_census(manifest, &to_commit.exclusions)
        }
        compared => compared?,
    };
    if !core.replica.leads_for_sure() {
        return Ok(None);
    }
    let commit = store.commit_layer(manifest);
    let what = format!("writing the manifest of {}", manifest.path);
    let layer = core.bounded_strictly(what, commit).await?;
    let recording = async {
        store.put_scope(&manifest.path, &to_commit.scope).await?;
        if !census.members.is_empty() {
            store.put_census(&manifest.path, &census).await?;
        }
        store.put_inventory(&layer).await
    };
    let what = format!("recording the contents of {}", manifest.path);
    match bounded_by(MANY_CALLS_TIMEOUT, what, Box::pin(recording)).await {
        Err(fault) if fault.is_retryable() => return Err(fault),
        // The layer exists, and no restore needs these records.
        Err(fault) => tracing::warn!(layer = %manifest.path, %fault, "cannot record the contents"),
        Ok(()) => {}
    }
    // The sweep removes the work files too, but a command without a cluster does not wait for the
    // sweep.
    let removing = Box::pin(store.remove_work_files(&manifest.path, manifest.job));
    let what = format!("removing the work files of {}", manifest.path);
    if let Err(fault) = bounded_by(MANY_CALLS_TIMEOUT, what, removing).await {
        tracing::warn!(layer = %manifest.path, %fault, "cannot remove the work files");
    }
    Ok(Some(layer))
}

/// Records an effect in the ledger. A refusal means that another command came first, and the ledger
/// then determines what is pending.
async fn record_effect(core: &Core, action: Action) -> Result<(), EffectError> {
    match core.replica.make(action).await {
        Ok(()) => Ok(()),
        Err(fault) if fault.is_retryable() => Err(fault.into()),
        Err(fault) => {
            tracing::debug!(%fault, "effect is no longer needed");
            Err(EffectError::Later)
        }
    }
}
