//! A benchmark's cluster: real processes on loopback, in a directory that is removed afterwards.

use holdfast_client::{ClientOptions, ControlApi, GrpcClient, v1};
use holdfast_types::{ErrorCode, Fault, JobState};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

use super::process::{ANY_PORT, Process};
use super::scratch;
use holdfast_cli::context::Context;
use holdfast_cli::follow::{WaitCondition, follow};
use holdfast_cli::output::Output;
use holdfast_cli::roles;

/// How long the cluster may take to elect a leader.
const CLUSTER_STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between polls of the cluster's status.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The source that is backed up.
pub(super) const SOURCE: &str = "from";

/// The processes of a benchmark's cluster. Dropping it kills everything.
#[derive(Debug)]
pub(super) struct BenchCluster {
    pub(super) coordinators: Vec<Process>,
    pub(super) api: GrpcClient,
    key_file: String,
    /// Declared last, so that it is removed after the processes are killed.
    directory: TempDir,
}

impl BenchCluster {
    /// Starts the coordinators and waits until they have a leader.
    pub(super) async fn start(
        context: &Context,
        coordinators: u64,
        parent: Option<String>,
    ) -> Result<Self, Fault> {
        let directory = scratch(parent)?;
        let key_file = text(&directory.path().join("cluster.key"));
        roles::make_key(&context.env, &key_file).await?;
        let mut processes = Vec::new();
        for node in 1..=coordinators {
            let name = coordinator_name(node);
            let data = text(&directory.path().join(&name));
            let node = node.to_string();
            let arguments = [
                "start",
                "--role",
                "coordinator",
                "--node-id",
                &node,
                "--listen",
                ANY_PORT,
                "--data-dir",
                &data,
                "--key-file",
                &key_file,
            ];
            processes.push(Process::start(&name, directory.path(), &arguments).await?);
        }
        let addresses: Vec<String> = processes.iter().map(|p| p.address().to_owned()).collect();
        let mut env = context.env.clone();
        env.net = roles::keyed_net(&env, &key_file).await?;
        let api = GrpcClient::new(env, &addresses, ClientOptions::default())?;
        let members = (1..)
            .zip(&addresses)
            .map(|(node, address)| v1::MemberAddress {
                node,
                address: address.clone(),
            })
            .collect();
        api.init_cluster(v1::InitClusterRequest {
            members,
            secure: true,
        })
        .await?;
        let cluster = Self {
            coordinators: processes,
            api,
            key_file,
            directory,
        };
        cluster.until(context, |status| status.leader != 0).await?;
        Ok(cluster)
    }

    /// Returns the directory that contains all of the cluster's files.
    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of the cluster key file.
    pub(super) fn key_file(&self) -> &str {
        &self.key_file
    }

    /// Returns the directory of a coordinator's log.
    pub(super) fn coordinator_directory(&self, node: u64) -> std::path::PathBuf {
        self.directory().join(coordinator_name(node))
    }

    /// Returns the addresses of all coordinators.
    pub(super) fn addresses(&self) -> Vec<String> {
        let addresses = self.coordinators.iter().map(Process::address);
        addresses.map(ToOwned::to_owned).collect()
    }

    /// Returns the index of the leader.
    pub(super) async fn leader(&self) -> Result<usize, Fault> {
        let leader = self.api.cluster_status().await?.leader;
        Ok(usize::try_from(leader.saturating_sub(1)).unwrap_or_default())
    }

    /// Returns the collection URI of the subdirectory `name`.
    pub(super) fn collection(&self, name: &str) -> String {
        format!("file://{}", self.directory().join(name).display())
    }

    /// Starts a member of the embedded store, in the subdirectory `name`.
    pub(super) async fn start_member(&self, name: &str) -> Result<Process, Fault> {
        let data = text(&self.directory().join(name));
        let arguments = [
            "mvcc",
            "serve",
            "--data-dir",
            &data,
            "--listen",
            ANY_PORT,
            "--key-file",
            &self.key_file,
        ];
        Process::start(name, self.directory(), &arguments).await
    }

    /// Starts a worker, and waits until the leader lists it.
    pub(super) async fn start_worker(
        &self,
        context: &Context,
        name: &str,
        slots: u32,
    ) -> Result<Process, Fault> {
        let join = self.addresses().join(",");
        let slots = slots.to_string();
        let arguments = [
            "start",
            "--role",
            "worker",
            "--worker-id",
            name,
            "--slots",
            &slots,
            "--join",
            &join,
            "--key-file",
            &self.key_file,
        ];
        let worker = Process::start(name, self.directory(), &arguments).await?;
        self.until(context, |status| {
            status.workers.iter().any(|worker| worker.id == name)
        })
        .await?;
        Ok(worker)
    }

    /// Registers a source.
    pub(super) async fn register(
        &self,
        name: &str,
        members: impl Iterator<Item = (String, String)>,
    ) -> Result<(), Fault> {
        let request = source_request(name, members);
        self.api.register_source(request).await.map(drop)
    }

    /// Submits a full backup of [`SOURCE`] and returns the job's id.
    pub(super) async fn backup(&self, collection: &str) -> Result<u64, Fault> {
        let request = backup_request(collection);
        Ok(self.api.submit_backup(request).await?.job)
    }

    /// Waits for a job to succeed. Prints nothing, because there may be many jobs.
    pub(super) async fn succeeded(&self, context: &Context, job: u64) -> Result<v1::Job, Fault> {
        let mut silent = context.clone();
        silent.output = Output::new(true);
        succeeded(&silent, &self.api, job).await
    }

    async fn until(
        &self,
        context: &Context,
        wanted: impl Fn(&v1::ClusterStatusResponse) -> bool,
    ) -> Result<(), Fault> {
        let deadline = context.env.clock.monotonic() + CLUSTER_STARTUP_TIMEOUT;
        while !wanted(&self.api.cluster_status().await?) {
            if context.env.clock.monotonic() > deadline {
                return Err(Fault::unavailable("the bench's cluster did not come up"));
            }
            tokio::time::sleep(STATUS_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns the request that registers a source with these members: names and addresses.
pub(super) fn source_request(
    name: &str,
    members: impl Iterator<Item = (String, String)>,
) -> v1::RegisterSourceRequest {
    let members = members.map(|(name, address)| v1::Member {
        name,
        address,
        ..v1::Member::default()
    });
    v1::RegisterSourceRequest {
        name: name.to_owned(),
        kind: "mvcc".to_owned(),
        members: members.collect(),
    }
}

/// Returns the request for a full backup of [`SOURCE`].
pub(super) fn backup_request(collection: &str) -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        source: SOURCE.to_owned(),
        into: collection.to_owned(),
        layer: Some(v1::submit_backup_request::Layer::Full(true)),
        ..v1::SubmitBackupRequest::default()
    }
}

/// Follows a job until it ends, and fails unless it succeeded.
pub(super) async fn succeeded(
    context: &Context,
    api: &dyn ControlApi,
    job: u64,
) -> Result<v1::Job, Fault> {
    match follow(context, api, job, WaitCondition::Ended).await? {
        Some(job) if job.is_in(JobState::Succeeded) => Ok(job),
        Some(job) => {
            let why = job.error.map(|fault| fault.message).unwrap_or_default();
            Err(Fault::internal(format!(
                "job {} is {}: {why}",
                job.id, job.state
            )))
        }
        None => Err(Fault::new(
            ErrorCode::Cancelled,
            "the bench was interrupted",
        )),
    }
}

fn coordinator_name(node: u64) -> String {
    format!("coordinator-{node}")
}

pub(super) fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
