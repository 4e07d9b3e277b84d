//! Ends the plaintext traffic that a rolling upgrade from release 0.1.0 needs.
//!
//! Release 0.1.0 has no TLS. A coordinator therefore allows plaintext until the ledger shows that
//! no process runs that release. From then on it refuses plaintext, also after a restart.

use holdfast_env::Env;
use holdfast_ledger::Ledger;
use holdfast_types::WorkerId;
use std::sync::Arc;
use std::time::Duration;

use crate::access::switch;
use crate::config::CoordinatorConfig;
use crate::core::Core;

/// The release without TLS, as its workers report it.
const RELEASE_WITHOUT_TLS: &str = "0.1.0";
/// The lowest command level of a coordinator with TLS.
const LEVEL_WITH_TLS: u32 = 1;
/// The time between two checks of the ledger.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// A file that records the end of plaintext. After a restart, the ledger shows it only once the
/// log is applied again.
fn marker(config: &CoordinatorConfig) -> String {
    format!("{}/tls-only", config.raft.data_dir)
}

/// Refuses plaintext if this node did so before its restart, or runs with `--secure`.
pub(crate) async fn recall(config: &CoordinatorConfig, env: &Env) {
    let disk = Arc::clone(&env.disk);
    let path = marker(config);
    // A directory that cannot be read stops the start anyway.
    if config.secure
        || env
            .blocking(move || disk.exists(&path))
            .await
            .unwrap_or(true)
    {
        config.plaintext.refuse();
    }
}

/// Waits until every process has TLS, and then refuses plaintext.
pub(crate) async fn end_after_upgrade(core: Arc<Core>) {
    // Without TLS anybody could pose as a coordinator, so requiring authentication also ends
    // plaintext traffic.
    while !core
        .replica
        .read(|ledger| all_have_tls(ledger) || switch::is_on(ledger))
    {
        let pause = tokio::time::sleep(CHECK_EVERY);
        if core.closing.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
    core.config.plaintext.refuse();
    let disk = Arc::clone(&core.env.disk);
    let path = marker(&core.config);
    let writing = core.env.blocking(move || {
        if disk.exists(&path)? {
            Ok(())
        } else {
            disk.write_atomically(&path, b"")
        }
    });
    if let Err(error) = writing.await {
        tracing::warn!(%error, "cannot record that the cluster requires TLS");
    }
}

pub(crate) fn all_have_tls(ledger: &Ledger) -> bool {
    ledger.command_level() >= LEVEL_WITH_TLS && worker_of_first_release(ledger).is_none()
}

/// Returns a worker of release 0.1.0. Missing workers count too: they may come back with the
/// release that they had.
pub(crate) fn worker_of_first_release(ledger: &Ledger) -> Option<&WorkerId> {
    let mut workers = ledger.workers();
    let found = workers.find(|worker| worker.version == RELEASE_WITHOUT_TLS);
    found.map(|worker| &worker.id)
}
