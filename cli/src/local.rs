//! What a command needs of a cluster, in this process and for as long as the command. It is the same code that a cluster
//! runs, with one coordinator and one worker, so that there is no second, less tested way to back up and restore.

mod pipes;
mod state;

pub(crate) use state::StateDirectory;

use holdfast_client::{ControlApi, v1};
use holdfast_collection::StoreOptions;
use holdfast_env::{Env, Net};
use holdfast_types::{ErrorCode, Fault, JobState, Locality};
use std::sync::Arc;
use std::time::Duration;

use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, follow, report, state_of};
use crate::roles::{
    self, CoordinatorRole, RunningCoordinator, RunningWorker, Security, WorkerRole,
};

/// Tasks that the one worker does at once, unless told otherwise.
pub(crate) const SLOTS: u32 = 4;
/// Its cluster key, in the directory.
pub(crate) const KEY_FILE: &str = "cluster.key";
/// Where its coordinator keeps its state, in the directory.
const STATE: &str = "coordinator";
/// How long the cluster may take to elect itself.
const COMES_UP_WITHIN: Duration = Duration::from_secs(20);
/// How often a disk that was full is looked at.
const ROOM_PAUSE: Duration = Duration::from_secs(1);
/// How long the reason of an end may take to be known after it is noticed.
const REASON_WITHIN: Duration = Duration::from_secs(1);
/// How long servers may take to let go of what a job held, after its end.
const LETS_GO_WITHIN: Duration = Duration::from_secs(60);
/// When the user is told that this takes a while.
const TELLS_AFTER: Duration = Duration::from_secs(2);
/// Between two looks at whether something has come about.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// A cluster inside this process, for one command.
#[derive(Debug)]
pub(crate) struct LocalCluster {
    api: Arc<dyn ControlApi>,
    /// `None` while there is no room for them.
    nodes: Option<Nodes>,
    directory: StateDirectory,
    options: LocalOptions,
}

/// The options of its worker.
#[derive(Debug, Clone)]
pub(crate) struct LocalOptions {
    pub(crate) slots: u32,
    pub(crate) pg_tools: Option<String>,
    /// The network that reaches `mvcc` members which need a cluster key.
    pub(crate) member_net: Option<Arc<dyn Net>>,
}

