//! Caches the metadata of a job's layers, so that each worker reads it once for all its tasks.
//!
//! The cache holds the manifests of at most [`CACHED_JOBS`] jobs, and at most [`CACHED_ENTRIES`]
//! file list entries. Anything that does not fit is reread on demand, keeping only the part that a
//! span needs.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_collection::{CollectionStore, Freshness, LAYERS_AT_ONCE};
use holdfast_format::{Chain, Layer, ManifestEntry, MemberPlan, RestorePlan, RestoreRelation};
use holdfast_types::{
    Digest, Fallback, Fault, JobId, JobSpec, KeyRange, LayerPath, LogPoint, MemberName, Position,
    RelationId, RestoreJob,
};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{Mutex, OnceCell};

use super::context::TaskContext;
use super::halt::Halt;
use super::logged::{ChangedRowCache, Listings, ReadAhead};
use crate::bounds::{CACHED_ENTRIES, CACHED_JOBS, MANIFEST_DEADLINE};

/// The layers of one job.
#[derive(Debug)]
pub(crate) struct JobLayers {
    pub(crate) store: CollectionStore,
    /// Oldest first, as the specification lists them.
    pub(crate) layers: Vec<Layer>,
    /// The plan of a restore or compaction.
    plan: Option<RestorePlan>,
    /// For a log-based source, the data already read from the layers.
    pub(super) listings: Listings,
    pub(super) read_ahead: ReadAhead,
    /// The collected log that a restore applies after the newest layer.
    pub(super) log_point: Option<LogPoint>,
    pub(super) fallback: Option<Fallback>,

    /// For a source that is read by versions, the rows already read from that log.
    pub(super) changed_rows: ChangedRowCache,
    /// All layers of the chain, once they were needed.
    chain: OnceCell<Chain>,
}

