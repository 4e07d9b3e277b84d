//! Creates and lists named points.
//!
//! The request for a point and its answer both go through the collection, so the follower may be
//! another process without a cluster.

use futures::future::{join_all, try_join_all};
use holdfast_collection::{CollectionStore, DatabaseLog};
use holdfast_format::{Manifest, Segment};
use holdfast_ledger::Job;
use holdfast_proto::v1;
use holdfast_types::{
    BackupSpec, ErrorCode, Fault, FaultKind, JobSpec, JobState, LogGap, PointName, SourceName,
    Timestamp, printable,
};
use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::Core;
use crate::encryption::envelope;
use crate::location::Collection;
use crate::read_keys::ReadKeys;
use crate::submit::catch_up;

/// The longest wait for a point. It ends before the call's own time limit.
const POINT_TIMEOUT: Duration = Duration::from_secs(50);
/// The interval between two looks at a database's log.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between two looks for a newer chain.
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(3);

/// A chain that is followed, opened with its key.
struct FollowedChain {
    store: CollectionStore,
    collection: String,
    full: String,
}

/// A new point, and the tables that it lacks.
struct CreatedPoint {
    point: v1::NamedPoint,
    problems: Vec<String>,
}

pub(super) async fn create(
    core: &Core,
    request: v1::CreatePointRequest,
) -> Result<v1::NamedPoints, Fault> {
    if request.unnamed {
        return Ok(v1::NamedPoints {
            points: Vec::new(),
            problems: collect_commits(core, &request).await?,
        });
    }
    let name: PointName = request.name.parse()?;
    catch_up(core).await?;
    let created = match (request.source.as_str(), request.collection.as_str()) {
        (source, "") if !source.is_empty() => {
            create_in_source(core, &source.parse()?, &name).await?
        }
        ("", collection) if !collection.is_empty() => {
            vec![create_in_collection(core, &request, &name).await?]
        }
        _ => return Err(Fault::invalid("name either a source or a collection")),
    };
    let mut named = v1::NamedPoints::default();
    for CreatedPoint { point, problems } in created {
        named.points.push(point);
        named.problems.extend(problems);
    }
    Ok(named)
}

/// Waits until the followers have stored the commits so far. Returns why some of them cannot.
async fn collect_commits(
    core: &Core,
    request: &v1::CreatePointRequest,
) -> Result<Vec<String>, Fault> {
    catch_up(core).await?;
    let opened = if request.collection.is_empty() {
        let source: SourceName = request.source.parse()?;
        open_followed(core, |spec| spec.source == source).await
    } else {
        let stores = Collection::to_restore(core, &request.collection, &request.more_collections)?;
        let collection = stores.to_string();
        open_followed(core, |spec| spec.collection == collection).await
    };
    let chains = match opened {
        Ok(chains) => chains,
        Err(fault) => return Ok(vec![fault.message]),
    };
    let collecting = chains.iter().map(|chain| async move {
        tokio::select! {
            biased;
            () = chain.wait_while(core, is_collecting) => chain.find_trouble(core),
            point = chain.request_point(core) => match point {
                // Such a source has no points to wait for.
                Err(fault) if fault.code == ErrorCode::Unsupported => None,
                other => other.err().map(|fault| fault.message),
            },
        }
    });
    Ok(join_all(collecting).await.into_iter().flatten().collect())
}

fn is_collecting(job: &Job) -> bool {
    // A database that a cutover has moved gets no further commits, and no further points.
    let has_moved = job.followed().any(|(.., database)| {
        matches!(
            database.find_error_kind(),
            Some(FaultKind::MovedDatabase(_))
        )
    });
    !job.state().is_terminal() && !has_moved && describe_trouble(job).is_none()
}

/// Says why a follow job may not store new commits soon.
fn describe_trouble(job: &Job) -> Option<String> {
    if job.state() == JobState::Paused {
        return Some(format!("job {} is paused", job.id()));
    }
    job.followed().find_map(|(_, name, database)| {
        // Other errors usually pass within a second.
        let is_of_server = matches!(
            database.find_error_kind(),
            Some(FaultKind::Unreachable | FaultKind::Server { .. })
        );
        let why = if is_of_server {
            database.error.as_ref()?
        } else {
            database.hindrance.as_ref()?
        };
        Some(format!("database {name}: {why}"))
    })
}

