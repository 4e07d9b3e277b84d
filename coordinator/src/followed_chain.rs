//! A chain whose log is being collected, and the growing ends of its databases' logs.
//!
//! A request for a point and its answer both go through the collection, so the follower may be
//! another process without a cluster.

use holdfast_collection::{CollectionStore, DatabaseLog};
use holdfast_format::{Manifest, Segment};
use holdfast_ledger::{FollowedDatabase, Job};
use holdfast_proto::v1;
use holdfast_types::LogEnd;
use holdfast_types::{BackupSpec, Fault, JobSpec, MemberName, RelationId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::Core;
use crate::encryption::envelope;

/// The interval between two looks at a database's log.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// A chain that is followed, opened with its key.
pub(crate) struct FollowedChain {
    pub(crate) store: CollectionStore,
    pub(crate) collection: String,
    pub(crate) full: String,
}

impl FollowedChain {
    /// Opens the chains of this cluster's follow jobs that `is_meant` selects.
    pub(crate) async fn open_own(
        core: &Core,
        is_meant: impl Fn(&BackupSpec) -> bool,
    ) -> Result<Vec<Self>, Fault> {
        let specs: Vec<BackupSpec> = core.replica.read(|ledger| {
            let live = ledger.open_jobs().filter(|job| !job.state().is_terminal());
            let meant = live.filter_map(|job| match job.spec().as_ref() {
                JobSpec::Follow(spec) if is_meant(spec) => Some(spec.clone()),
                _ => None,
            });
            meant.collect()
        });
        let mut chains = Vec::new();
        for spec in specs {
            let store = core.open_collection(&spec.collection, &spec.access).await?;
            let key = spec.encryption.as_ref();
            chains.push(Self {
                store: store.with_envelope(envelope(&core.config.cluster_key, key)?),
                collection: spec.collection,
                full: spec.path.full,
            });
        }
        Ok(chains)
    }

    /// Reads the job of this cluster that follows the chain, unless there is none or it has ended.
    pub(crate) fn read_follower<T>(&self, core: &Core, read: impl FnOnce(&Job) -> T) -> Option<T> {
        let is_follower = |job: &&Job| {
            let is_of_chain = matches!(
                job.spec().as_ref(),
                JobSpec::Follow(spec) if spec.path.full == self.full && spec.collection == self.collection
            );
            is_of_chain && !job.state().is_terminal()
        };
        core.replica
            .read(|ledger| ledger.open_jobs().find(is_follower).map(read))
    }

    /// Asks the followers for a complete point, and returns the request's number. Those of this cluster hear of it
    /// at once.
    pub(crate) async fn request_point(&self, core: &Core) -> Result<u64, Fault> {
        let what = format!("asking for a point in {}", self.collection);
        let number = core
            .bounded(what, self.store.request_point(&self.full))
            .await?;
        let workers: Option<BTreeSet<_>> = self.read_follower(core, |job| {
            let leases = job.leased_tasks().filter_map(|task| task.lease);
            leases
                .map(|lease| (lease.worker, lease.incarnation))
                .collect()
        });
        if let Some(leader) = core.current_term.handle() {
            for (worker, incarnation) in workers.unwrap_or_default() {
                let body = v1::leader_message::Body::PointRequested(v1::PointRequested {});
                leader.term.sessions.send(&worker, incarnation, body);
            }
        }
        Ok(number)
    }

    /// Returns what that job has reported of a log.
    pub(crate) fn find_followed(&self, core: &Core, log: &WatchedLog) -> Option<FollowedDatabase> {
        self.read_follower(core, |job| {
            let members = job.spec().members();
            let is_own = |index: u32| {
                members
                    .get(index as usize)
                    .is_some_and(|own| own.name == log.member)
            };
            let mut databases = job.followed();
            let (.., database) =
                databases.find(|(index, name, _)| is_own(*index) && **name == log.name)?;
            Some(database.clone())
        })?
    }

    /// Returns why that job cannot store a log, or cannot make its points.
    pub(crate) fn find_hindrance(&self, core: &Core, log: &WatchedLog) -> Option<String> {
        let database = self.find_followed(core, log)?;
        database.error.or(database.hindrance)
    }

    /// Returns the manifest of the newest layer.
    pub(crate) async fn load_last_layer(&self, core: &Core) -> Result<Manifest, Fault> {
        let what = format!("reading the chain {} in {}", self.full, self.collection);
        let chain = core
            .bounded(what, self.store.load_chain(&self.full))
            .await?;
        let layer = chain.last().map(|layer| layer.manifest.clone());
        layer.ok_or_else(|| self.store.chain_gone_error(&self.full))
    }

    /// Opens the log of each database after a layer.
    pub(crate) async fn open_logs(&self, layer: &Manifest) -> Result<Vec<WatchedLog>, Fault> {
        let mut logs = Vec::new();
        for (index, member) in (0u16..).zip(&layer.members) {
            let (position, databases) = layer.logs_of(member).unwrap_or_default();
            for (database, name) in databases {
                logs.push(WatchedLog {
                    log: self.store.log(&layer.path, index, database).await?,
                    member: member.name.clone(),
                    database,
                    name: name.to_owned(),
                    position,
                    layer_end: position,
                    last: None,
                });
            }
        }
        Ok(logs)
    }
}

/// The end of one database's log.
pub(crate) struct WatchedLog {
    log: DatabaseLog,
    pub(crate) member: MemberName,
    pub(crate) database: RelationId,
    /// The database's name.
    pub(crate) name: String,
    /// The end of the last segment that was seen, or else of the layer.
    position: u64,
    layer_end: u64,
    pub(crate) last: Option<Segment>,
}

impl WatchedLog {
    /// Reads the newest segment. Returns whether it is another one than before.
    pub(crate) async fn refresh(&mut self) -> Result<bool, Fault> {
        let listed = self.log.list_from(self.position, None).await?;
        // After a failover, the log does not continue, but starts again at the end of a new layer.
        let newest = listed
            .into_iter()
            .max_by_key(|id| (id.timeline, id.end, id.until));
        let known = self.last.as_ref().map(|segment| segment.id);
        let Some(id) = newest.filter(|id| Some(*id) != known) else {
            return Ok(false);
        };
        self.position = id.end;
        self.last = Some(self.log.segment(&id).await?);
        Ok(true)
    }

    /// Returns the position before which the collection has every commit.
    pub(crate) fn end(&self) -> u64 {
        self.position.max(self.layer_end)
    }

    /// Returns the marks of the definitions at the log's end. They are empty if no segment reaches that.
    pub(crate) async fn read_marks(&self) -> String {
        let Some(last) = self.last.as_ref().filter(|last| last.id.end == self.end()) else {
            return String::new();
        };
        // The restore itself reports a description that cannot be read.
        let description = self.log.data(&last.description).await;
        LogEnd::read_marks(&description.unwrap_or_default())
    }

    /// Returns the time that the log has reached, by the server's clock.
    pub(crate) fn until(&self) -> Option<Timestamp> {
        Some(self.last.as_ref()?.id.until)
    }

    /// Returns the time of a point that was made after the request with this number.
    pub(crate) fn find_point(&self, request: u64) -> Option<Timestamp> {
        let points = self.last.as_ref()?.points.as_ref()?;
        let newest = points.newest.as_ref()?;
        (points.request >= request).then_some(newest.time)
    }
}
