//! Creates and lists named points.

use futures::future::try_join_all;
use holdfast_collection::CollectionStore;
use holdfast_proto::v1;
use holdfast_types::{Fault, JobSpec, LogGap, PointName, SourceName, Timestamp, printable};
use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::Core;
use crate::followed_chain::{FollowedChain, LOOK_INTERVAL, WatchedLog};
use crate::location::Collection;
use crate::read_keys::ReadKeys;
use crate::submit::catch_up;

/// The longest wait for a point. It ends before the call's own time limit.
const POINT_TIMEOUT: Duration = Duration::from_secs(50);
/// The interval between two looks for a newer chain.
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(3);

/// A new point, and the tables that it lacks.
struct CreatedPoint {
    point: v1::NamedPoint,
    problems: Vec<String>,
}

pub(super) async fn create(
    core: &Core,
    request: v1::CreatePointRequest,
) -> Result<v1::NamedPoints, Fault> {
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
                () = chain.wait_for_end(core) => Ok(None),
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
    let chains = FollowedChain::open_own(core, |spec| spec.source == *source).await?;
    if chains.is_empty() {
        return Err(not_followed(&format!("source {source}")));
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
    /// Waits until no job of this cluster follows the chain.
    async fn wait_for_end(&self, core: &Core) {
        while self.read_follower(core, |_| ()).is_some() {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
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
        let (time, problems) = self.make_point(core).await?;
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
    async fn make_point(&self, core: &Core) -> Result<(Timestamp, BTreeSet<String>), Fault> {
        let layer = self.load_last_layer(core).await?;
        if !layer.kind.is_logged() {
            let message = format!("a source of kind {} has no complete points", layer.kind);
            return Err(
                Fault::unsupported(message).hint("its log restores every time: note the time")
            );
        }
        let what = format!("creating a point in {}", self.collection);
        let mut logs = core.bounded(&what, self.open_logs(&layer)).await?;
        let request = self.request_point(core).await?;
        let mut point_time = None;
        let waiting = async {
            let times = logs
                .iter_mut()
                .map(|log| wait_for(log, move |log| log.find_point(request)));
            let time = try_join_all(times).await?.into_iter().max();
            let time = time.ok_or_else(|| not_followed(&self.collection))?;
            point_time = Some(time);
            let reached = move |log: &WatchedLog| log.until().filter(|until| *until >= time);
            try_join_all(logs.iter_mut().map(|log| wait_for(log, reached))).await?;
            Ok::<_, Fault>(time)
        };
        let Ok(time) = tokio::time::timeout(POINT_TIMEOUT, waiting).await else {
            let is_late =
                |log: &&WatchedLog| log.find_point(request).is_none() || log.until() < point_time;
            let late = logs.iter().find(is_late);
            return Err(self.explain_timeout(core, late));
        };
        Ok((time?, logs.iter().flat_map(list_losses).collect()))
    }

    fn explain_timeout(&self, core: &Core, late: Option<&WatchedLog>) -> Fault {
        let database = late.map_or("", |log| &log.name);
        let reported = late.and_then(|log| self.find_hindrance(core, log));
        let message = format!(
            "database {} got no complete point in {} within {} s{}",
            database.escape_debug(),
            self.collection,
            POINT_TIMEOUT.as_secs(),
            reported.map(|why| format!(": {why}")).unwrap_or_default()
        );
        Fault::precondition(message).hint("check that its follower is running, and what it reports")
    }
}

async fn wait_for(
    log: &mut WatchedLog,
    find_time: impl Fn(&WatchedLog) -> Option<Timestamp>,
) -> Result<Timestamp, Fault> {
    loop {
        if let Some(time) = find_time(log) {
            return Ok(time);
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
        log.refresh().await?;
    }
}

/// Describes what was unreadable in a log's last segment, and the databases that no layer had yet.
fn list_losses(log: &WatchedLog) -> impl Iterator<Item = String> {
    let gaps = log.last.iter().flat_map(|segment| &segment.gaps.first);
    gaps.filter_map(|gap| {
        if LogGap::is_unreadable(&gap.reason) {
            return Some(gap.describe_loss(&log.name));
        }
        gap.is_new_database().then(|| {
            printable(&format!(
                "{} is not in this point: {}; create another after the follower's incremental",
                gap.object, gap.reason
            ))
        })
    })
}
