//! Starting the roles of a process. Front-end commands see only `ControlApi`; this is where the
//! binary is wired together.

mod audit_log;
mod key_file;
mod security;
mod signals;
mod sources;

pub use audit_log::audit_sink;
pub(crate) use key_file::warn_of_public_key;
pub use key_file::{make_key, read_key};
pub(crate) use security::require_loopback;
pub use security::{Security, keyed_net};
pub(crate) use signals::outlast_hangup;
pub use signals::{interrupted, terminated};

use holdfast_client::{ControlApi, Logins};
use holdfast_collection::{StoreOptions, SystemStores};
use holdfast_console::ConsoleServer;
use holdfast_coordinator::{
    AuditSink, Bootstrap, Coordinator, CoordinatorConfig, CoordinatorHandle, LogSyncs, RaftConfig,
};
use holdfast_env::{Env, Net};
use holdfast_metrics::MetricsServer;
use holdfast_mvcc::{Admission, MvccStore, ServeHandle, serve};
use holdfast_node::{ClusterKey, Tls};
use holdfast_notify::NetworkTransport;
use holdfast_sql::{SqlOptions, SqlServer};
use holdfast_types::{Fault, Locality, Millis, NodeId, WorkerId};
use holdfast_worker::{Worker, WorkerConfig, WorkerHandle};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

use self::sources::Sources;

/// The minimum election timeout of a node that will never have peers.
const SINGLE_NODE_ELECTION_TIMEOUT: Duration = Duration::from_millis(40);
/// The free bytes below which such a node accepts no new work. It needs few, because its log is
/// short.
pub(crate) const RESERVE_ALONE: u64 = 8 << 20;
/// The bytes of log entries after which such a node takes a snapshot. Every command of a chain
/// starts by replaying the entries since the last one.
const SNAPSHOT_BYTES_ALONE: u64 = 1 << 20;

/// The startup report of a process. With `--json` it is the first line of stdout.
#[derive(Debug, Serialize, Deserialize)]
pub struct StartedView {
    /// The listen address, if any.
    pub address: Option<String>,
    /// The SQL listen address, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sql_address: Option<String>,
    /// The address of the Prometheus endpoint, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_address: Option<String>,
    /// The address of the web console, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_address: Option<String>,
}

/// A coordinator to start.
#[derive(Debug)]
pub struct CoordinatorRole {
    pub node: u64,
    pub listen: String,
    /// The advertised address. `None` uses the listen address.
    pub advertise: Option<String>,
    pub data_dir: String,
    pub key_file: String,
    pub security: Security,
    /// The restrictions on store access.
    pub stores: StoreOptions,
    /// Whether requests may name only the local paths that the processes allow.
    pub confines_paths: bool,
    /// Where it also writes its audit entries.
    pub audit_sink: Option<AuditSink>,
    /// Whether this is a single-node cluster, which initialises itself.
    pub alone: bool,
    /// Whether no other process will ever connect, so that there is no leader to wait for.
    pub for_good: bool,
}

/// A worker to start.
#[derive(Debug)]
pub struct WorkerRole {
    pub id: WorkerId,
    pub locality: Locality,
    pub slots: u32,
    pub coordinators: Vec<String>,
    pub key_file: String,
    pub security: Security,
    /// The restrictions on store access.
    pub stores: StoreOptions,
    /// The directory for data that does not fit in memory. `None` uses one below the system's
    /// temporary directory.
    pub work_dir: Option<String>,
    /// The directory to search first for PostgreSQL's programs.
    pub pg_tools: Option<String>,
    /// The network that reaches `mvcc` members, if they have another key than the worker.
    pub member_net: Option<Arc<dyn Net>>,
}

/// A member of the embedded store to serve.
#[derive(Debug)]
pub struct MemberRole {
    pub directory: String,
    pub listen: String,
    /// Without a key, the member has no TLS, and serves everybody.
    pub key_file: Option<String>,
    pub security: Security,
    /// How long history is kept. `None` uses the store's own setting.
    pub time_to_live: Option<Millis>,
}

