//! The simulated implementation of [`holdfast_env::Env`], a process's view of the outside world.

mod clock;
mod compute;
mod entropy;
mod net;
mod traced;

pub(crate) use clock::{SimClock, Skew};
pub(crate) use compute::{Lag, SimCompute};
pub(crate) use entropy::SeededEntropy;

use holdfast_env::{Disk, Env};
use holdfast_node::{ClusterKey, Tls};
use net::SimNet;
use std::sync::Arc;
use traced::Traced;

/// Creates the environment for one incarnation of a host, from its start to its crash.
pub(crate) fn env(
    host: &str,
    seed: u64,
    skew: &Skew,
    lag: &Lag,
    disk: Arc<dyn Disk>,
    key: &ClusterKey,
) -> Env {
    let env = Env {
        clock: Arc::new(SimClock::new(skew.clone())),
        entropy: Arc::new(SeededEntropy::new(seed)),
        net: Arc::new(SimNet::new(host)),
        disk,
        compute: Arc::new(SimCompute::new(lag.clone())),
        addresses: holdfast_env::AddressPolicy::default(),
        paths: holdfast_env::PathPolicy::default(),
    };
    let net = Arc::new(Traced {
        host: host.to_owned(),
        inner: Tls::of_key(&env, key).net(),
    });
    Env { net, ..env }
}
