//! TLS 1.3 for everything that speaks gRPC: coordinators, workers, `mvcc` members and clients.
//!
//! Every holder of the cluster key derives the same certificate authority from it, and issues
//! itself a short-lived certificate in memory. Certificates from files can be used besides.
//! [`Tls::net`] wraps a [`Net`], so the code above it sees only sockets and the peer's identity.

mod authority;
mod errors;
mod files;
mod front_ends;
mod info;
mod net;
mod own_authority;
mod pem_file;
mod settings;
mod socket;
#[cfg(test)]
mod tests;

pub use authority::authority_of;
pub use front_ends::{client_identity, presented_authority};
pub use info::CertificateInfo;
pub use own_authority::{NewCertificate, OwnAuthority};

use holdfast_env::{Env, Net};
use holdfast_types::{Fault, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::ClusterKey;
use files::CertificateBytes;
use net::TlsNet;
use settings::ConnectionSettings;

/// The common name in the certificate of a process of the cluster. Any other names a user.
pub const NODE_USER: &str = "node";

/// The time between two checks for changed files.
const RELOAD_EVERY: Duration = Duration::from_secs(2);
/// The time between two warnings that a certificate expires.
const WARN_EVERY: Duration = Duration::from_secs(60 * 60);
/// The age, in milliseconds, at which a process replaces the certificate that it issued itself.
const RENEW_AFTER: u64 = 60 * 60 * 1000;

/// Where a process or client takes its certificates and its trusted authorities from.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// The cluster key. Its holder is a [`holdfast_env::Identity::Node`].
    pub key: Option<ClusterKey>,
    /// A directory with `ca.crt` and certificates, named as CockroachDB names them.
    pub certs_dir: Option<String>,
    /// The user whose `client.<user>.crt` in `certs_dir` is shown. `None` takes `node.crt`.
    pub user: Option<String>,
    /// A file with further authorities that may sign the certificates of servers.
    pub ca_file: Option<String>,
    /// The same, as the content of such a file.
    pub ca_pem: Option<String>,
    /// Host names and addresses for the certificate that the process issues itself. Only other
    /// programs' clients need them. Those of the loopback interface are always included.
    pub hosts: Vec<String>,
}

/// The certificates of one process, kept current. Clones share them.
#[derive(Clone)]
pub struct Tls(Arc<TlsState>);

struct TlsState {
    env: Env,
    options: TlsOptions,
    current: Mutex<Current>,
    /// Increases whenever an authority loses its trust. Older connections then end.
    generation: AtomicU64,
}

/// The settings for new connections, and their inputs.
struct Current {
    settings: Arc<ConnectionSettings>,
    files: CertificateBytes,
    /// The id of each cluster key that the settings were derived from.
    keys: Vec<String>,
    issued_at: Timestamp,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the files and issues the process's own certificate. Changed files take effect within
    /// seconds, for as long as a clone or a [`Tls::net`] exists.
    ///
    /// # Errors
    /// A file is missing or unusable, or the options name no authority to trust.
    pub async fn start(env: &Env, options: TlsOptions) -> Result<Self, Fault> {
        let files = CertificateBytes::read(env, &options).await?;
        let has_files = options.certs_dir.is_some() || options.ca_file.is_some();
        let tls = Self::with_files(env, options, files)?;
        if let Some(key) = (tls.0.options.key.clone()).filter(|key| !key.origin().is_empty()) {
            tokio::spawn(reload_key(Arc::downgrade(&tls.0), key));
        }
        if has_files {
            tokio::spawn(reload_files(Arc::downgrade(&tls.0)));
        }
        Ok(tls)
    }

    /// Uses the cluster key alone.
    #[must_use]
    pub fn of_key(env: &Env, key: &ClusterKey) -> Self {
        let options = TlsOptions {
            key: Some(key.clone()),
            ..TlsOptions::default()
        };
        Self::with_files(env, options, CertificateBytes::default())
            .expect("every cluster key yields an authority and a certificate")
    }

    fn with_files(env: &Env, options: TlsOptions, files: CertificateBytes) -> Result<Self, Fault> {
        Ok(Self(Arc::new(TlsState {
            current: Mutex::new(Current::new(env, &options, files)?),
            env: env.clone(),
            options,
            generation: AtomicU64::new(0),
        })))
    }

    /// Returns the network with TLS on top.
    ///
    /// Its listeners accept both TLS and plaintext, and record the peer's identity: each service
    /// decides whom it serves. Its outgoing connections always use TLS.
    #[must_use]
    pub fn net(&self) -> Arc<dyn Net> {
        Arc::new(TlsNet::new(self.clone()))
    }

