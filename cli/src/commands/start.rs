//! `holdfast start`.

pub(crate) mod first_admin;
mod local_paths;
mod welcome;

use holdfast_client::{ControlApi, v1};
use holdfast_console::ConsoleServer;
use holdfast_env::Env;
use holdfast_metrics::MetricsServer;
use holdfast_node::{LogFormat, init_logging};
use holdfast_sql::{Access, CertificateFiles, SqlOptions, SqlServer};
use holdfast_types::{ErrorCode, Fault, WorkerId};
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use self::welcome::KeyAccess;
use crate::args::{NodeRole, StartArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::local_keys::{KeyNote, is_service_config, open_port};
use crate::roles::{
    self, CoordinatorRole, MemberRole, RunningCoordinator, RunningMember, RunningWorker, Security,
    StartedView, WorkerRole,
};
use crate::start_checks::{check, data_dir, no_key};

/// The interval between attempts to set a single-node cluster up.
const SETUP_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of attempts. A single-node cluster elects itself within a second or two.
const SETUP_ATTEMPTS: u32 = 100;

/// The roles that run in this process.
#[derive(Debug, Default)]
struct RunningRoles {
    coordinator: Option<RunningCoordinator>,
    sql: Option<SqlServer>,
    metrics: Option<MetricsServer>,
    console: Option<ConsoleServer>,
    worker: Option<RunningWorker>,
    members: Vec<RunningMember>,
    /// They log this user's commands in.
    key_notes: Vec<KeyNote>,
}

pub(super) async fn run(context: &Context, arguments: StartArgs) -> Result<Exit, Fault> {
    check(&arguments)?;
    let format = if arguments.log_json {
        LogFormat::Json
    } else {
        LogFormat::Text
    };
    init_logging(format, "info");
    let key_file = key_file(&context.env, &arguments).await?;
    roles::warn_of_public_key(context.output, &key_file);
    if arguments.secure && arguments.sql_trust_loopback {
        let warning =
            "--sql-trust-loopback has no effect without --secure=false: SQL needs a login";
        context.output.warning(warning);
    }
    let mut running = RunningRoles::default();
    let started = start(context, &arguments, &key_file, &mut running).await;
    if let Err(fault) = started {
        running.stop().await;
        return Err(fault);
    }
    let view = StartedView {
        address: running
            .coordinator
            .as_ref()
            .map(|coordinator| coordinator.address.clone()),
        sql_address: running.sql.as_ref().map(|sql| sql.address().to_owned()),
        metrics_address: running
            .metrics
            .as_ref()
            .map(|metrics| metrics.address().to_owned()),
        http_address: running
            .console
            .as_ref()
            .map(|console| console.address().to_owned()),
    };
    let mut lines = running.describe();
    if arguments.secure {
        let key = if is_service(&arguments) {
            KeyAccess::Sudo
        } else if running.key_notes.is_empty() {
            KeyAccess::Named(key_file.clone())
        } else {
            KeyAccess::Found
        };
        lines.extend(welcome::describe(
            &view,
            &key,
            &locate_password(&arguments, &key_file),
        ));
    }
    let interrupted = roles::interrupted();
    context.output.item(&view, || lines.join("\n"));
    notify_systemd_ready();
    let ended = running.wait_for_shutdown(interrupted).await;
    running.stop().await;
    ended.map(|()| Exit::Ok)
}

fn is_service(arguments: &StartArgs) -> bool {
    arguments.config.as_deref().is_some_and(is_service_config)
}

fn locate_password(arguments: &StartArgs, key_file: &str) -> String {
    first_admin::locate_password(key_file, arguments.data_dir.as_deref().unwrap_or_default())
}

async fn start(
    context: &Context,
    arguments: &StartArgs,
    key_file: &str,
    running: &mut RunningRoles,
) -> Result<(), Fault> {
    let env = &context.env;
    let noted_key = (arguments.secure && !is_service(arguments)).then_some(key_file);
    let stores = arguments.stores.options(env).await?;
    let security = Security {
        secure: arguments.secure,
        certs_dir: arguments.certs_dir.clone(),
    };
    for member in &arguments.mvcc {
        let role = MemberRole {
            directory: member.directory.clone(),
            listen: member.listen.clone(),
            key_file: Some(key_file.to_owned()),
            security: security.clone(),
            time_to_live: None,
        };
        let starting = roles::start_member(env, role);
        let (member, note) = open_port(
            env,
            &member.listen,
            noted_key,
            starting,
            RunningMember::address,
        )
        .await?;
        running.key_notes.extend(note);
        running.members.push(member);
    }
    if arguments.single || arguments.role != NodeRole::Worker {
        let data_dir = data_dir(arguments)?;
        let audit_log = arguments.audit_log.as_deref();
        let role = CoordinatorRole {
            node: arguments.node_id,
            listen: arguments.listen.clone(),
            advertise: arguments.advertise.clone(),
            confines_paths: local_paths::are_confined(arguments, &data_dir, context.output)?,
            data_dir,
            key_file: key_file.to_owned(),
            security: security.clone(),
            stores: stores.clone(),
            audit_sink: audit_log
                .map(|path| roles::audit_sink(path, context.output))
                .transpose()?,
            alone: arguments.single,
            for_good: false,
        };
        let restricted = arguments.stores.restrict(env);
        let starting = roles::start_coordinator(&restricted, role);
        let address = |coordinator: &RunningCoordinator| coordinator.address.clone();
        let (coordinator, note) =
            open_port(env, &arguments.listen, noted_key, starting, address).await?;
        running.key_notes.extend(note);
        let coordinator = running.coordinator.insert(coordinator);
        if let Some(options) = sql_options(arguments) {
            running.sql = Some(roles::start_sql(env, options, coordinator).await?);
        }
        if let Some(listen) = &arguments.metrics_addr {
            running.metrics = Some(roles::start_metrics(env, listen, coordinator).await?);
        }
        if let Some(listen) = &arguments.http_addr {
            running.console = Some(roles::start_console(env, listen, coordinator).await?);
        }
        let has_logins = running.sql.is_some() || running.console.is_some();
        if arguments.single && arguments.secure && has_logins {
            let path = locate_password(arguments, key_file);
            let create = || first_admin::create(env, coordinator.api.as_ref(), &path);
            // Backups must go on without this user.
            if let Err(fault) = await_leader(create).await {
                context
                    .output
                    .warning(&fault.context("no admin was created").to_string());
            }
        }
    }
    if arguments.single || arguments.role != NodeRole::Coordinator {
        let coordinators = match &running.coordinator {
            Some(coordinator) => vec![coordinator.address.clone()],
            None if arguments.join.is_empty() => context.coordinators.clone(),
            None => arguments.join.clone(),
        };
        let role = WorkerRole {
            id: worker_id(arguments)?,
            locality: arguments.locality.clone(),
            slots: arguments.slots,
            coordinators,
            key_file: key_file.to_owned(),
            security,
            stores,
            work_dir: work_dir(arguments),
            pg_tools: arguments.pg_tools.clone(),
            member_net: None,
        };
        running.worker = Some(roles::start_worker(&arguments.stores.restrict(env), role).await?);
    }
    if arguments.single {
        register(running, arguments).await?;
    }
    Ok(())
}

/// Returns the options of the SQL server, if it is enabled.
fn sql_options(arguments: &StartArgs) -> Option<SqlOptions> {
    let access = Access {
        trusts_loopback: arguments.sql_trust_loopback,
        allows_plaintext: arguments.sql_allow_plaintext,
    };
    let mut options = SqlOptions::new(arguments.sql_addr.as_deref()?, access);
    if let (Some(certificate), Some(key)) = (&arguments.sql_cert, &arguments.sql_key) {
        options.certificate = Some(CertificateFiles {
            certificate: certificate.clone(),
            key: key.clone(),
        });
    }
    Some(options)
}

/// Returns the worker's name: as given, or else derived from the number of this process's
/// coordinator.
fn worker_id(arguments: &StartArgs) -> Result<WorkerId, Fault> {
    match &arguments.worker_id {
        Some(id) => Ok(id.clone()),
        None => WorkerId::new(format!("w{}", arguments.node_id)),
    }
}

/// Returns the worker's scratch directory, if the arguments determine one.
fn work_dir(arguments: &StartArgs) -> Option<String> {
    let below = arguments.data_dir.as_ref();
    let given = arguments.work_dir.clone();
    given.or_else(|| below.map(|directory| format!("{directory}/work")))
}

/// Returns the key file: as given, or with `--single` one in the data directory, which is created
/// if it is missing.
async fn key_file(env: &Env, arguments: &StartArgs) -> Result<String, Fault> {
    if let Some(path) = &arguments.key_file {
        return Ok(path.clone());
    }
    match &arguments.data_dir {
        Some(directory) if arguments.single => {
            roles::make_directory(env, directory).await?;
            let path = format!("{directory}/cluster.key");
            roles::make_key(env, &path).await?;
            Ok(path)
        }
        _ => Err(no_key()),
    }
}

/// Registers the members of a single-node cluster as sources. A member that is already registered
/// may have a different port now.
async fn register(running: &RunningRoles, arguments: &StartArgs) -> Result<(), Fault> {
    let Some(coordinator) = &running.coordinator else {
        return Ok(());
    };
    for (member, served) in arguments.mvcc.iter().zip(&running.members) {
        let request = v1::RegisterSourceRequest {
            name: member.name.to_string(),
            kind: "mvcc".to_owned(),
            members: vec![v1::Member {
                name: member.name.to_string(),
                locality: arguments.locality.to_string(),
                address: served.address(),
                ..v1::Member::default()
            }],
        };
        let registered = await_leader(|| register_one(coordinator.api.as_ref(), &request)).await;
        registered
            .map_err(|fault| fault.context(format!("cannot register source {}", member.name)))?;
    }
    Ok(())
}

/// Repeats a step while a single-node cluster is still electing itself.
async fn await_leader<Step>(step: impl Fn() -> Step) -> Result<(), Fault>
where
    Step: Future<Output = Result<(), Fault>>,
{
    for _ in 1..SETUP_ATTEMPTS {
        match step().await {
            Err(fault) if fault.is_retryable() => tokio::time::sleep(SETUP_RETRY_INTERVAL).await,
            result => return result,
        }
    }
    step().await
}

async fn register_one(
    api: &dyn ControlApi,
    request: &v1::RegisterSourceRequest,
) -> Result<(), Fault> {
    match api.register_source(request.clone()).await {
        Err(fault) if fault.code == ErrorCode::AlreadyExists => move_member(api, request).await,
        other => other.map(drop),
    }
}

/// Updates a registered member to its current address.
async fn move_member(
    api: &dyn ControlApi,
    request: &v1::RegisterSourceRequest,
) -> Result<(), Fault> {
    let sources = api.list_sources().await?.sources;
    let registered = sources
        .into_iter()
        .find(|source| source.name == request.name && source.kind == request.kind);
    let Some(mut source) = registered else {
        return Ok(());
    };
    for member in &mut source.members {
        let now = request.members.iter().find(|now| now.name == member.name);
        if let Some(now) = now {
            member.address.clone_from(&now.address);
        }
    }
    let moved = v1::RegisterSourceRequest {
        name: source.name,
        kind: source.kind,
        members: source.members,
    };
    api.update_source(moved).await.map(drop)
}

impl RunningRoles {
    fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(coordinator) = &self.coordinator {
            lines.push(format!("coordinator listens on {}", coordinator.address));
        }
        if let Some(sql) = &self.sql {
            lines.push(format!("SQL is spoken on {}", sql.address()));
        }
        if let Some(metrics) = &self.metrics {
            lines.push(format!(
                "metrics are at http://{}/metrics",
                metrics.address()
            ));
        }
        if let Some(console) = &self.console {
            lines.push(format!("the console is at {}", console.url()));
        }
        if self.worker.is_some() {
            lines.push("worker runs".to_owned());
        }
        for member in &self.members {
            lines.push(format!("mvcc member listens on {}", member.address()));
        }
        lines
    }

    /// Waits for a signal, or for the worker's dismissal or the coordinator's removal or failure.
    async fn wait_for_shutdown(&self, interrupted: impl Future<Output = ()>) -> Result<(), Fault> {
        let dismissed = async {
            match &self.worker {
                Some(worker) => worker.ended().await,
                None => std::future::pending().await,
            }
        };
        let ended = async {
            match &self.coordinator {
                Some(coordinator) => coordinator.ended().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = interrupted => Ok(()),
            ended = dismissed => ended,
            fault = ended => Err(fault),
        }
    }

    /// Shuts down in order, so that the worker returns its leases while the coordinator still runs.
    async fn stop(self) {
        drop(self.metrics);
        drop(self.console);
        if let Some(sql) = self.sql {
            sql.shutdown().await;
        }
        if let Some(worker) = self.worker {
            worker.shutdown().await;
        }
        if let Some(coordinator) = self.coordinator {
            coordinator.shutdown().await;
        }
        for member in self.members {
            member.shutdown().await;
        }
    }
}

/// Notifies systemd that the service is ready, if systemd is waiting for that.
fn notify_systemd_ready() {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET") {
        // If the message is lost, systemd abandons the start and reports it.
        let _ = socket_address(&socket)
            .and_then(|to| UnixDatagram::unbound()?.send_to_addr(b"READY=1", &to));
    }
}

/// Reads the address of a Unix socket. One that starts with `@` is in Linux's abstract namespace.
fn socket_address(text: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = text.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(text)
}
