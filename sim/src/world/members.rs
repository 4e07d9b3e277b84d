//! Members of sources: a store on a simulated disk, served over the simulated network.

use holdfast_mvcc::{Admission, MvccStore, StoreOptions, serve};
use holdfast_types::ByteCount;
use turmoil::Sim;

use super::hosts::Host;

/// The page cache size. It is small, so that a run with a dozen hosts needs little memory.
const CACHE: ByteCount = ByteCount(4 * 1024 * 1024);

/// Adds a member's host.
pub(super) fn start(sim: &mut Sim<'_>, host: &Host, address: &str) {
    let address = address.to_owned();
    let control = host.clone();
    sim.host(host.name(), move || {
        let control = control.clone();
        let address = address.clone();
        async move {
            let env = control.env();
            let options = StoreOptions {
                cache: CACHE,
                ..StoreOptions::default()
            };
            let store = MvccStore::open(env.clone(), "member", options).await?;
            let _serving = serve(&env, &address, store, Admission::KeyHolders).await?;
            std::future::pending().await
        }
    });
}