    /// Like [`Tls::net`], but also reaches the `mvcc` members on loopback that run without a key.
    #[must_use]
    pub fn net_with_keyless_members(&self) -> Arc<dyn Net> {
        Arc::new(TlsNet::accepting_keyless(self.clone()))
    }

    /// Returns the environment with [`Tls::net`] as its network.
    #[must_use]
    pub fn env(&self) -> Env {
        Env {
            net: self.net(),
            ..self.0.env.clone()
        }
    }

    /// Returns the settings for a new connection, and their generation.
    fn settings(&self) -> (Arc<ConnectionSettings>, u64) {
        let shared = &self.0;
        let mut current = shared.lock();
        // A clock that was set back also makes the certificate invalid.
        let age = (shared.env.clock.now().as_millis()).abs_diff(current.issued_at.as_millis());
        if age >= RENEW_AFTER || current.keys != key_ids(&shared.options) {
            let files = current.files.clone();
            if let Err(fault) = shared.replace(&mut current, files) {
                tracing::warn!(%fault, "cannot renew this process's certificate");
            }
        }
        (Arc::clone(&current.settings), self.generation())
    }

    /// Returns a number that increases whenever an authority loses its trust.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Relaxed)
    }
}

impl TlsState {
    fn lock(&self) -> MutexGuard<'_, Current> {
        self.current.lock()
    }

    fn replace(&self, current: &mut Current, files: CertificateBytes) -> Result<(), Fault> {
        let next = Current::new(&self.env, &self.options, files)?;
        if !next.settings.trusts_all_of(&current.settings) {
            self.generation.fetch_add(1, Ordering::Relaxed);
        }
        *current = next;
        Ok(())
    }

    /// Reads the files again. Returns whether they have changed.
    async fn reload(&self) -> Result<bool, Fault> {
        let files = CertificateBytes::read(&self.env, &self.options).await?;
        let mut current = self.lock();
        let has_changed = current.files != files;
        if has_changed {
            self.replace(&mut current, files)?;
        }
        Ok(has_changed)
    }
}

impl Current {
    fn new(env: &Env, options: &TlsOptions, files: CertificateBytes) -> Result<Self, Fault> {
        Ok(Self {
            keys: key_ids(options),
            issued_at: env.clock.now(),
            settings: Arc::new(ConnectionSettings::new(env, options, &files)?),
            files,
        })
    }
}

fn key_ids(options: &TlsOptions) -> Vec<String> {
    let files = options.key.iter().map(ClusterKey::file);
    files.flat_map(|file| file.trusted_ids()).collect()
}

/// Reloads the key file until the process has no more use for it. While it is unusable, the
/// previous keys stay in use.
async fn reload_key(shared: Weak<TlsState>, key: ClusterKey) {
    let mut last_error = None;
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let Some(tls) = shared.upgrade().map(Tls) else {
            return;
        };
        let env = &tls.0.env;
        let reloading = key.clone();
        let disk = Arc::clone(&env.disk);
        let reloaded = env.blocking(move || reloading.reload(disk.as_ref())).await;
        match &reloaded {
            Ok(true) => {
                // Ends the connections that a dropped key may have opened.
                tls.settings();
                let file = key.file();
                tracing::info!(revision = file.revision(), keys = ?file.keys(), "key file reloaded");
            }
            Err(fault) if last_error.as_ref() != Some(fault) => {
                tracing::warn!(%fault, "cannot reload the key file; the previous keys stay in use");
            }
            _ => {}
        }
        last_error = reloaded.err();
    }
}

/// Reloads the files until the process has no more use for them. While they are unusable, for
/// example halfway through a copy, the previous certificates stay in use.
async fn reload_files(shared: Weak<TlsState>) {
    let mut last_error = None;
    let mut next_warning = Duration::ZERO;
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let reloaded = shared.reload().await;
        match &reloaded {
            Ok(true) => tracing::info!("certificates reloaded"),
            Err(fault) if last_error.as_ref() != Some(fault) => {
                tracing::warn!(%fault, "cannot reload the certificates; the previous ones stay in use");
            }
            _ => {}
        }
        let clock = &shared.env.clock;
        if reloaded == Ok(true) || clock.monotonic() >= next_warning {
            shared.lock().files.warn_of_expiry(clock.now());
            next_warning = clock.monotonic() + WARN_EVERY;
        }
        last_error = reloaded.err();
    }
}
