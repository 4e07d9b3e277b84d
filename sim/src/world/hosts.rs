//! What the driver keeps of a host across its lives.

use holdfast_env::Env;
use holdfast_env_testing::MemoryDisk;
use holdfast_node::ClusterKey;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use crate::mutant::Mutant;
use crate::sim_env::{Lag, Skew};
use crate::store::{HostStores, SimStore};

/// Bytes left on a disk that is nearly full.
const LEFT_ON_FULL_DISK: u64 = 8 * 1024 * 1024;

/// The state behind [`Host`].
struct HostState {
    name: String,
    seed: u64,
    life: Cell<u64>,
    skew: Skew,
    lag: Lag,
    disk: RefCell<MemoryDisk>,
    stores: RefCell<Arc<HostStores>>,
    sim_store: SimStore,
    mutant: Option<Mutant>,
    key: ClusterKey,
}

/// A host, whatever runs on it. Clones share it.
#[derive(Clone)]
pub(super) struct Host(Rc<HostState>);

impl Host {
    /// A host with an empty disk.
    pub(super) fn new(
        name: &str,
        seed: u64,
        sim_store: &SimStore,
        mutant: Option<Mutant>,
        key: &ClusterKey,
    ) -> Self {
        Self(Rc::new(HostState {
            name: name.to_owned(),
            seed,
            life: Cell::new(0),
            skew: Skew::default(),
            lag: Lag::default(),
            disk: RefCell::new(MemoryDisk::new()),
            stores: RefCell::new(sim_store.provider(name)),
            sim_store: sim_store.clone(),
            mutant,
            key: key.clone(),
        }))
    }

    /// The cluster key in its key file.
    pub(super) fn key(&self) -> &ClusterKey {
        &self.0.key
    }

    /// Its name.
    pub(super) fn name(&self) -> &str {
        &self.0.name
    }

    /// The promise that its world breaks.
    pub(super) fn mutant(&self) -> Option<Mutant> {
        self.0.mutant
    }

    /// Which life it is in.
    pub(super) fn life(&self) -> u64 {
        self.0.life.get()
    }

    /// The seed of its present life's randomness.
    pub(super) fn seed(&self) -> u64 {
        self.0
            .seed
            .wrapping_add(self.life().wrapping_mul(0x9e37_79b9))
    }

    /// How wrong its wall clock is.
    pub(super) fn skew(&self) -> &Skew {
        &self.0.skew
    }

    /// How slow its disk is.
    pub(super) fn lag(&self) -> &Lag {
        &self.0.lag
    }

    /// Its disk, as its present life sees it.
    pub(super) fn disk(&self) -> MemoryDisk {
        self.0.disk.borrow().clone()
    }

    /// The object store, as its present life sees it.
    pub(super) fn stores(&self) -> Arc<HostStores> {
        Arc::clone(&self.0.stores.borrow())
    }

    /// The outside, as its present life sees it.
    pub(super) fn env(&self) -> Env {
        super::outside(self)
    }

    /// Leaves its disk nearly no room, or all the room there is. What is left is less than processes reserve, and more than they need to
    /// refuse work in good order.
    pub(super) fn fill(&self, full: bool) {
        let disk = self.disk();
        disk.set_capacity(if full {
            disk.used() + LEFT_ON_FULL_DISK
        } else {
            u64::MAX
        });
    }

    /// Ends its present life, and its disk with it.
    pub(super) fn lose_disk(&self, seed: u64) {
        self.crash(seed);
        *self.0.disk.borrow_mut() = MemoryDisk::new();
    }

    /// Ends its present life: nothing of it reaches the disk or the store any more, and what the disk had not synced is lost in part.
    pub(super) fn crash(&self, seed: u64) {
        self.0.life.set(self.life() + 1);
        let disk = self.disk().crash(seed);
        *self.0.disk.borrow_mut() = disk;
        self.stores().crash();
        *self.0.stores.borrow_mut() = self.0.sim_store.provider(&self.0.name);
    }
}
