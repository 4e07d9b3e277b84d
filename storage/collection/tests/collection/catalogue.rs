//! Checks that listing a large collection takes requests in proportion to the output.

use holdfast_collection::{Claim, CollectionStore, CollectionUri, StoreProvider, SystemStores};
use holdfast_env::Env;
use holdfast_format::{LayerTotals, Manifest};
use holdfast_store_testing::faulty::{FaultPlan, FaultyStores, Injection, StoreOp};
use holdfast_types::{
    ClusterId, Hlc, JobId, LayerPath, ParentLayer, SourceKind, Target, Timestamp, full_subdir,
    incremental_subdir,
};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Counts the operations on a store.
#[derive(Debug, Default)]
struct Counts(Mutex<BTreeMap<StoreOp, u64>>);

impl Counts {
    /// Returns the counts since the last call.
    fn take(&self) -> BTreeMap<StoreOp, u64> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl FaultPlan for Counts {
    fn next(&self, operation: StoreOp, _: &str) -> Injection {
        *(self.0.lock()).entry(operation).or_default() += 1;
        Injection::NONE
    }
}

struct World {
    store: CollectionStore,
    counts: Arc<Counts>,
    raw: Arc<dyn ObjectStore>,
}

async fn world() -> World {
    let env = Env::system();
    let counts = Arc::<Counts>::default();
    let inner = Arc::new(SystemStores::new(Arc::clone(&env.disk)));
    let provider = FaultyStores::wrap(inner.clone(), counts.clone());
    let uri: CollectionUri = "memory://large".parse().expect("legal");
    let raw = inner.open(&uri).expect("opens");
    let store = CollectionStore::open(&provider, &uri, &env)
        .await
        .expect("opens");
    World { store, counts, raw }
}

fn at(seconds: u64) -> Hlc {
    Hlc::at(Timestamp::from_millis(1_790_000_000_000 + seconds * 1000))
}

fn manifest(path: LayerPath, parent: Option<ParentLayer>, end: Hlc) -> Manifest {
    Manifest {
        cluster: ClusterId([3; 16]),
        job: JobId(end.wall.as_millis()),
        source: "fleet".parse().expect("legal"),
        kind: SourceKind::Mvcc,
        path,
        parent,
        target: Target::Source,
        complete: Vec::new(),
        end,
        history: false,
        revision_start: None,
        members: Vec::new(),
        totals: LayerTotals::default(),
        parts: Vec::new(),
        tiers: Vec::new(),
        options: Default::default(),
    }
}

/// Writes a chain of `layers` layers, an hour apart, with its full at second `start`.
async fn chain(store: &CollectionStore, start: u64, layers: u64) -> String {
    let full = full_subdir(at(start).wall);
    let mut parent: Option<ParentLayer> = None;
    for number in 0..layers {
        let end = at(start + number * 3600);
        let path = match &parent {
            None => LayerPath::full(full.clone()),
            Some(parent) => {
                let own = incremental_subdir(parent.end.wall, end.wall);
                LayerPath::incremental(full.clone(), own)
            }
        };
        let claim = Claim {
            cluster: ClusterId([3; 16]),
            job: JobId(end.wall.as_millis()),
        };
        store.claim(&path, claim).await.expect("free");
        let layer = store
            .commit_layer(&manifest(path.clone(), parent, end))
            .await
            .expect("committed");
        parent = Some(ParentLayer {
            path,
            manifest: layer.digest,
            end,
        });
    }
    full
}

#[tokio::test]
async fn a_list_of_ten_thousand_layers_takes_as_many_requests_as_it_has_pages_and_months() {
    const CHAINS: u64 = 25;
    const LAYERS: u64 = 400;
    let world = world().await;
    for number in 0..CHAINS {
        // Each chain is sixteen days long, and starts when the previous one ends.
        chain(&world.store, number * LAYERS * 3600, LAYERS).await;
    }
    world.counts.take();
    let chains = world.store.summaries().await.expect("listed");
    let counts = world.counts.take();
    assert_eq!(chains.len() as u64, CHAINS);
    assert!(
        chains
            .iter()
            .all(|chain| chain.layers.len() as u64 == LAYERS)
    );
    assert!(chains.windows(2).all(|pair| pair[0].end < pair[1].end));
    // A listing page has a thousand names. 25 chains of 16 days cover 15 months in 3 years.
    let listed = counts.get(&StoreOp::Listed).copied().unwrap_or_default();
    assert_eq!(listed, CHAINS * LAYERS, "{counts:?}");
    let lists = counts.get(&StoreOp::List).copied().unwrap_or_default();
    // One more listing finds the marks of expired chains.
    assert!(lists <= 1 + 1 + 1 + 3 + 15, "{counts:?}");
    for other in [StoreOp::Get, StoreOp::Head] {
        assert_eq!(counts.get(&other), None, "{counts:?}");
    }
}

#[tokio::test]
async fn a_chain_of_four_hundred_layers_takes_a_request_for_each_and_one_for_each_day() {
    let world = world().await;
    let full = chain(&world.store, 0, 400).await;
    world.counts.take();
    let loaded = world.store.load_chain(&full).await.expect("loaded");
    let counts = world.counts.take();
    assert_eq!(loaded.all_layers().count(), 400);
    assert_eq!(counts.get(&StoreOp::Get), Some(&400), "{counts:?}");
    // One request checks whether the chain has expired.
    assert_eq!(counts.get(&StoreOp::Head), Some(&1), "{counts:?}");
    // The days' directories, the list of them, and the index.
    let lists = counts.get(&StoreOp::List).copied().unwrap_or_default();
    assert!(lists <= 18 + 1 + 1, "{counts:?}");
}

#[tokio::test]
async fn what_the_index_lacks_is_found_and_what_is_foreign_is_passed_over() {
    let world = world().await;
    let full = chain(&world.store, 0, 3).await;
    let other = chain(&world.store, 1_000_000, 2).await;
    // A copy that lacks the index of one chain, and has placeholders and foreign objects.
    let index = format!("metadata/index/{}", full.replace('/', ""));
    let mut to_remove = Vec::new();
    let mut listed = world.raw.list(Some(&Path::from(index.as_str())));
    while let Some(meta) = futures::TryStreamExt::try_next(&mut listed)
        .await
        .expect("listed")
    {
        to_remove.push(meta.location);
    }
    assert_eq!(to_remove.len(), 3);
    for at in to_remove {
        world.raw.delete(&at).await.expect("removed");
    }
    for foreign in [
        "metadata/index/README",
        "metadata/index/20260101-000000.00/zz_full",
        "metadata/latest/notes.txt",
        "2026/readme.txt",
        "2026/01/01-000000.00/data/x.hfs",
        "incrementals/other/thing",
    ] {
        let body = "somebody else's".into();
        world
            .raw
            .put(&Path::from(foreign), body)
            .await
            .expect("put");
    }
    let placeholder = format!("{index}/00_full");
    let empty = Vec::new().into();
    world
        .raw
        .put(&Path::from(placeholder), empty)
        .await
        .expect("put");
    let chains = world.store.summaries().await.expect("listed");
    let found: Vec<(&str, usize)> = chains
        .iter()
        .map(|chain| (chain.full.as_str(), chain.layers.len()))
        .collect();
    assert_eq!(found, [(full.as_str(), 3), (other.as_str(), 2)]);
    let fulls = world.store.list_chains().await.expect("listed");
    assert_eq!(fulls.len(), 2);
    let chain = world.store.load_chain(&full).await.expect("loaded");
    assert_eq!(chain.all_layers().count(), 3);
}

#[tokio::test]
async fn a_layer_whose_manifest_was_removed_breaks_the_chain_and_is_named() {
    let world = world().await;
    let full = chain(&world.store, 0, 4).await;
    let layers = world.store.list_layers(&full).await.expect("listed");
    let gone = Path::from(format!("{}/MANIFEST", layers[2]));
    world.raw.delete(&gone).await.expect("removed");
    let chain = world.store.load_chain(&full).await.expect("loaded");
    assert_eq!(chain.layers().count(), 2, "up to the hole");
    let broken: Vec<String> = chain
        .broken()
        .iter()
        .map(|(path, _)| path.to_string())
        .collect();
    assert!(broken.contains(&layers[2].to_string()), "{broken:?}");
}
