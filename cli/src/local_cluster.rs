//! A cluster of one coordinator and one worker that runs inside this process, for one command. It
//! uses the same code as any cluster, so that there is no second, less tested way to back up and
//! restore.

mod open_jobs;
mod pipes;
mod state;
mod unfinished;

pub use state::StateDirectory;
pub(crate) use state::{own_state_home, state_home};

use holdfast_client::{ControlApi, v1};
use holdfast_collection::StoreOptions;
use holdfast_env::{Env, Net};
use holdfast_types::{ErrorCode, Fault, Locality};
use std::sync::Arc;
use std::time::Duration;

use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, follow, report};
use crate::roles::{
    self, CoordinatorRole, RunningCoordinator, RunningWorker, Security, WorkerRole,
};

/// The default number of tasks that the worker runs at once.
pub const SLOTS: u32 = 4;
/// The name of the cluster key file in the state directory.
pub(crate) const KEY_FILE: &str = "cluster.key";
/// The coordinator's subdirectory of the state directory.
const STATE: &str = "coordinator";
/// How long the cluster may take to elect itself.
const CLUSTER_STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between checks of a full disk.
const DISK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the reason after noticing that the coordinator has ended.
const REASON_WITHIN: Duration = Duration::from_secs(1);
/// How long servers may take to release a job's holds after it ends.
const HOLD_RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long servers may take to advance a chain's holds after a backup.
const HOLD_ADVANCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between checks whether they have.
const ADVANCE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The delay before the user is notified of a long wait.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// The interval between polls of a condition that usually holds within a few milliseconds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The interval between polls of a condition that takes long.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A cluster inside this process, for one command.
#[derive(Debug)]
pub struct LocalCluster {
    api: Arc<dyn ControlApi>,
    /// `None` while the nodes are stopped because the disk is full.
    nodes: Option<Nodes>,
    directory: StateDirectory,
    options: LocalOptions,
}

/// The options of its worker.
#[derive(Debug, Clone)]
pub struct LocalOptions {
    pub slots: u32,
    pub pg_tools: Option<String>,
    /// The network that reaches `mvcc` members which need a cluster key.
    pub member_net: Option<Arc<dyn Net>>,
    /// Whether an unfinished job waits until the command has decided to resume it.
    pub pauses_unfinished: bool,
}

/// The coordinator and the worker of a local cluster.
#[derive(Debug)]
struct Nodes {
    coordinator: RunningCoordinator,
    worker: RunningWorker,
}

impl Nodes {
    async fn start(
        env: &Env,
        directory: &StateDirectory,
        options: LocalOptions,
    ) -> Result<Self, Fault> {
        // The user owns this process, and can reach every address without it.
        let env = &Env {
            addresses: holdfast_env::AddressPolicy::refusing([]),
            ..env.clone()
        };
        let key_file = directory.path(KEY_FILE);
        roles::make_key(env, &key_file).await?;
        let env = &pipes::with_pipes(env);
        let coordinator = roles::start_coordinator(
            env,
            CoordinatorRole {
                node: 1,
                listen: pipes::ADDRESS.to_owned(),
                advertise: None,
                data_dir: directory.path(STATE),
                key_file: key_file.clone(),
                security: Security::default(),
                stores: StoreOptions::default(),
                confines_paths: false,
                audit_sink: None,
                alone: true,
                for_good: true,
            },
        )
        .await?;
        // Wait for the leader first, because a worker that finds none backs off before it retries.
        until(env, async || Ok(coordinator.is_leading())).await?;
        if options.pauses_unfinished {
            open_jobs::pause(coordinator.api.as_ref()).await?;
        }
        let worker = roles::start_worker(
            env,
            WorkerRole {
                id: "local".parse()?,
                locality: Locality::default(),
                slots: options.slots,
                coordinators: vec![coordinator.address.clone()],
                key_file,
                // No member has the key that this command has just made.
                security: Security {
                    secure: false,
                    certs_dir: None,
                },
                stores: StoreOptions::default(),
                work_dir: Some(directory.path("work")),
                pg_tools: options.pg_tools,
                member_net: options.member_net,
            },
        )
        .await?;
        Ok(Self {
            coordinator,
            worker,
        })
    }

    async fn stop(self) {
        self.worker.shutdown().await;
        self.coordinator.shutdown().await;
    }
}

impl LocalCluster {
    /// Starts a cluster with temporary state, and waits until it accepts requests.
    pub async fn start(env: &Env) -> Result<Self, Fault> {
        let options = LocalOptions {
            slots: SLOTS,
            pg_tools: None,
            member_net: None,
            pauses_unfinished: false,
        };
        Self::start_in(env, StateDirectory::temporary()?, options).await
    }

