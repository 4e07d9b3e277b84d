//! Runs a job on a PostgreSQL server without a cluster, with one coordinator and one worker in this
//! process. The state outlives the process, so the same command resumes where a killed one stopped.

mod typed_request;

use holdfast_client::v1;
use holdfast_postgres_local::server_address::{ProcessEnvironment, ServerAddress, resolve};
use holdfast_postgres_local::{OpenServer, PasswordPrompt};
use holdfast_types::{Fault, MemberName, SourceName};

use crate::args::{MemberAddress, OneShotArgs, RawAddress, ReplicaChoice};
use crate::context::Context;
use crate::exit::Exit;
use crate::local_cluster::{KEY_FILE, LocalCluster, LocalOptions, StateDirectory};
use crate::{password, roles};

pub use typed_request::TypedRequest;

/// The source name of a local job, if no server provides one.
pub(crate) const LOCAL_SOURCE: &str = "local";

/// The number of task slots in addition to the streams. It keeps all streams busy while one task is
/// being stored and committed, or prepared.
const EXTRA_TASK_SLOTS: u32 = 1;

/// Runs one job without a standing cluster.
#[derive(Debug)]
pub struct OneShot {
    cluster: LocalCluster,
    streams: u32,
    replica: ReplicaChoice,
}

impl OneShot {
    /// Starts the local cluster. `job` distinguishes this command from others. `meanwhile` runs
    /// while the cluster starts, unless another process has the job.
    pub async fn start<T>(
        context: &Context,
        arguments: &OneShotArgs,
        job: &[&str],
        meanwhile: impl Future<Output = T>,
    ) -> Result<(Self, T), Fault> {
        let directory = open_state(context, arguments, job).await?;
        let starting = Box::pin(Self::start_in(
            context,
            directory,
            arguments,
            local_options(arguments),
        ));
        let (one_shot, done) = tokio::join!(starting, meanwhile);
        Ok((one_shot?, done))
    }

    /// Like [`Self::start`], but an unfinished job waits until [`Self::perform`] has compared it with the
    /// request. It could otherwise finish with a result that nobody wants any more.
    pub async fn start_paused(
        context: &Context,
        arguments: &OneShotArgs,
        job: &[&str],
    ) -> Result<Self, Fault> {
        let directory = open_state(context, arguments, job).await?;
        let options = LocalOptions {
            pauses_unfinished: true,
            ..local_options(arguments)
        };
        Box::pin(Self::start_in(context, directory, arguments, options)).await
    }

    /// Starts a local cluster that resumes no job and keeps no state.
    pub async fn start_anew(context: &Context, arguments: &OneShotArgs) -> Result<Self, Fault> {
        let directory = StateDirectory::temporary()?;
        Self::start_in(context, directory, arguments, local_options(arguments)).await
    }

    /// Like [`Self::start_anew`], with one server as the source [`LOCAL_SOURCE`].
    pub async fn start_with(
        context: &Context,
        member: MemberName,
        server: ServerAddress,
        pg_tools: Option<String>,
    ) -> Result<Self, Fault> {
        let arguments = OneShotArgs {
            password: None,
            state_dir: None,
            streams: 1,
            pg_tools,
        };
        let own = Self::start_anew(context, &arguments).await?;
        match own.register(LOCAL_SOURCE, member, server).await {
            Ok(()) => Ok(own),
            Err(fault) => {
                own.abandon(context).await;
                Err(fault)
            }
        }
    }

    /// Follows a job to its end and reports it. Ctrl-C cancels it.
    pub async fn follow(&mut self, context: &Context, job: u64) -> Result<Exit, Fault> {
        self.cluster.follow(context, job).await
    }

    /// See [`LocalCluster::follow_to_end`].
    pub async fn follow_to_end(
        &mut self,
        context: &Context,
        job: u64,
    ) -> Result<Option<v1::Job>, Fault> {
        self.cluster.follow_to_end(context, job).await
    }

    async fn start_in(
        context: &Context,
        directory: StateDirectory,
        arguments: &OneShotArgs,
        options: LocalOptions,
    ) -> Result<Self, Fault> {
        Ok(Self {
            cluster: LocalCluster::start_in(&context.env, directory, options).await?,
            streams: arguments.streams,
            replica: ReplicaChoice::Keep,
        })
    }

    /// Sets the replica of the server that is registered next.
    pub fn set_replica(&mut self, replica: ReplicaChoice) {
        self.replica = replica;
    }

    /// Returns the cluster that runs the job.
    pub fn cluster(&self) -> &LocalCluster {
        &self.cluster
    }