/// Creates a point in each chain that follows a source. A chain that a new full replaces in the
/// meantime needs no point.
async fn create_in_source(
    core: &Core,
    source: &SourceName,
    name: &PointName,
) -> Result<Vec<CreatedPoint>, Fault> {
    let mut points = Vec::new();
    let mut chains = open_source(core, source).await?;
    while !chains.is_empty() {
        let creating = chains.iter().map(|chain| async move {
            tokio::select! {
                biased;
                point = chain.create_point(core, name) => point.map(Some),
                () = chain.wait_while(core, |job| !job.state().is_terminal()) => Ok(None),
            }
        });
        let created = try_join_all(creating).await?;
        let has_all = created.iter().all(Option::is_some);
        points.extend(created.into_iter().flatten());
        if has_all {
            break;
        }
        // The follower of the new full may have started since.
        chains = open_source(core, source).await?;
        chains.retain(|chain| {
            let is_own = |created: &CreatedPoint| {
                created.point.subdir == chain.full && created.point.collection == chain.collection
            };
            !points.iter().any(is_own)
        });
    }
    Ok(points)
}

/// Creates a point in the newest chain that has a log. Just after a full, that is still the chain before it.
async fn create_in_collection(
    core: &Core,
    request: &v1::CreatePointRequest,
    name: &PointName,
) -> Result<CreatedPoint, Fault> {
    loop {
        let chain = open_collection(core, request.clone()).await?;
        tokio::select! {
            biased;
            point = chain.create_point(core, name) => return point,
            () = chain.wait_for_successor() => {}
        }
    }
}

pub(super) async fn list(
    core: &Core,
    request: v1::ListPointsRequest,
) -> Result<v1::NamedPoints, Fault> {
    let collection = Collection::to_restore(core, &request.collection, &[])?;
    let store = core.open_existing(&collection).await?;
    let listing = async {
        let mut points = Vec::new();
        for chain in store.summaries().await? {
            let named = store.named_points(&chain.full).await?.into_iter();
            let collection = collection.to_string();
            points.extend(named.map(|(name, time)| view(&name, time, &collection, &chain.full)));
        }
        Ok(v1::NamedPoints {
            points,
            problems: Vec::new(),
        })
    };
    core.bounded(format!("listing {collection}"), listing).await
}

fn view(name: &PointName, time: Timestamp, collection: &str, full: &str) -> v1::NamedPoint {
    v1::NamedPoint {
        name: name.to_string(),
        time: time.to_string(),
        collection: collection.to_owned(),
        subdir: full.to_owned(),
    }
}

fn not_followed(what: &str) -> Fault {
    Fault::precondition(format!("nothing follows the log of {what}"))
        .hint("only a follower makes points: back up with a recovery point first")
}

/// Opens the chains that a source's follow jobs write to.
async fn open_source(core: &Core, source: &SourceName) -> Result<Vec<FollowedChain>, Fault> {
    let chains = open_followed(core, |spec| spec.source == *source).await?;
    if chains.is_empty() {
        return Err(not_followed(&format!("source {source}")));
    }
    Ok(chains)
}

async fn open_followed(
    core: &Core,
    is_meant: impl Fn(&BackupSpec) -> bool,
) -> Result<Vec<FollowedChain>, Fault> {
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
        let store = store.only_while_mounted();
        let key = spec.encryption.as_ref();
        chains.push(FollowedChain {
            store: store.with_envelope(envelope(&core.config.cluster_key, key)?),
            collection: spec.collection,
            full: spec.path.full,
        });
    }
    Ok(chains)
}

/// Returns the full of the newest chain that has a log.
async fn find_newest_log(store: &CollectionStore) -> Result<Option<String>, Fault> {
    for chain in store.summaries().await?.into_iter().rev() {
        if store.log_until(&chain.full).await?.is_some() {
            return Ok(Some(chain.full));
        }
    }
    Ok(None)
}