/// A running coordinator.
#[derive(Debug)]
pub struct RunningCoordinator {
    /// The listen address.
    pub address: String,
    /// The control API, called directly without the network.
    pub api: Arc<dyn ControlApi>,
    /// Lets in the callers of the SQL port, the metrics port and the console.
    logins: Arc<dyn Logins>,
    tls: Tls,
    handle: CoordinatorHandle,
}

impl RunningCoordinator {
    /// Returns whether this coordinator is the leader and accepts workers.
    pub fn is_leading(&self) -> bool {
        self.handle.is_leading()
    }

    /// Returns whether a server has yet to advance a chain's hold.
    pub fn is_advancing_holds(&self) -> bool {
        self.handle.is_advancing_holds()
    }

    /// Waits until the coordinator stops serving, and returns the reason.
    pub async fn ended(&self) -> Fault {
        self.handle.ended().await
    }

    /// Shuts the coordinator down gracefully.
    pub async fn shutdown(self) {
        self.handle.shutdown().await;
    }
}

/// A running worker.
#[derive(Debug)]
pub struct RunningWorker(WorkerHandle);

impl RunningWorker {
    /// Waits until the worker has ended. An error gives the reason why it may not continue.
    pub async fn ended(&self) -> Result<(), Fault> {
        self.0.ended().await
    }

    /// Shuts the worker down gracefully and returns its leases.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

/// Creates a directory that is private to the process's user.
pub(crate) async fn make_directory(env: &Env, path: &str) -> Result<(), Fault> {
    let disk = Arc::clone(&env.disk);
    let directory = path.to_owned();
    env.blocking(move || disk.create_dir_all(&directory))
        .await
        .map_err(|error| Fault::unavailable(format!("cannot make directory {path}: {error}")))
}

/// Starts a coordinator.
pub async fn start_coordinator(
    env: &Env,
    role: CoordinatorRole,
) -> Result<RunningCoordinator, Fault> {
    let key = read_key(env, &role.key_file).await?;
    let advertise = role.advertise.unwrap_or_default();
    let tls = role
        .security
        .tls(env, &key, &[&role.listen, &advertise])
        .await?;
    let mut raft = RaftConfig::new(NodeId(role.node), role.data_dir, advertise);
    if role.for_good {
        raft.election_min = SINGLE_NODE_ELECTION_TIMEOUT;
        raft.election_max = 2 * SINGLE_NODE_ELECTION_TIMEOUT;
        raft.heartbeat = SINGLE_NODE_ELECTION_TIMEOUT / 2;
        raft.disk_reserve = RESERVE_ALONE;
        raft.snapshot_bytes = SNAPSHOT_BYTES_ALONE;
        // No follower needs older entries.
        raft.kept_entries = 0;
        raft.log_syncs = LogSyncs::Once;
    }
    let mut config = CoordinatorConfig::new(raft, role.listen, key);
    config.allows_lone_followers = !role.for_good;
    config.is_short_lived = role.for_good;
    config.reflection = !role.for_good;
    let account = std::env::var("USER")
        .unwrap_or_else(|_| format!("uid {}", rustix::process::geteuid().as_raw()));
    config.local_caller = format!("{account}, without a cluster");
    config.secure = role.security.secure;
    config.confines_paths = role.confines_paths;
    config.audit_sink = role.audit_sink;
    config.notification_transport = Some(Arc::new(NetworkTransport::new(env.clone())));
    if role.alone {
        config.bootstrap = Bootstrap::Init(Vec::new());
    }
    let stores = Arc::new(SystemStores::with_options(env, role.stores));
    let handle = Coordinator::start(config, tls.env(), stores).await?;
    Ok(RunningCoordinator {
        address: handle.address().to_owned(),
        api: Arc::new(handle.api()),
        logins: Arc::new(handle.api()),
        tls,
        handle,
    })
}

/// Listens for SQL on behalf of a coordinator.
pub(crate) async fn start_sql(
    env: &Env,
    options: SqlOptions,
    coordinator: &RunningCoordinator,
) -> Result<SqlServer, Fault> {
    let tls = Some(coordinator.tls.clone());
    let options = SqlOptions { tls, ..options };
    SqlServer::start(options, env.clone(), Arc::clone(&coordinator.logins)).await
}

/// Serves a coordinator's metrics to Prometheus.
pub(crate) async fn start_metrics(
    env: &Env,
    listen: &str,
    coordinator: &RunningCoordinator,
) -> Result<MetricsServer, Fault> {
    let env = Env {
        net: coordinator.tls.http_net(),
        ..env.clone()
    };
    MetricsServer::start(listen, env, Arc::clone(&coordinator.logins)).await
}

/// Serves the web console on behalf of a coordinator.
pub(crate) async fn start_console(
    env: &Env,
    listen: &str,
    coordinator: &RunningCoordinator,
) -> Result<ConsoleServer, Fault> {
    let env = Env {
        net: coordinator.tls.http_net(),
        ..env.clone()
    };
    ConsoleServer::start(listen, env, Arc::clone(&coordinator.logins)).await
}

/// Starts a worker.
pub async fn start_worker(env: &Env, role: WorkerRole) -> Result<RunningWorker, Fault> {
    let key = read_key(env, &role.key_file).await?;
    let work_dir = role.work_dir.unwrap_or_else(|| temporary(&key, &role.id));
    let tls = role.security.tls(env, &key, &[]).await?;
    let members = role
        .member_net
        .unwrap_or_else(|| role.security.member_net(&tls));
    let sources = Sources::new(env, members, key.clone(), work_dir.clone(), role.pg_tools);
    let sources = Arc::new(sources.await);
    let mut config = WorkerConfig::new(role.id, role.coordinators, key);
    config.locality = role.locality;
    config.slots = role.slots;
    config.scratch_dir = work_dir;
    // Tests shorten these times, so that their logs get packs and their servers become idle.
    let delay = std::env::var("HOLDFAST_FOLLOWER_DELAY_SECONDS").ok();
    if let Some(seconds) = delay.and_then(|text| text.parse().ok()) {
        config.pack_span = Duration::from_secs(seconds);
        config.idle_after = config.pack_span;
    }
    let stores = Arc::new(SystemStores::with_options(env, role.stores));
    Worker::start(config, tls.env(), sources, stores).map(RunningWorker)
}

/// Returns a worker's default scratch directory. It is unique to the worker, and stays the same
/// after a restart, which empties it.
fn temporary(key: &ClusterKey, worker: &WorkerId) -> String {
    let directory = std::env::temp_dir();
    let directory = directory.to_string_lossy();
    format!("{directory}/holdfast-{}-{worker}", key.tag())
}

/// A running member of the embedded store.
#[derive(Debug)]
pub struct RunningMember(ServeHandle);

impl RunningMember {
    /// Returns the listen address.
    pub fn address(&self) -> String {
        self.0.address().to_owned()
    }

