//! A job on a PostgreSQL server without a cluster: one coordinator and one worker in this process, and a state that outlives it, so
//! that the same command goes on where a killed one stopped.

use holdfast_client::v1;
use holdfast_postgres::catalog::databases;
use holdfast_postgres::dsn::Dsn;
use holdfast_postgres::session::{Purpose, Session, is_password_missing};
use holdfast_types::{ErrorCode, Fault, MemberName};

use crate::args::{MemberAddress, OneShotArgs, RawAddress};
use crate::context::Context;
use crate::local::{KEY_FILE, LocalCluster, LocalOptions, StateDirectory};
use crate::password;
use crate::roles;
use crate::server_address::{MAINTENANCE, ProcessEnvironment, ServerAddress, resolve};
use crate::server_identity::source_name;

/// Tasks beyond the streams: while one of them is stored and committed, or is made ready, as many rows as ever are on their way.
const READY: u32 = 1;

/// Runs one job without a standing cluster.
#[derive(Debug)]
pub(crate) struct OneShot {
    cluster: LocalCluster,
    streams: u32,
}

impl OneShot {
    /// Starts it. `job` tells one command from another.
    pub(crate) async fn start(
        context: &Context,
        arguments: &OneShotArgs,
        job: &[&str],
    ) -> Result<Self, Fault> {
        let given = arguments.state_dir.clone();
        let directory = StateDirectory::of_job(&context.env, given, job).await?;
        roles::warn_of_public_key(context.output, &directory.path(KEY_FILE));
        Self::start_in(context, arguments, directory).await
    }

    /// Starts one that has no job to go on with, and keeps nothing.
    pub(crate) async fn start_anew(
        context: &Context,
        arguments: &OneShotArgs,
    ) -> Result<Self, Fault> {
        let directory = StateDirectory::temporary()?;
        Self::start_in(context, arguments, directory).await
    }

    async fn start_in(
        context: &Context,
        arguments: &OneShotArgs,
        directory: StateDirectory,
    ) -> Result<Self, Fault> {
        let streams = arguments.streams;
        let options = LocalOptions {
            slots: streams.saturating_add(READY),
            pg_tools: arguments.pg_tools.clone(),
            member_net: None,
        };
        let cluster = LocalCluster::start_in(&context.env, directory, options).await?;
        Ok(Self { cluster, streams })
    }

    /// What the job is given to.
    pub(crate) fn cluster(&self) -> &LocalCluster {
        &self.cluster
    }

    /// Does what `submit` asks for on the server, which goes by `name`, or what is left of an earlier job. `submit` is told what the source is called.
    /// `None` if the job was interrupted, and undone.
    pub(crate) async fn perform(
        &mut self,
        context: &Context,
        name: MemberName,
        opened: OpenServer,
        submit: impl AsyncFnOnce(&LocalCluster, String) -> Result<u64, Fault>,
    ) -> Result<Option<v1::Job>, Fault> {
        let OpenServer {
            server,
            dsn,
            session,
        } = opened;
        let source = source_name(&context.env, self.cluster.api(), &dsn, &session).await?;
        drop(session);
        self.register(&source, name, server).await?;
        let job = match self.cluster.unfinished(context).await? {
            Some(job) => {
                context
                    .output
                    .note(format!("going on with job {job}, which was not finished"));
                job
            }
            None => Box::pin(submit(&self.cluster, source)).await?,
        };
        self.cluster.follow_to_end(context, job).await
    }

    /// Tells the cluster of the server, which goes by `name`, as the one member of a source.
    pub(crate) async fn register(
        &self,
        source: &str,
        name: MemberName,
        server: ServerAddress,
    ) -> Result<(), Fault> {
        let kind = server.kind.to_string();
        let member = v1::Member {
            streams: Some(self.streams),
            ..MemberAddress::nowhere(name, server).wire()
        };
        self.cluster.register(source, kind, vec![member]).await
    }

    /// Ends it, and keeps nothing.
    pub(crate) async fn abandon(self, context: &Context) {
        self.cluster.stop().await.remove(&context.env).await;
    }

    /// Ends it. Nothing is kept but the state of a chain that is to go on, and of a job that is not over.
    /// Whether it is kept.
    pub(crate) async fn end(self, context: &Context) -> bool {
        let is_needed = self.cluster.settle(context).await.unwrap_or(true);
        let directory = self.cluster.stop().await;
        if !is_needed {
            directory.remove(&context.env).await;
        }
        is_needed
    }
}

/// A server that answers.
#[derive(Debug)]
pub(crate) struct OpenServer {
    pub(crate) server: ServerAddress,
    pub(crate) dsn: Dsn,
    session: Session,
}

impl OpenServer {
    /// Opens a session: a job would try for long, and whoever typed the command wants to know at once whether the server can be used. Where nobody named a
    /// database, and there is none of the role's name, it is opened in the one that every server has.
    pub(crate) async fn open(context: &Context, server: &mut ServerAddress) -> Result<Self, Fault> {
        let is_anywhere = server.database.is_none() && server.origin("dbname").is_none();
        match Self::connect(context, server).await {
            Err(fault) if is_anywhere && fault.code == ErrorCode::NotFound => {
                *server = server.with_database(MAINTENANCE);
                Self::connect(context, server).await.map_err(|_| fault)
            }
            opened => opened,
        }
    }

    /// A password that is missing is asked for, as `psql` does, and kept with the address.
    async fn connect(context: &Context, server: &mut ServerAddress) -> Result<Self, Fault> {
        let mut dsn = server.dsn()?;
        let mut opened = Box::pin(Session::connect(&context.env, &dsn, Purpose::Control)).await;
        if opened.as_ref().is_err_and(is_password_missing) && context.output.can_ask() {
            let whose = dsn.to_string();
            let typed = context
                .env
                .blocking(move || password::ask_for(&whose))
                .await?;
            dsn.password = Some(typed.clone());
            server.password = Some(typed);
            opened = Box::pin(Session::connect(&context.env, &dsn, Purpose::Control)).await;
        }
        Ok(Self {
            session: opened.map_err(|fault| server.explain(fault))?,
            server: server.clone(),
            dsn,
        })
    }

    /// The databases that a backup of the whole server holds.
    pub(crate) async fn databases(&self) -> Result<Vec<String>, Fault> {
        let all = databases(&self.session).await?.into_iter();
        let held = all.filter(|database| database.is_ordinary() && !database.is_providers);
        Ok(held.map(|database| database.name).collect())
    }
}

/// What is said of a password in the command.
const PASSWORD_IS_SHOWN: &str = "note: others on this machine can read the password in the list of processes; keep it in PGPASSWORD or ~/.pgpass";

/// The PostgreSQL server that was typed, completed with what this machine knows; one of them, if it is a list. `password` is the one that was typed beside it.
pub(crate) async fn read_server(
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
        context.output.note(PASSWORD_IS_SHOWN);
    }
    Ok(server)
}