    /// Runs the job that `submit` creates on the server, registered as member `name`, or resumes an
    /// earlier job of the same `request`. Without a `request`, the state directory stands for it.
    /// `submit` receives the source's name. Returns `None` if the job was interrupted and undone.
    pub async fn perform(
        &mut self,
        context: &Context,
        name: MemberName,
        opened: OpenServer,
        request: Option<&TypedRequest>,
        submit: impl AsyncFnOnce(&LocalCluster, String) -> Result<u64, Fault>,
    ) -> Result<Option<v1::Job>, Fault> {
        let source = self.resume(context, name, opened).await?;
        let mut unfinished = self.cluster.find_unfinished(context).await?;
        if let Some(request) = request {
            let path = self.cluster.path(typed_request::FILE);
            if let Some(job) = &unfinished
                && let Some(why) = request.find_difference(context, path.clone(), job).await
            {
                let note = format!("rolling back the unfinished job {}, because {why}", job.id);
                context.output.note(note);
                self.cluster
                    .roll_back(context, job.id, "another request has replaced it")
                    .await?;
                unfinished = None;
            }
            if unfinished.is_none() {
                request.store(context, path).await;
            }
        }
        let job = match unfinished {
            Some(job) => {
                context
                    .output
                    .note(format!("resuming the unfinished job {}", job.id));
                self.cluster.resume(&job).await?;
                job.id
            }
            None => Box::pin(submit(&self.cluster, source)).await?,
        };
        self.cluster.follow_to_end(context, job).await
    }

    /// Registers the server with its present address and password, so that the jobs in the state
    /// can continue. Returns the source's name.
    pub async fn resume(
        &self,
        context: &Context,
        name: MemberName,
        opened: OpenServer,
    ) -> Result<String, Fault> {
        let source = self.name_source(context, &opened).await?;
        self.register(&source, name, opened.server).await?;
        Ok(source)
    }

    /// Returns the source's name in a retained state, or else names it after its server, so that
    /// all backups of one server are recognised as related.
    async fn name_source(&self, context: &Context, opened: &OpenServer) -> Result<String, Fault> {
        if let Some(source) = self.cluster.api().list_sources().await?.sources.pop() {
            return Ok(source.name);
        }
        Ok(match opened.identity(&context.env).await {
            Some(identity) => SourceName::of_server(&identity).to_string(),
            None => LOCAL_SOURCE.to_owned(),
        })
    }

    /// Registers the server under `name` as the only member of a source.
    pub async fn register(
        &self,
        source: &str,
        name: MemberName,
        server: ServerAddress,
    ) -> Result<(), Fault> {
        let kind = server.kind.to_string();
        let mut member = v1::Member {
            streams: Some(self.streams),
            ..MemberAddress::nowhere(name, server).wire()
        };
        self.replica.apply_to(&mut member);
        self.cluster.register(source, kind, vec![member]).await
    }

    /// Stops the cluster and removes its state.
    pub async fn abandon(self, context: &Context) {
        self.cluster.stop().await.remove(&context.env).await;
    }

    /// Stops the cluster. Keeps the state only for a chain that will continue or for an unfinished
    /// job, and returns whether it was kept.
    pub async fn end(self, context: &Context) -> bool {
        let is_needed = self.cluster.wait_for_release(context).await.unwrap_or(true);
        let directory = self.cluster.stop().await;
        if !is_needed {
            directory.remove(&context.env).await;
        }
        is_needed
    }
}

async fn open_state(
    context: &Context,
    arguments: &OneShotArgs,
    job: &[&str],
) -> Result<StateDirectory, Fault> {
    let directory = StateDirectory::of_job(&context.env, arguments.state_dir.clone(), job).await?;
    roles::warn_of_public_key(context.output, &directory.path(KEY_FILE));
    Ok(directory)
}

fn local_options(arguments: &OneShotArgs) -> LocalOptions {
    LocalOptions {
        slots: arguments.streams.saturating_add(EXTRA_TASK_SLOTS),
        pg_tools: arguments.pg_tools.clone(),
        member_net: None,
        pauses_unfinished: false,
    }
}

/// Opens a session on a server. In a terminal, it asks for a password that is missing.
pub async fn open_server(
    context: &Context,
    server: &mut ServerAddress,
) -> Result<OpenServer, Fault> {
    let prompt: PasswordPrompt = password::ask_for;
    OpenServer::open(
        &context.env,
        server,
        context.output.can_ask().then_some(prompt),
    )
    .await
}

/// The note that is printed if the command line contains a password.
const PASSWORD_IS_SHOWN: &str = "note: others on this machine can read the password in the list of processes; keep it in PGPASSWORD or ~/.pgpass";

/// Resolves a typed PostgreSQL address with this machine's settings, and chooses one server if it
/// is a list. `password` is the password that was given separately.
pub async fn read_server(
    context: &Context,
    server: &RawAddress,
    password: Option<&RawAddress>,
) -> Result<ServerAddress, Fault> {
    let password = password.and_then(RawAddress::secret);
    let servers = resolve(server.expose(), password.as_ref(), &ProcessEnvironment)?;
    let server = Box::pin(servers.choose(&context.env)).await?;
    for warning in &server.warnings {
        context.output.warning(warning);
    }
    if server.password.is_some() && server.origin("password").is_none() {
        static NOTED: std::sync::Once = std::sync::Once::new();
        NOTED.call_once(|| context.output.note(PASSWORD_IS_SHOWN));
    }
    Ok(server)
}
