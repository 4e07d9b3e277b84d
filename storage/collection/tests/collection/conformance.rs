//! Runs the conformance suite on every store of this build, with and without faults.

use holdfast_collection::{CollectionStore, CollectionUri, StoreProvider, SystemStores};
use holdfast_env::Env;
use holdfast_store_testing::conformance;
use holdfast_store_testing::faulty::{FaultPlan, FaultyStores, Injection, StoreFault, StoreOp};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

fn stores(env: &Env) -> Arc<dyn StoreProvider> {
    Arc::new(SystemStores::new(Arc::clone(&env.disk)))
}

async fn run(uri: &str, plan: Option<Arc<dyn FaultPlan>>, env: &Env) {
    let uri: CollectionUri = uri.parse().expect("a legal URI");
    let mut provider = stores(env);
    let raw = provider.open(&uri).expect("opens");
    if let Some(plan) = plan {
        provider = FaultyStores::wrap(provider, plan);
    }
    let store = CollectionStore::open(&provider, &uri, env)
        .await
        .expect("opens");
    if let Err(violation) = conformance::run(&store, &*raw).await {
        panic!("{violation}");
    }
}

#[tokio::test]
async fn memory_keeps_every_promise() {
    let env = Env::system();
    run("memory://suite", None, &env).await;
}

#[tokio::test]
async fn a_directory_keeps_every_promise() {
    let env = Env::system();
    let directory = tempfile::tempdir().expect("a directory");
    let uri = format!("file://{}/collection", directory.path().display());
    run(&uri, None, &env).await;
}

/// Fails one operation in sixteen with a transient fault, chosen from a seed.
#[derive(Debug)]
struct Sometimes {
    seed: u64,
    count: AtomicU64,
}

impl FaultPlan for Sometimes {
    fn next(&self, operation: StoreOp, _path: &str) -> Injection {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        // splitmix64
        let mut drawn = (self.seed << 32).wrapping_add(count.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        drawn = (drawn ^ (drawn >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        drawn = (drawn ^ (drawn >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        drawn ^= drawn >> 31;
        if !drawn.is_multiple_of(16) {
            return Injection::NONE;
        }
        let fault = match (operation, (drawn >> 8) % 3) {
            (StoreOp::Chunk, 0) => StoreFault::Truncate,
            (StoreOp::Chunk, 1) => StoreFault::Flip(drawn >> 16),
            (StoreOp::Put | StoreOp::Delete, 0 | 1) => StoreFault::LoseAnswer,
            _ => StoreFault::Reject,
        };
        Injection {
            delay: Duration::from_millis((drawn >> 12) % 5),
            fault: Some(fault),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_store_keeps_every_promise_too() {
    let env = Env::system();
    for seed in 0..4 {
        let plan = Arc::new(Sometimes {
            seed,
            count: AtomicU64::new(0),
        });
        run("memory://suite", Some(plan), &env).await;
    }
}