/// What it consists of.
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
                audit_sink: None,
                alone: true,
                for_good: true,
            },
        )
        .await?;
        // A worker that meets no leader waits before it tries again.
        until(env, async || Ok(coordinator.is_leading())).await?;
        let worker = roles::start_worker(
            env,
            WorkerRole {
                id: "local".parse()?,
                locality: Locality::default(),
                slots: options.slots,
                coordinators: vec![coordinator.address.clone()],
                key_file,
                security: Security::default(),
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
    /// Starts one that leaves nothing behind, and waits until it takes requests.
    pub(crate) async fn start(env: &Env) -> Result<Self, Fault> {
        let options = LocalOptions {
            slots: SLOTS,
            pg_tools: None,
            member_net: None,
        };
        Self::start_in(env, StateDirectory::temporary()?, options).await
    }

    /// Starts one with its state in a directory, and waits until it takes requests.
    pub(crate) async fn start_in(
        env: &Env,
        directory: StateDirectory,
        options: LocalOptions,
    ) -> Result<Self, Fault> {
        let nodes = Box::pin(Nodes::start(env, &directory, options.clone())).await?;
        let cluster = Self {
            api: Arc::clone(&nodes.coordinator.api),
            nodes: Some(nodes),
            directory,
            options,
        };
        cluster.ready(env).await?;
        Ok(cluster)
    }

    /// What can be asked of it.
    pub(crate) fn api(&self) -> &dyn ControlApi {
        self.api.as_ref()
    }

    /// The file of its cluster key.
    pub(crate) fn key_file(&self) -> String {
        self.directory.path(KEY_FILE)
    }

    /// What tells its slots and publications on a server from those of other clusters.
    pub(crate) async fn tag(&self, env: &Env) -> Result<String, Fault> {
        let key = roles::read_key(env, &self.key_file()).await?;
        Ok(key.tag())
    }

    /// Registers its source, or tells it where the members are now.
    pub(crate) async fn register(
        &self,
        source: &str,
        kind: String,
        mut members: Vec<v1::Member>,
    ) -> Result<(), Fault> {
        for member in &mut members {
            // The one worker of this process stands in for those of every locality.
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

    /// The job that an earlier process with this state did not bring to its end. One that was being undone is undone now, and is none.
    pub(crate) async fn unfinished(&self, context: &Context) -> Result<Option<u64>, Fault> {
        let request = v1::ListJobsRequest {
            all: true,
            ..v1::ListJobsRequest::default()
        };
        let jobs = self.api().list_jobs(request).await?.jobs;
        let mut unfinished = None;
        for job in jobs {
            match state_of(&job) {
                Some(state) if state.is_terminal() => {}
                Some(JobState::Pending | JobState::Running) => unfinished = Some(job.id),
                Some(JobState::Paused | JobState::PauseRequested) => {
                    let resume = v1::ControlJobRequest {
                        job: job.id,
                        verb: "resume".to_owned(),
                        reason: String::new(),
                    };
                    self.api().control_job(resume).await?;
                    unfinished = Some(job.id);
                }
                _ => {
                    follow(context, self.api(), job.id, WaitCondition::Ended).await?;
                }
            }
        }
        Ok(unfinished)
    }

    /// Follows a job of it to its end and reports it.
    pub(crate) async fn follow(&mut self, context: &Context, job: u64) -> Result<Exit, Fault> {
        let ended = self.follow_to_end(context, job).await?;
        Ok(ended.map_or(Exit::Interrupted, |job| report(context, job)))
    }

    /// Follows a job of it to its end. This process is all there is of the cluster, so Ctrl-C cancels the job and waits until what it made is undone
    /// (`None`); a second one gives that up too.
    pub(crate) async fn follow_to_end(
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
            .note("interrupted: undoing what was done, Ctrl-C again to leave it");
        let cancel = v1::ControlJobRequest {
            job,
            verb: "cancel".to_owned(),
            reason: "interrupted".to_owned(),
        };
        self.api().control_job(cancel).await?;
        follow(context, self.api(), job, WaitCondition::Ended).await?;
        Ok(None)
    }

    /// Waits until its coordinator can serve no more, and tells why.
    async fn ended(&self) -> Fault {
        match &self.nodes {
            Some(nodes) => nodes.coordinator.ended().await,
            None => std::future::pending().await,
        }
    }

    /// Its coordinator has ended. If that was for want of room, everything goes on where it stopped as soon as there is some; `false` if the user
    /// does not wait for that.
    async fn start_again(&mut self, context: &Context, ended: Fault) -> Result<bool, Fault> {
        if ended.code != ErrorCode::StorageFull {
            return Err(ended);
        }
        context.output.note(format!(
            "{}; the job goes on by itself as soon as there is room",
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

    /// Waits until there is room for its state.
    async fn room(&self, env: &Env) -> Result<(), Fault> {
        loop {
            let (disk, at) = (Arc::clone(&env.disk), self.directory.path(STATE));
            let free = env.blocking(move || disk.available(&at)).await;
            let free = free.map_err(|error| {
                let what = format!("cannot tell the free space of the state: {error}");
                Fault::new(ErrorCode::Unavailable, what)
            })?;
            if free > roles::RESERVE_ALONE {
                return Ok(());
            }
            tokio::time::sleep(ROOM_PAUSE).await;
        }
    }

    /// Waits until servers have let go of what jobs held, or the user waits no more. Whether the state is needed: for the incrementals of a
    /// chain, or because a job is not over.
    pub(crate) async fn settle(&self, context: &Context) -> Result<bool, Fault> {
        let begun = context.env.clock.monotonic();
        let mut interrupted = std::pin::pin!(roles::interrupted());
        let (mut is_told, mut is_given_up) = (false, false);
        loop {
            let jobs = self.api().list_jobs(v1::ListJobsRequest::default()).await?;
            let is_over = |job: &v1::Job| state_of(job).is_some_and(JobState::is_terminal);
            if !jobs.jobs.iter().all(is_over) {
                return Ok(true);
            }
            let holds = self.api().cluster_status().await?.holds;
            if !holds.iter().any(|hold| hold.state == "releasing") {
                return Ok(!holds.is_empty());
            }
            let waited = context.env.clock.monotonic().saturating_sub(begun);
            if is_given_up || waited > LETS_GO_WITHIN {
                context.output.note(
                    "a server did not let go of what the job held: run the same command again when it can be reached",
                );
                return Ok(true);
            }
            if waited > TELLS_AFTER && !is_told {
                context.output.note(
                    "waiting for the server to let go of what the job held; Ctrl-C leaves that to the same command, run again",
                );
                is_told = true;
            }
            tokio::select! {
                biased;
                () = &mut interrupted => is_given_up = true,
                () = tokio::time::sleep(LOOK_AGAIN) => {}
            }
        }
    }

    /// Ends it; its directory is what is left.
    pub(crate) async fn stop(self) -> StateDirectory {
        if let Some(nodes) = self.nodes {
            nodes.stop().await;
        }
        self.directory
    }

    async fn ready(&self, env: &Env) -> Result<(), Fault> {
        let ready = async || {
            match self.api().cluster_status().await {
                // A state that was kept knows the worker of the process before.
                Ok(status) => {
                    Ok(status.leader != 0 && status.workers.iter().any(|it| it.connected))
                }
                Err(fault) if fault.is_retryable() => Ok(false),
                Err(fault) => Err(fault),
            }
        };
        until(env, ready).await
    }
}

/// Waits until the cluster is so far.
async fn until(
    env: &Env,
    mut is_so: impl AsyncFnMut() -> Result<bool, Fault>,
) -> Result<(), Fault> {
    let deadline = env.clock.monotonic() + COMES_UP_WITHIN;
    while !is_so().await? {
        if env.clock.monotonic() > deadline {
            return Err(Fault::new(
                ErrorCode::Unavailable,
                "the cluster inside this process did not come up",
            ));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(())
}