    /// Starts a cluster with its state in `directory`, and waits until it accepts requests.
    pub async fn start_in(
        env: &Env,
        directory: StateDirectory,
        options: LocalOptions,
    ) -> Result<Self, Fault> {
        directory.check_space(env).await?;
        let nodes = Box::pin(Nodes::start(env, &directory, options.clone())).await?;
        let cluster = Self {
            api: Arc::clone(&nodes.coordinator.api),
            nodes: Some(nodes),
            directory,
            options: LocalOptions {
                pauses_unfinished: false,
                ..options
            },
        };
        cluster.ready(env).await?;
        Ok(cluster)
    }

    /// Returns the control API.
    pub fn api(&self) -> &dyn ControlApi {
        self.api.as_ref()
    }

    /// The file of its cluster key.
    pub fn key_file(&self) -> String {
        self.directory.path(KEY_FILE)
    }

    /// Returns the tag that distinguishes this cluster's slots and publications on a server from
    /// those of other clusters.
    pub async fn tag(&self, env: &Env) -> Result<String, Fault> {
        let key = roles::read_key(env, &self.key_file()).await?;
        Ok(key.tag())
    }

    /// Registers the source, or updates its members if it already exists.
    pub async fn register(
        &self,
        source: &str,
        kind: String,
        mut members: Vec<v1::Member>,
    ) -> Result<(), Fault> {
        for member in &mut members {
            // The only worker of this process serves every locality.
            member.locality.clear();
        }
        let request = v1::RegisterSourceRequest {
            name: source.to_owned(),
            kind,
            members,
        };
        match self.api().register_source(request.clone()).await {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                self.api().update_source(request).await.map(drop)
            }
            other => other.map(drop),
        }
    }

    /// Follows a job to its end and reports it.
    pub async fn follow(&mut self, context: &Context, job: u64) -> Result<Exit, Fault> {
        let ended = self.follow_to_end(context, job).await?;
        Ok(ended.map_or(Exit::Interrupted, |job| report(context, job)))
    }

    /// Follows a job to its end. The cluster exists only in this process, so Ctrl-C cancels the
    /// job, waits until it is undone and returns `None`. A second Ctrl-C abandons that wait.
    pub async fn follow_to_end(
        &mut self,
        context: &Context,
        job: u64,
    ) -> Result<Option<v1::Job>, Fault> {
        let followed = loop {
            let ended = tokio::select! {
                followed = follow(context, self.api(), job, WaitCondition::Ended) => match followed {
                    Ok(followed) => break followed,
                    Err(fault) => {
                        let reason = tokio::time::timeout(REASON_WITHIN, self.ended()).await;
                        reason.map_err(|_| fault)?
                    }
                },
                ended = self.ended() => ended,
            };
            if !Box::pin(self.start_again(context, ended)).await? {
                return Ok(None);
            }
        };
        if followed.is_some() {
            return Ok(followed);
        }
        context
            .output
            .note("interrupted: rolling back; press Ctrl-C again to skip that");
        self.roll_back(context, job, "interrupted").await?;
        Ok(None)
    }

    /// Cancels a job, and waits until it is undone.
    pub async fn roll_back(&self, context: &Context, job: u64, reason: &str) -> Result<(), Fault> {
        let cancel = v1::ControlJobRequest {
            job,
            verb: "cancel".to_owned(),
            reason: reason.to_owned(),
        };
        self.api().control_job(cancel).await?;
        follow(context, self.api(), job, WaitCondition::Ended).await?;
        Ok(())
    }

    /// Returns the path of a file in the state directory.
    pub fn path(&self, name: &str) -> String {
        self.directory.path(name)
    }

    /// Waits until the coordinator stops serving, and returns the reason.
    async fn ended(&self) -> Fault {
        match &self.nodes {
            Some(nodes) => nodes.coordinator.ended().await,
            None => std::future::pending().await,
        }
    }

    /// Handles the end of the coordinator. If the disk was full, waits for free space and resumes
    /// where it stopped. Returns `false` if the user interrupts the wait.
    async fn start_again(&mut self, context: &Context, ended: Fault) -> Result<bool, Fault> {
        if ended.code != ErrorCode::StorageFull {
            return Err(ended);
        }
        context.output.note(format!(
            "{}; the job resumes automatically when space is available",
            ended.message
        ));
        if let Some(nodes) = self.nodes.take() {
            nodes.stop().await;
        }
        tokio::select! {
            biased;
            () = roles::interrupted() => return Ok(false),
            room = self.room(&context.env) => room?,
        }
        let options = self.options.clone();
        let nodes = Box::pin(Nodes::start(&context.env, &self.directory, options)).await?;
        self.api = Arc::clone(&nodes.coordinator.api);
        self.nodes = Some(nodes);
        self.ready(&context.env).await?;
        Ok(true)
    }

    /// Waits until the disk has enough free space for the state.
    async fn room(&self, env: &Env) -> Result<(), Fault> {
        loop {
            let disk = Arc::clone(&env.disk);
            let at = self.directory.path(STATE);
            let free = env.blocking(move || disk.available(&at)).await;
            let free = free.map_err(|error| {
                let what =
                    format!("cannot determine the free space in the state directory: {error}");
                Fault::unavailable(what)
            })?;
            if free > roles::RESERVE_ALONE {
                return Ok(());
            }
            tokio::time::sleep(DISK_POLL_INTERVAL).await;
        }
    }

    /// Waits until the servers have released or advanced the jobs' holds, or the user interrupts. Returns
    /// whether the state is still needed, for the incrementals of a chain or for an unfinished job.
    pub(crate) async fn wait_for_release(&self, context: &Context) -> Result<bool, Fault> {
        let begun = context.env.clock.monotonic();
        let mut interrupted = std::pin::pin!(roles::interrupted());
        let mut is_notified = false;
        let mut is_given_up = false;
        loop {
            let jobs = self.api().list_jobs(v1::ListJobsRequest::default()).await?;
            let is_over = |job: &v1::Job| job.has_ended();
            if !jobs.jobs.iter().all(is_over) {
                return Ok(true);
            }
            let holds = self.api().cluster_status().await?.holds;
            if !holds.iter().any(v1::Hold::is_releasing) {
                if !is_given_up {
                    tokio::select! {
                        biased;
                        () = interrupted => {}
                        () = self.wait_for_advance(context) => {}
                    }
                }
                return Ok(!holds.is_empty());
            }
            let waited = context.env.clock.monotonic().saturating_sub(begun);
            if is_given_up || waited > HOLD_RELEASE_TIMEOUT {
                context.output.note(
                    "a server has not released the job's replication slot, which holds WAL: run \
                     the same command again when the server is reachable",
                );
                return Ok(true);
            }
            if waited > WAIT_NOTICE_DELAY && !is_notified {
                context.output.note(
                    "waiting for the server to release the job's replication slot, if any; if \
                     you press Ctrl-C, run the same command again later to release the slot",
                );
                is_notified = true;
            }
            let pause = (waited / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
            tokio::select! {
                biased;
                () = &mut interrupted => is_given_up = true,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Gives the servers time to advance the chain's slots. If one stays behind, it holds WAL until the next
    /// incremental, which must decode that WAL again to see whether the server went back in time.
    async fn wait_for_advance(&self, context: &Context) {
        let Some(nodes) = &self.nodes else {
            return;
        };
        let advancing = async {
            while nodes.coordinator.is_advancing_holds() {
                tokio::time::sleep(ADVANCE_POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(HOLD_ADVANCE_TIMEOUT, advancing).await;
        if waited.is_err() {
            context.output.note(
                "the chain's replication slot has not moved yet: it holds this backup's WAL until \
                 the next incremental",
            );
        }
    }

    /// Stops the cluster and returns its state directory.
    pub async fn stop(self) -> StateDirectory {
        if let Some(nodes) = self.nodes {
            nodes.stop().await;
        }
        self.directory
    }

    async fn ready(&self, env: &Env) -> Result<(), Fault> {
        let ready = async || {
            match self.api().cluster_status().await {
                // A retained state still lists the previous process's worker.
                Ok(status) => {
                    Ok(status.leader != 0 && status.workers.iter().any(|worker| worker.connected))
                }
                Err(fault) if fault.is_retryable() => Ok(false),
                Err(fault) => Err(fault),
            }
        };
        until(env, ready).await
    }
}

/// Polls until a condition on the cluster holds.
async fn until(
    env: &Env,
    mut is_so: impl AsyncFnMut() -> Result<bool, Fault>,
) -> Result<(), Fault> {
    let deadline = env.clock.monotonic() + CLUSTER_STARTUP_TIMEOUT;
    while !is_so().await? {
        if env.clock.monotonic() > deadline {
            return Err(Fault::unavailable(
                "the cluster inside this process did not come up",
            ));
        }
        tokio::time::sleep(MIN_POLL_INTERVAL).await;
    }
    Ok(())
}