/// Returns the full of a chain that the cluster follows, although it has stored no log yet.
fn find_new_follower(core: &Core, collection: &str) -> Option<String> {
    core.replica.read(|ledger| {
        let mut live = ledger.open_jobs().filter(|job| !job.state().is_terminal());
        live.find_map(|job| match job.spec().as_ref() {
            JobSpec::Follow(spec) if spec.collection == collection => Some(spec.path.full.clone()),
            _ => None,
        })
    })
}

/// Opens the newest chain of a collection that has a log.
async fn open_collection(
    core: &Core,
    request: v1::CreatePointRequest,
) -> Result<FollowedChain, Fault> {
    let collection = Collection::to_restore(core, &request.collection, &request.more_collections)?;
    let keys = ReadKeys::parse(request.encryption)?;
    let store = core.open_existing(&collection).await?;
    let full = core
        .bounded(format!("listing {collection}"), find_newest_log(&store))
        .await?
        .or_else(|| find_new_follower(core, &collection.to_string()))
        .ok_or_else(|| not_followed(&collection.to_string()))?;
    Ok(FollowedChain {
        store: keys.open(core, &collection, &store, &full).await?.store,
        collection: collection.to_string(),
        full,
    })
}

impl FollowedChain {
    fn is_followed_by(&self, job: &Job) -> bool {
        matches!(job.spec().as_ref(), JobSpec::Follow(spec) if spec.path.full == self.full && spec.collection == self.collection)
    }

    /// Waits as long as a job that follows this chain meets a condition.
    async fn wait_while(&self, core: &Core, condition: fn(&Job) -> bool) {
        let is_live = |job: &Job| self.is_followed_by(job) && condition(job);
        while core.replica.read(|ledger| ledger.open_jobs().any(is_live)) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    fn find_trouble(&self, core: &Core) -> Option<String> {
        core.replica.read(|ledger| {
            let mut own = ledger.open_jobs().filter(|job| self.is_followed_by(job));
            own.find_map(describe_trouble)
        })
    }

    /// Waits until a newer chain has a log. The wait for the point reports a store that fails.
    async fn wait_for_successor(&self) {
        loop {
            tokio::time::sleep(SUCCESSOR_INTERVAL).await;
            let newest = find_newest_log(&self.store).await;
            if newest.is_ok_and(|full| full.is_some_and(|full| full > self.full)) {
                return;
            }
        }
    }

    async fn create_point(&self, core: &Core, name: &PointName) -> Result<CreatedPoint, Fault> {
        let (time, problems) = self.request_point(core).await?;
        let what = format!("naming a point in {}", self.collection);
        core.bounded(what, self.store.name_point(&self.full, name, time))
            .await?;
        Ok(CreatedPoint {
            point: view(name, time, &self.collection, &self.full),
            problems: problems.into_iter().collect(),
        })
    }

    /// Waits until every database has a new point, and every log has reached the last of them. Returns
    /// that time, and what the points lack.
    async fn request_point(&self, core: &Core) -> Result<(Timestamp, BTreeSet<String>), Fault> {
        let store = &self.store;
        let what = format!("creating a point in {}", self.collection);
        let chain = core.bounded(&what, store.load_chain(&self.full)).await?;
        let layer = chain.last().ok_or_else(|| not_followed(&self.collection))?;
        let mut logs = core.bounded(&what, self.open_logs(&layer.manifest)).await?;
        let request = core.bounded(&what, store.request_point(&self.full)).await?;
        let waiting = async {
            let times = logs.iter_mut().map(|log| log.wait_for_point(request));
            let time = try_join_all(times).await?.into_iter().max();
            let time = time.ok_or_else(|| not_followed(&self.collection))?;
            try_join_all(logs.iter_mut().map(|log| log.wait_for_time(time))).await?;
            Ok::<_, Fault>(time)
        };
        let Ok(time) = tokio::time::timeout(POINT_TIMEOUT, waiting).await else {
            return Err(self.explain_timeout(core, &logs));
        };
        Ok((
            time?,
            logs.iter().flat_map(WatchedLog::list_losses).collect(),
        ))
    }

    async fn open_logs<'a>(&self, layer: &'a Manifest) -> Result<Vec<WatchedLog<'a>>, Fault> {
        if !layer.kind.is_logged() {
            let message = format!("a source of kind {} has no complete points", layer.kind);
            return Err(
                Fault::unsupported(message).hint("its log restores every time: note the time")
            );
        }
        let mut logs = Vec::new();
        for (index, member) in (0u16..).zip(&layer.members) {
            let (position, databases) = layer.logs_of(member).unwrap_or_default();
            for (database, name) in databases {
                logs.push(WatchedLog {
                    log: self.store.log(&layer.path, index, database).await?,
                    database: name,
                    position,
                    last: None,
                    is_awaited: false,
                });
            }
        }
        Ok(logs)
    }

    fn explain_timeout(&self, core: &Core, logs: &[WatchedLog<'_>]) -> Fault {
        let late = logs.iter().find(|log| log.is_awaited);
        let database = late.map_or("", |log| log.database);
        let is_own = |job: &&Job| self.is_followed_by(job);
        let reported = core.replica.read(|ledger| {
            let mut followed = ledger.open_jobs().filter(is_own).flat_map(Job::followed);
            let (.., own) = followed.find(|(_, name, _)| *name == database)?;
            own.error.clone().or_else(|| own.hindrance.clone())
        });
        let message = format!(
            "database {} got no complete point in {} within {} s{}",
            database.escape_debug(),
            self.collection,
            POINT_TIMEOUT.as_secs(),
            reported.map(|why| format!(": {why}")).unwrap_or_default()
        );
        Fault::new(ErrorCode::FailedPrecondition, message)
            .hint("check that its follower is running, and what it reports")
    }
}

