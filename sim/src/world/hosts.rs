//! The driver's state for a host, which survives the host's crashes.

use holdfast_env::Env;
use holdfast_env_testing::MemoryDisk;
use holdfast_node::ClusterKey;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use crate::mutant::Mutant;
use crate::sim_env::{Lag, Skew};
use crate::store::{HostStores, SimStore};

/// The free space on a nearly full disk, in bytes.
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

/// A simulated host of any role. Clones share its state.
#[derive(Clone)]
pub(super) struct Host(Rc<HostState>);

impl Host {
    /// Creates a host with an empty disk.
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

    pub(super) fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the run's mutant, if any.
    pub(super) fn mutant(&self) -> Option<Mutant> {
        self.0.mutant
    }

    /// Returns the number of the current incarnation.
    pub(super) fn life(&self) -> u64 {
        self.0.life.get()
    }

    /// Returns the entropy seed of the current incarnation.
    pub(super) fn seed(&self) -> u64 {
        self.0
            .seed
            .wrapping_add(self.life().wrapping_mul(0x9e37_79b9))
    }

    /// Returns the wall clock's skew.
    pub(super) fn skew(&self) -> &Skew {
        &self.0.skew
    }

    /// Returns the disk's latency.
    pub(super) fn lag(&self) -> &Lag {
        &self.0.lag
    }

    /// Returns the disk of the current incarnation.
    pub(super) fn disk(&self) -> MemoryDisk {
        self.0.disk.borrow().clone()
    }

    /// Returns the store access of the current incarnation.
    pub(super) fn stores(&self) -> Arc<HostStores> {
        Arc::clone(&self.0.stores.borrow())
    }

    /// Returns the environment of the current incarnation.
    pub(super) fn env(&self) -> Env {
        super::outside(self)
    }

    /// Makes the disk nearly full, or unlimited. The space left is less than the processes reserve,
    /// but enough for them to reject work cleanly.
    pub(super) fn fill(&self, full: bool) {
        let disk = self.disk();
        disk.set_capacity(if full {
            disk.used() + LEFT_ON_FULL_DISK
        } else {
            u64::MAX
        });
    }

    /// Crashes the host and replaces its disk with an empty one.
    pub(super) fn lose_disk(&self, seed: u64) {
        self.crash(seed);
        *self.0.disk.borrow_mut() = MemoryDisk::new();
    }

    /// Ends the current incarnation. It can no longer reach the disk or the store, and some
    /// unsynced writes are lost.
    pub(super) fn crash(&self, seed: u64) {
        self.0.life.set(self.life() + 1);
        let disk = self.disk().crash(seed);
        *self.0.disk.borrow_mut() = disk;
        self.stores().crash();
        *self.0.stores.borrow_mut() = self.0.sim_store.provider(&self.0.name);
    }
}