/// One relation's objects, grouped by layer with the newest first, and sorted by key within each
/// layer.
pub(crate) type RelationEntries = Vec<(LayerPath, Vec<ManifestEntry>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct EntriesKey {
    job: JobId,
    member: u16,
    relation: RelationId,
}

/// The state behind [`LayerCache`].
#[derive(Debug, Default)]
struct CachedLayers {
    /// Least recently used first.
    jobs: VecDeque<(JobId, Arc<JobLayers>)>,
    /// Least recently used first.
    entries: VecDeque<(EntriesKey, Arc<RelationEntries>)>,
}

/// Caches the contents of a job's layers. Tasks that need the same data wait for the one that is
/// reading it.
#[derive(Debug, Default)]
pub(crate) struct LayerCache(Mutex<CachedLayers>);

/// Loads the layers of a task's job, or takes them from the worker's cache.
pub(super) async fn job_layers(context: &TaskContext) -> Result<Arc<JobLayers>, Halt> {
    let loading = context.shared.layers.of_job(context);
    context
        .read("reading the manifests", MANIFEST_DEADLINE, loading)
        .await
}

impl LayerCache {
    async fn of_job(&self, context: &TaskContext) -> Result<Arc<JobLayers>, Fault> {
        let job = context.lease().task.job;
        let mut cached = self.0.lock().await;
        if let Some(at) = cached.jobs.iter().position(|(held, _)| *held == job) {
            let layers = Arc::clone(&cached.jobs[at].1);
            move_to_back(&mut cached.jobs, at);
            return Ok(layers);
        }
        let layers = Arc::new(JobLayers::load(context).await?);
        cached.jobs.push_back((job, Arc::clone(&layers)));
        if cached.jobs.len() > CACHED_JOBS
            && let Some(&(evicted, _)) = cached.jobs.front()
        {
            cached.jobs.pop_front();
            cached.entries.retain(|(key, _)| key.job != evicted);
        }
        Ok(layers)
    }

    /// Returns the objects that contain a relation's keys in `range`. It may include other objects
    /// of the relation.
    pub(crate) async fn entries(
        &self,
        context: &TaskContext,
        layers: &JobLayers,
        member: u16,
        relation: &RestoreRelation,
        range: &KeyRange,
    ) -> Result<Arc<RelationEntries>, Fault> {
        let key = EntriesKey {
            job: context.lease().task.job,
            member,
            relation: relation.relation.id,
        };
        let mut cached = self.0.lock().await;
        if let Some(at) = cached.entries.iter().position(|(held, _)| *held == key) {
            let entries = Arc::clone(&cached.entries[at].1);
            move_to_back(&mut cached.entries, at);
            return Ok(entries);
        }
        let all = layers
            .entries_of(member, relation, &KeyRange::all(), CACHED_ENTRIES)
            .await?;
        let Some(entries) = all else {
            let some = layers
                .entries_of(member, relation, range, usize::MAX)
                .await?;
            return Ok(Arc::new(some.unwrap_or_default()));
        };
        let entries = Arc::new(entries);
        cached.entries.push_back((key, Arc::clone(&entries)));
        let mut total: usize = cached.entries.iter().map(|(_, held)| count(held)).sum();
        while total > CACHED_ENTRIES {
            let Some((_, evicted)) = cached.entries.pop_front() else {
                break;
            };
            total -= count(&evicted);
        }
        Ok(entries)
    }
}

fn count(entries: &RelationEntries) -> usize {
    entries.iter().map(|(_, entries)| entries.len()).sum()
}

impl JobLayers {
    async fn load(context: &TaskContext) -> Result<Self, Fault> {
        let store = context.collection().await?;
        Self::of_spec(store, &context.grant.spec).await
    }

    /// Loads the layers that a job with this specification reads.
    pub(super) async fn of_spec(store: CollectionStore, spec: &JobSpec) -> Result<Self, Fault> {
        let parent;
        let (expected_layers, restore) = match spec {
            JobSpec::Restore(spec) => (&spec.layers, Some(spec)),
            JobSpec::Verify(spec) | JobSpec::CheckFiles(spec) => (&spec.layers, None),
            JobSpec::Backup(spec) if spec.is_compaction() => {
                parent = spec.merged().to_vec();
                (&parent, None)
            }
            // A log-based source continues from the state recorded in the parent layer.
            JobSpec::Backup(spec) => {
                let named = spec.parent.iter();
                parent = named
                    .map(|parent| (parent.path.clone(), parent.manifest))
                    .collect();
                (&parent, None)
            }
            // No worker takes part in an expiry, and a follower and a copy find their own layers.
            JobSpec::Expire(_) | JobSpec::Follow(_) | JobSpec::Copy(_) => {
                parent = Vec::new();
                (&parent, None)
            }
        };
        let store = match choose_freshness(spec) {
            Some(freshness) => store.with_cache(freshness),
            None => store,
        };
        let loads = expected_layers.iter();
        let loads: Vec<_> = loads
            .map(|(path, digest)| load_layer(&store, path, *digest))
            .collect();
        let layers: Vec<Layer> = stream::iter(loads)
            .buffered(LAYERS_AT_ONCE)
            .try_collect()
            .await?;
        let is_compaction = matches!(spec, JobSpec::Backup(spec) if spec.is_compaction());
        let plan = match restore {
            None if is_compaction => Some(RestorePlan::of_merged(&layers)?),
            None => None,
            // Only the source knows what to restore, but the layers must still form a chain.
            Some(spec) if spec.kind.is_logged() => {
                let chain = Chain::assemble(layers.clone())?;
                chain.check_contiguous()?;
                let line = chain.layers().map(|layer| &layer.manifest.path);
                if !line.eq(expected_layers.iter().map(|(path, _)| path)) {
                    return Err(chain_mismatch_error());
                }
                None
            }
            Some(spec) => {
                let chain = Chain::assemble(layers.clone())?;
                let Position::Hlc(as_of) = spec.as_of else {
                    return Err(Fault::internal(format!(
                        "a source of kind {} has no log",
                        spec.kind
                    )));
                };
                // The collected log continues the newest layer.
                let in_layers = spec.resolved.log_point.is_none().then_some(as_of);
                Some(chain.resolve_restore(&spec.target, in_layers)?)
            }
        };
        if let Some(plan) = &plan
            && plan.layers != *expected_layers
        {
            return Err(chain_mismatch_error());
        }
        Ok(Self {
            store,
            layers,
            plan,
            listings: Listings::default(),
            read_ahead: ReadAhead::default(),
            changed_rows: ChangedRowCache::default(),
            chain: OnceCell::new(),
            log_point: restore.and_then(|spec| spec.resolved.log_point.clone()),
            fallback: restore.and_then(|spec| spec.resolved.fallback.clone()),
        })
    }

    /// Returns the chain to which the layers belong, with those that the job does not name.
    pub(super) async fn load_chain(&self) -> Result<&Chain, Fault> {
        let first = self.layers.first();
        let first = first.ok_or_else(|| Fault::internal("the job has no layers"))?;
        let load = || self.store.load_chain(&first.manifest.path.full);
        self.chain.get_or_try_init(load).await
    }

    /// Wraps consecutive layers.
    pub(super) fn of_layers(store: CollectionStore, layers: Vec<Layer>) -> Self {
        Self {
            store,
            layers,
            plan: None,
            listings: Listings::default(),
            read_ahead: ReadAhead::default(),
            changed_rows: ChangedRowCache::default(),
            chain: OnceCell::new(),
            log_point: None,
            fallback: None,
        }
    }

    /// Returns the restore plan of a member.
    pub(crate) fn member(&self, name: &MemberName) -> Result<&MemberPlan, Fault> {
        let members = self.plan.iter().flat_map(|plan| &plan.members);
        members
            .into_iter()
            .find(|member| member.name == *name)
            .ok_or_else(|| Fault::not_found(format!("the backup has no member \"{name}\"")))
    }

    /// Returns a member's plan and one of its restored relations.
    pub(crate) fn relation(
        &self,
        member: &MemberName,
        id: RelationId,
    ) -> Result<(&MemberPlan, &RestoreRelation), Fault> {
        let plan = self.member(member)?;
        let place = plan
            .relations
            .binary_search_by_key(&id, |held| held.relation.id);
        let relation = place.ok().and_then(|place| plan.relations.get(place));
        relation.map(|relation| (plan, relation)).ok_or_else(|| {
            Fault::not_found(format!(
                "member \"{member}\" of the backup has no relation {id} to restore"
            ))
        })
    }

    /// Returns the layers that contribute to a relation, newest first.
    pub(crate) fn layers_of(&self, relation: &RestoreRelation) -> impl Iterator<Item = &Layer> {
        self.layers.iter().skip(relation.first_layer).rev()
    }

    /// Returns a relation's objects that overlap `range`, or `None` if there are more than `most`.
    async fn entries_of(
        &self,
        member: u16,
        relation: &RestoreRelation,
        range: &KeyRange,
        most: usize,
    ) -> Result<Option<RelationEntries>, Fault> {
        let id = relation.relation.id;
        let mut all = Vec::new();
        let mut total = 0;
        for layer in self.layers_of(relation) {
            let mut found = Vec::new();
            let mut stream = self.store.entries(layer);
            while let Some(batch) = stream.next().await {
                found.extend(batch?.into_iter().filter(|entry| {
                    entry.member == member && entry.relation == id && entry.range.overlaps(range)
                }));
                if total + found.len() > most {
                    return Ok(None);
                }
            }
            total += found.len();
            found.sort_by(|left, right| left.range.start.cmp(&right.range.start));
            all.push((layer.manifest.path.clone(), found));
        }
        Ok(Some(all))
    }
}

/// Returns how old the objects may be that a job takes from the cache. A verification takes none.
fn choose_freshness(spec: &JobSpec) -> Option<Freshness> {
    match spec {
        JobSpec::Restore(spec) => Some(match &spec.job {
            RestoreJob::Test { .. } | RestoreJob::Refresh { .. } => Freshness::FromNow,
            RestoreJob::Restore(options) if options.verify_data => Freshness::FromNow,
            _ => Freshness::Recent,
        }),
        // Its layer must not rest on a lost one.
        JobSpec::Backup(_) => Some(Freshness::FromNow),
        _ => None,
    }
}

fn chain_mismatch_error() -> Fault {
    Fault::corrupted("the restore's layers no longer form the chain that it was planned on")
        .hint("list the chain's layers with `holdfast backups show`, and start the restore again")
}

/// Marks an entry of a cache as the most recently used.
fn move_to_back<T>(cache: &mut VecDeque<T>, at: usize) {
    if let Some(entry) = cache.remove(at) {
        cache.push_back(entry);
    }
}

/// Loads a layer's manifest, and checks that it is still the one that the job was planned on.
async fn load_layer(
    store: &CollectionStore,
    path: &LayerPath,
    digest: Digest,
) -> Result<Layer, Fault> {
    store
        .load_layer_as(path, digest)
        .await
        .map_err(|fault| fault.context(format_args!("layer {path}")))
}
