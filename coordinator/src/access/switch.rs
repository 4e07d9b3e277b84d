//! Applies the setting `require_authentication` on a coordinator.

use holdfast_env::Env;
use holdfast_ledger::{Action, Ledger, Setting};
use holdfast_types::Fault;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::CoordinatorConfig;
use crate::core::Core;
use crate::plaintext;

/// The time between two checks of the ledger.
const CHECK_EVERY: Duration = Duration::from_millis(250);

impl Core {
    /// Whether callers without credentials are refused.
    pub(crate) fn requires_authentication(&self) -> bool {
        self.config.secure
            || self.access.required_before.load(Ordering::Relaxed)
            || self.replica.read(is_on)
    }

    /// Whether anybody on another machine may do everything here.
    pub(crate) fn is_open(&self) -> bool {
        self.access.beyond_loopback && !self.requires_authentication()
    }
}

/// Whether the setting is on.
pub(crate) fn is_on(ledger: &Ledger) -> bool {
    ledger.settings().get(Setting::RequireAuthentication) != 0
}

/// Changes the setting, if that leaves the cluster in the state that the caller expects.
pub(crate) async fn set(core: &Core, value: u64) -> Result<(), Fault> {
    if value == 0 && core.config.secure {
        let message = "this coordinator runs with --secure, so it always requires authentication";
        return Err(
            Fault::precondition(message).hint("restart every coordinator without --secure first")
        );
    }
    core.replica.await_upgrade().await?;
    if value == 1 && !core.replica.read(plaintext::all_have_tls) {
        let message = "a worker of release 0.1.0 is listed, and it cannot authenticate";
        return Err(Fault::precondition(message)
            .hint("upgrade it, or remove it with `holdfast worker remove`"));
    }
    propose(core, value).await
}

async fn propose(core: &Core, value: u64) -> Result<(), Fault> {
    let name = Setting::RequireAuthentication.name().to_owned();
    core.replica.make(Action::SetSetting { name, value }).await
}

/// A file that exists while the setting is on. After a restart, the ledger shows the setting only
/// once the log is applied again.
fn marker(config: &CoordinatorConfig) -> String {
    format!("{}/authentication-required", config.raft.data_dir)
}

/// Whether the setting was on before the restart.
pub(crate) async fn recall(config: &CoordinatorConfig, env: &Env) -> bool {
    let disk = Arc::clone(&env.disk);
    let path = marker(config);
    let exists = env.blocking(move || disk.exists(&path)).await;
    exists.unwrap_or(true)
}

/// Keeps the marker in step with the setting. With `--secure`, first turns the setting on.
pub(super) async fn follow(core: Arc<Core>) {
    let required_before = &core.access.required_before;
    let mut marked = required_before.load(Ordering::Relaxed);
    let mut must_turn_on = core.config.secure;
    loop {
        if required_before.load(Ordering::Relaxed) {
            let caught_up = core.replica.linearizable().await;
            if caught_up.is_ok() {
                required_before.store(false, Ordering::Relaxed);
            }
        }
        if must_turn_on && core.replica.is_upgraded() {
            if core.replica.read(is_on) {
                must_turn_on = false;
            } else {
                let proposed = propose(&core, 1).await;
                must_turn_on = proposed.is_err();
            }
        }
        let required = required_before.load(Ordering::Relaxed) || core.replica.read(is_on);
        if required != marked {
            let disk = Arc::clone(&core.env.disk);
            let path = marker(&core.config);
            let writing = core.env.blocking(move || {
                if required {
                    disk.write_atomically(&path, b"")
                } else {
                    disk.remove(&path)
                }
            });
            match writing.await {
                Ok(()) => marked = required,
                Err(error) => tracing::debug!(%error, "cannot record require_authentication"),
            }
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
