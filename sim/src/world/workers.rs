//! The worker hosts, one for each zone of a region.

use holdfast_worker::{Worker, WorkerConfig};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use turmoil::Sim;

use super::hosts::Host;
use crate::model::{ModelFactory, ModelServer};
use crate::places::{coordinator_addresses, locality};
use crate::trace;

/// The number of concurrent tasks per worker.
const SLOTS: u32 = 2;

/// The time that a pack of segments covers. It is short, so that most logs have both forms.
const PACK_SPAN: Duration = Duration::from_secs(8);

/// The capacity of a worker's spool in bytes. A few seconds of an outage fill it.
const SPOOL_BYTES: u64 = 64 << 10;

/// The delay before a worker that exited is restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Adds a worker's host.
pub(super) fn start(
    sim: &mut Sim<'_>,
    (region, zone): (&str, &str),
    host: &Host,
    coordinators: u64,
    servers: &BTreeMap<String, ModelServer>,
) {
    let id = host
        .name()
        .parse()
        .expect("a host name is a valid worker name");
    let mut config = WorkerConfig::new(id, coordinator_addresses(coordinators), host.key().clone());
    config.locality = locality(&format!("region={region},zone={zone}"));
    config.slots = SLOTS;
    config.spool_bytes = SPOOL_BYTES;
    config.pack_span = PACK_SPAN;
    config.idle_after = Duration::ZERO;
    let control = host.clone();
    let servers = servers.clone();
    sim.host(host.name(), move || {
        let control = control.clone();
        let config = config.clone();
        let servers = servers.clone();
        async move {
            loop {
                let env = control.env();
                let factory = Arc::new(ModelFactory::new(
                    env.clone(),
                    servers.clone(),
                    control.mutant(),
                ));
                let worker = Worker::start(config.clone(), env, factory, control.stores())?;
                if let Err(fault) = worker.ended().await {
                    trace::event(control.name(), format_args!("worker ended: {fault}"));
                }
                // Restart the process, as a supervisor would.
                tokio::time::sleep(RESTART_PAUSE).await;
            }
        }
    });
}