    /// Shuts the member down gracefully.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

/// Serves a member of the embedded store.
pub async fn start_member(env: &Env, role: MemberRole) -> Result<RunningMember, Fault> {
    let admission = if role.key_file.is_some() && role.security.secure {
        Admission::KeyHolders
    } else {
        Admission::Everybody
    };
    let mut serving = env.clone();
    if let Some(path) = &role.key_file {
        let key = read_key(env, path).await?;
        let tls = role.security.tls(env, &key, &[&role.listen]).await?;
        serving = tls.env();
    }
    let store = MvccStore::open(
        env.clone(),
        &role.directory,
        holdfast_mvcc::StoreOptions::default(),
    )
    .await?;
    if let Some(ttl) = role.time_to_live {
        store.set_time_to_live(ttl).await?;
    }
    let served = serve(&serving, &role.listen, store, admission).await?;
    Ok(RunningMember(served))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn what_a_process_makes_is_for_its_user_alone() {
        let env = Env::system();
        let directory = tempfile::tempdir().expect("a directory");
        let state = directory.path().join("state/of-job");
        let key = state.join("cluster.key");
        let text = |path: &std::path::Path| path.to_str().expect("UTF-8").to_owned();
        let made = make_directory(&env, &text(&state)).await;
        made.expect("a directory");
        make_key(&env, &text(&key)).await.expect("a key");
        for (path, expected) in [(state, 0o700), (key, 0o600)] {
            let metadata = std::fs::metadata(&path).expect("it is there");
            let mode = metadata.permissions().mode() & 0o777;
            assert_eq!(mode, expected, "{}: {mode:o}", path.display());
        }
    }
}
