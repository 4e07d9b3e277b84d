//! The leader's address and the stores, for a fake worker.

use super::Trio;
use holdfast_collection::StoreProvider;
use holdfast_env::Env;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct TestHost {
    pub(crate) env: Env,
    pub(crate) address: String,
    pub(crate) stores: Arc<dyn StoreProvider>,
}

impl TestHost {
    /// Returns the host for one node of a three-node cluster.
    pub(crate) fn of(trio: &Trio, node: u64) -> Self {
        Self {
            env: trio.env.clone(),
            address: trio.nodes[&node].address().to_owned(),
            stores: Arc::clone(&trio.stores),
        }
    }
}
