//! A coordinator in a temporary directory, and workers that the test controls.

mod fake_worker;
mod host;
mod log;
mod trio;

pub(crate) use fake_worker::{FakeWorker, WorkerBehaviour};
pub(crate) use host::TestHost;
pub(crate) use log::{AHEAD, BARE, LOOSE};
pub(crate) use trio::Trio;

use holdfast_client::ControlApi;
use holdfast_collection::{StoreProvider, SystemStores};
use holdfast_coordinator::{
    Bootstrap, Coordinator, CoordinatorConfig, CoordinatorHandle, ViolationHook,
};
use holdfast_env::Env;
use holdfast_node::{ClusterKey, Tls};
use holdfast_proto::v1;
use holdfast_raft::RaftConfig;
use holdfast_types::NodeId;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for each step of a test.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// One coordinator with its collections in memory.
pub(crate) struct Scene {
    pub(crate) handle: CoordinatorHandle,
    pub(crate) api: Coordinator,
    pub(crate) env: Env,
    pub(crate) stores: Arc<dyn StoreProvider>,
    pub(crate) directory: tempfile::TempDir,
}

pub(crate) fn cluster_key() -> ClusterKey {
    ClusterKey::from_bytes(&[7; 32])
}

/// The environment of a process that has the cluster key.
pub(crate) fn node_env() -> Env {
    Tls::of_key(&Env::system(), &cluster_key()).env()
}

pub(crate) fn config(directory: &Path, node: u64) -> CoordinatorConfig {
    let data_dir = directory.join(format!("node-{node}"));
    let mut raft = RaftConfig::new(NodeId(node), data_dir.display().to_string(), "");
    raft.heartbeat = Duration::from_millis(50);
    raft.election_min = Duration::from_millis(200);
    raft.election_max = Duration::from_millis(400);
    raft.disk_reserve = 0;
    let mut config = CoordinatorConfig::new(raft, "127.0.0.1:0", cluster_key());
    config.lease_margin = Duration::from_millis(200);
    config.effect_backoff_first = Duration::from_millis(20);
    config.effect_backoff_most = Duration::from_millis(200);
    config.io_timeout = Duration::from_secs(1);
    config.hold_look_every = Duration::from_millis(100);
    config.check_invariants = true;
    config.on_violation = ViolationHook::new(|violations| panic!("{violations:?}"));
    config
}

impl Scene {
    /// Lists the chains of a collection, including their backups.
    pub(crate) async fn chains(&self, collection: &str) -> Vec<v1::Chain> {
        let request = v1::ListBackupsRequest {
            collection: collection.to_owned(),
            backups: true,
            revisions: true,
            options: true,
        };
        self.api.list_backups(request).await.expect("listed").chains
    }

    /// Starts a single-node cluster with short leases and one source, `bank`, whose members are in
    /// the given localities.
    pub(crate) async fn start(localities: &[&str]) -> Self {
        let stores = Arc::new(SystemStores::new(Env::system().disk));
        Self::start_with(localities, stores).await
    }

    /// Like `start`, with the given stores.
    pub(crate) async fn start_with(localities: &[&str], stores: Arc<dyn StoreProvider>) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let env = node_env();
        let mut config = config(directory.path(), 1);
        config.bootstrap = Bootstrap::Init(Vec::new());
        let handle = Coordinator::start(config, env.clone(), Arc::clone(&stores))
            .await
            .expect("a coordinator");
        let api = handle.api();
        let scene = Self {
            handle,
            api,
            env,
            stores,
            directory,
        };
        scene.leading().await;
        scene.set("lease_ttl_ms", 500).await;
        scene.set("task_backoff_ms", 50).await;
        scene
            .api
            .register_source(source("bank", localities))
            .await
            .expect("registered");
        scene
    }

    /// Restarts the node, as if its process had restarted.
    pub(crate) async fn restart(self) -> Self {
        let Self {
            handle,
            env,
            stores,
            directory,
            ..
        } = self;
        handle.shutdown().await;
        let handle = Coordinator::start(
            config(directory.path(), 1),
            env.clone(),
            Arc::clone(&stores),
        )
        .await
        .expect("a coordinator");
        let scene = Self {
            api: handle.api(),
            handle,
            env,
            stores,
            directory,
        };
        scene.leading().await;
        scene
    }

    pub(crate) async fn leading(&self) {
        until("the node is in office", || async {
            self.handle.is_leading().then_some(())
        })
        .await;
    }

    pub(crate) async fn set(&self, name: &str, value: u64) {
        self.api.set_setting(name, value).await.expect("a setting");
    }

    pub(crate) async fn submit(&self, request: v1::SubmitBackupRequest) -> u64 {
        self.api.submit_backup(request).await.expect("accepted").job
    }

    pub(crate) async fn job(&self, job: u64) -> v1::Job {
        self.api.get_job(job).await.expect("a job")
    }

    /// Waits until a job is in a state.
    pub(crate) async fn job_in(&self, job: u64, state: &str) -> v1::Job {
        until(&format!("job {job} is {state}"), || async {
            let job = self.job(job).await;
            (job.state == state).then_some(job)
        })
        .await
    }

    pub(crate) async fn control(&self, job: u64, verb: &str) -> v1::ControlJobResponse {
        let request = v1::ControlJobRequest {
            job,
            verb: verb.into(),
            reason: String::new(),
        };
        self.api.control_job(request).await.expect(verb)
    }

    /// Returns the host that workers connect to.
    pub(crate) fn place(&self) -> TestHost {
        TestHost {
            env: self.env.clone(),
            address: self.handle.address().to_owned(),
            stores: Arc::clone(&self.stores),
        }
    }

    pub(crate) async fn worker(
        &self,
        id: &str,
        locality: &str,
        behaviour: WorkerBehaviour,
    ) -> FakeWorker {
        FakeWorker::join(&self.place(), id, 1, locality, behaviour)
            .await
            .expect("taken on")
    }
}

pub(crate) fn source(name: &str, localities: &[&str]) -> v1::RegisterSourceRequest {
    v1::RegisterSourceRequest {
        name: name.into(),
        kind: "mvcc".into(),
        members: localities
            .iter()
            .enumerate()
            .map(|(index, locality)| v1::Member {
                name: format!("m{}", index + 1),
                locality: (*locality).into(),
                address: "127.0.0.1:1".into(),
                ..v1::Member::default()
            })
            .collect(),
    }
}

pub(crate) fn full() -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        source: "bank".into(),
        into: "memory://vault".into(),
        layer: Some(v1::submit_backup_request::Layer::Full(true)),
        ..v1::SubmitBackupRequest::default()
    }
}

pub(crate) fn incremental() -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        layer: Some(v1::submit_backup_request::Layer::AppendToLatest(true)),
        ..full()
    }
}

/// Builds a request to drop a hold unless it is in use.
pub(crate) fn give_up(hold: u64) -> v1::DropHoldRequest {
    v1::DropHoldRequest { hold, force: false }
}

/// Polls until `ask` returns a value.
pub(crate) async fn until<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut ask: impl FnMut() -> F,
) -> T {
    let asking = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    match tokio::time::timeout(PATIENCE, asking).await {
        Ok(answer) => answer,
        Err(_) => panic!("not within {PATIENCE:?}: {what}"),
    }
}

/// Runs a test on a single-threaded runtime, as a process runs its actors.
pub(crate) fn play<F: Future<Output = ()>>(scene: F) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    tokio::task::LocalSet::new().block_on(&runtime, scene);
}
