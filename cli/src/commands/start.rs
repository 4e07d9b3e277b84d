//! `holdfast start`.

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

use crate::args::{NodeRole, StartArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::roles::{
    self, CoordinatorRole, MemberRole, RunningCoordinator, RunningMember, RunningWorker, Security,
    StartedView, WorkerRole,
};
use crate::start_checks::{check, data_dir, no_key};

/// The interval between attempts to register a member with a single-node cluster.
const REGISTER_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of attempts. A single-node cluster elects itself within a second or two.
const REGISTER_ATTEMPTS: u32 = 100;

/// The roles that run in this process.
#[derive(Debug, Default)]
struct RunningRoles {
    coordinator: Option<RunningCoordinator>,
    sql: Option<SqlServer>,
    metrics: Option<MetricsServer>,
    console: Option<ConsoleServer>,
    worker: Option<RunningWorker>,
    members: Vec<RunningMember>,
}

pub(super) async fn run(context: &Context, arguments: StartArgs) -> Result<Exit, Fault> {
    check(&arguments)?;
    let format = if arguments.log_json {
        LogFormat::Json
    } else {
        LogFormat::Text
    };
    init_logging(format, "info");
    let mut running = RunningRoles::default();
    let started = start(context, arguments, &mut running).await;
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
    let interrupted = roles::interrupted();
    context.output.item(&view, || running.text());
    notify_systemd_ready();
    let ended = running.wait_for_shutdown(interrupted).await;
    running.stop().await;
    ended.map(|()| Exit::Ok)
}

async fn start(
    context: &Context,
    arguments: StartArgs,
    running: &mut RunningRoles,
) -> Result<(), Fault> {
    let env = &context.env;
    let key_file = key_file(env, &arguments).await?;
    roles::warn_of_public_key(context.output, &key_file);
    let stores = arguments.stores.options(env).await?;
    let security = Security {
        secure: arguments.secure,
        certs_dir: arguments.certs_dir.clone(),
    };
    for member in &arguments.mvcc {
        // Like the coordinator, the member accepts clients of earlier releases unless --secure is
        // given.
        let role = MemberRole {
            directory: member.directory.clone(),
            listen: member.listen.clone(),
            key_file: Some(key_file.clone()),
            security: security.clone(),
            time_to_live: None,
        };
        let member = roles::start_member(env, role).await?;
        if !security.secure {
            member.warn_if_exposed(context.output, "--secure");
        }
        running.members.push(member);
    }
    if arguments.single || arguments.role != NodeRole::Worker {
        let audit_log = arguments.audit_log.as_deref();
        let role = CoordinatorRole {
            node: arguments.node_id,
            listen: arguments.listen.clone(),
            advertise: arguments.advertise.clone(),
            data_dir: data_dir(&arguments)?,
            key_file: key_file.clone(),
            security: security.clone(),
            stores: stores.clone(),
            audit_sink: audit_log
                .map(|path| roles::audit_sink(path, context.output))
                .transpose()?,
            alone: arguments.single,
            for_good: false,
        };
        let coordinator = roles::start_coordinator(&arguments.stores.restrict(env), role).await?;
        let coordinator = running.coordinator.insert(coordinator);
        coordinator.warn_if_open(context.output);
        if let Some(options) = sql_options(&arguments) {
            running.sql = Some(roles::start_sql(env, options, coordinator).await?);
        }
        if let Some(listen) = &arguments.metrics_addr {
            running.metrics = Some(roles::start_metrics(env, listen, coordinator).await?);
        }
        if let Some(listen) = &arguments.http_addr {
            let console = roles::start_console(env, listen, coordinator, context.output).await?;
            running.console = Some(console);
        }
    }
    if arguments.single || arguments.role != NodeRole::Coordinator {
        let coordinators = match &running.coordinator {
            Some(coordinator) => vec![coordinator.address.clone()],
            None if arguments.join.is_empty() => context.coordinators.clone(),
            None => arguments.join.clone(),
        };
        let role = WorkerRole {
            id: worker_id(&arguments)?,
            locality: arguments.locality.clone(),
            slots: arguments.slots,
            coordinators,
            key_file,
            security,
            stores,
            work_dir: work_dir(&arguments),
            pg_tools: arguments.pg_tools.clone(),
            member_net: None,
        };
        running.worker = Some(roles::start_worker(&arguments.stores.restrict(env), role).await?);
    }
    if arguments.single {
        register(running, &arguments).await?;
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
        register_one(coordinator.api.as_ref(), request).await?;
    }
    Ok(())
}

async fn register_one(
    api: &dyn ControlApi,
    request: v1::RegisterSourceRequest,
) -> Result<(), Fault> {
    for _ in 0..REGISTER_ATTEMPTS {
        let registered = match api.register_source(request.clone()).await {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                move_member(api, &request).await
            }
            other => other.map(drop),
        };
        match registered {
            Ok(()) => return Ok(()),
            // The single-node cluster is still electing itself. Registration is idempotent.
            Err(fault) if fault.is_retryable() => tokio::time::sleep(REGISTER_RETRY_INTERVAL).await,
            Err(fault) => return Err(fault),
        }
    }
    Err(Fault::unavailable(format!(
        "source {} could not be registered: no leader",
        request.name
    )))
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
    fn text(&self) -> String {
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
        lines.join("\n")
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
