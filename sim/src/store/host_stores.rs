//! Store access for one incarnation of a host.

use holdfast_collection::{CollectionUri, StoreProvider};
use holdfast_store_testing::faulty::{FaultPlan, FaultyStore, Injection, StoreFault, StoreOp};
use holdfast_types::Fault;
use object_store::ObjectStore;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::SimStore;
use super::bucket::Bucket;
use crate::trace;

/// Opens stores for one incarnation of a host. After [`HostStores::crash`], its requests no longer
/// reach the store.
#[derive(Debug)]
pub(crate) struct HostStores {
    pub(super) sim_store: SimStore,
    pub(super) host: String,
    pub(super) alive: Arc<AtomicBool>,
}

impl HostStores {
    /// Ends this incarnation's access.
    pub(crate) fn crash(&self) {
        self.alive.store(false, Ordering::Relaxed);
    }
}

impl StoreProvider for HostStores {
    fn open(&self, uri: &CollectionUri) -> Result<Arc<dyn ObjectStore>, Fault> {
        let place = uri.place().to_owned();
        let objects = Arc::clone(
            self.sim_store
                .lock()
                .buckets
                .entry(place.clone())
                .or_default(),
        );
        let bucket = Bucket {
            objects,
            place,
            sim_store: self.sim_store.clone(),
            host: self.host.clone(),
        };
        let way = HostFaults {
            sim_store: self.sim_store.clone(),
            alive: Arc::clone(&self.alive),
        };
        Ok(Arc::new(FaultyStore::new(Arc::new(bucket), Arc::new(way))))
    }
}

/// The faults between one incarnation of a host and the store.
#[derive(Debug)]
struct HostFaults {
    sim_store: SimStore,
    alive: Arc<AtomicBool>,
}

impl FaultPlan for HostFaults {
    fn next(&self, operation: StoreOp, path: &str) -> Injection {
        if !self.alive.load(Ordering::Relaxed) {
            return Injection {
                delay: Duration::ZERO,
                fault: Some(StoreFault::Reject),
            };
        }
        let mut shared = self.sim_store.lock();
        if operation == StoreOp::Put && (path.contains("/data/") || path.contains("log/")) {
            let now = trace::now();
            shared.begun.entry(path.to_owned()).or_insert(now);
        }
        let (injection, class) = shared.draw(operation, path);
        if let Some(class) = class {
            *shared.injected.entry(class).or_default() += 1;
        }
        injection
    }
}