/// The end of one database's log.
struct WatchedLog<'a> {
    log: DatabaseLog,
    database: &'a str,
    position: u64,
    last: Option<Segment>,
    is_awaited: bool,
}

impl WatchedLog<'_> {
    /// Returns the time of a point that was made after the request with this number.
    async fn wait_for_point(&mut self, request: u64) -> Result<Timestamp, Fault> {
        self.wait_for(|segment| {
            let points = segment
                .points
                .as_ref()
                .filter(|points| points.request >= request)?;
            Some(points.newest.as_ref()?.time)
        })
        .await
    }

    /// Describes what was unreadable in the last segment, and the databases that no layer had yet.
    fn list_losses(&self) -> impl Iterator<Item = String> {
        let gaps = self.last.iter().flat_map(|segment| &segment.gaps.first);
        gaps.filter_map(|gap| {
            if LogGap::is_unreadable(&gap.reason) {
                return Some(gap.describe_loss(self.database));
            }
            gap.is_new_database().then(|| {
                printable(&format!(
                    "{} is not in this point: {}; create another after the follower's incremental",
                    gap.object, gap.reason
                ))
            })
        })
    }

    async fn wait_for_time(&mut self, time: Timestamp) -> Result<(), Fault> {
        self.wait_for(|segment| (segment.id.until >= time).then_some(()))
            .await
    }

    async fn wait_for<T>(&mut self, find: impl Fn(&Segment) -> Option<T>) -> Result<T, Fault> {
        self.is_awaited = true;
        loop {
            if let Some(found) = self.last.as_ref().and_then(&find) {
                self.is_awaited = false;
                return Ok(found);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
            let listed = self.log.list_from(self.position, None).await?;
            // After a failover, the log does not continue, but starts again at the end of a new layer.
            let newest = listed
                .into_iter()
                .max_by_key(|id| (id.timeline, id.end, id.until));
            let known = self.last.as_ref().map(|segment| segment.id);
            if let Some(id) = newest.filter(|id| Some(*id) != known) {
                self.position = id.end;
                self.last = Some(self.log.segment(&id).await?);
            }
        }
    }
}
