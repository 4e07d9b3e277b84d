//! A temporary PostgreSQL server from this machine's own programs.
//!
//! A shell watches a pipe from this process. When the pipe closes, even after `kill -9`, the shell
//! stops the server and removes the server's files.

mod sandbox;

use holdfast_env::Env;
use holdfast_postgres::schema::find_postgres_program;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_types::{Fault, Secret};
use std::fs::{self, Permissions};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

const ROLE: &str = "holdfast";
/// A shell script that runs the server, given as arguments, until the script's input ends. The
/// script's output closes when the server exits.
const SUPERVISOR: &str = r#"
"$@" 2>log &
server=$!
exec >&-
read -r _
while kill -QUIT "$server" 2>/dev/null; do sleep 0.01; done
[ -e data/started ] && rm -rf "$PWD" "${PWD%/*}" 2>/dev/null
"#;
/// The server's settings. No data has to outlive the server, so durability is not needed.
const SETTINGS: [&str; 11] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "fsync=off",
    "full_page_writes=off",
    "synchronous_commit=off",
    "wal_level=minimal",
    "max_wal_senders=0",
    "max_logical_replication_workers=0",
    "max_locks_per_transaction=256",
    "dynamic_shared_memory_type=mmap",
    "log_min_error_statement=panic",
];
const TIMESCALE_SETTINGS: [&str; 4] = [
    "shared_preload_libraries=timescaledb",
    "max_worker_processes=8",
    "timescaledb.max_background_workers=0",
    "timescaledb.telemetry_level=off",
];
/// The variables that name the directories of the server's libraries and locales.
const SEARCH_PATHS: [&str; 2] = ["LD_LIBRARY_PATH", "LOCPATH"];
/// Another program may take a free port before the server does.
const PORT_ATTEMPTS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The group of a server that root starts. No system assigns it, so other processes of `nobody` can neither enter
/// the server's directory nor look into its processes.
const UNASSIGNED_GROUP: u32 = 65_521;

/// What a private server is for.
#[derive(Debug, Clone, Copy, Default)]
pub struct ServerNeeds<'a> {
    /// The lowest major version.
    pub major: u32,
    /// Whether the backup has TimescaleDB, which must be loaded at the start.
    pub has_timescale: bool,
    /// Further settings, as `name=value`.
    pub settings: &'a [&'a str],
    /// If set, the server is confined: it writes only below this directory, and connects to nothing.
    pub sandbox: Option<&'a Path>,
}

/// A running server that only this machine reaches, and only with a random password.
#[derive(Debug)]
pub struct PrivateServer {
    pub dsn: Dsn,
    supervisor: Child,
}

/// The directory and the account of a server.
struct ServerDirectory {
    path: PathBuf,
    /// The user and group, if they are not those of this process. PostgreSQL refuses to run as root.
    account: Option<(u32, u32)>,
}

impl PrivateServer {
    /// Starts a server. `tools` is searched first for its programs. `directory` must be empty, and is
    /// removed when the server stops.
    pub async fn start(
        env: &Env,
        needs: ServerNeeds<'_>,
        tools: Option<&str>,
        directory: &Path,
    ) -> Result<Self, Fault> {
        let major = needs.major;
        let initdb = find_postgres_program(env, "initdb", major, tools)
            .await
            .ok_or_else(|| {
                Fault::unsupported(format!(
                    "this machine has no server programs of PostgreSQL {major} or newer"
                ))
                .hint(format!(
                    "install them (postgresql-{major}), name their directory with --pg-tools"
                ))
            })?;
        let mut random = [0; 16];
        env.entropy.fill(&mut random);
        let password = format!("{:032x}", u128::from_be_bytes(random));
        let mut settings = SETTINGS.to_vec();
        settings.extend(needs.settings);
        if needs.has_timescale {
            settings.extend(TIMESCALE_SETTINGS);
        }
        let starting = async {
            let initdb = fs::canonicalize(initdb)?;
            let home = ServerDirectory::create(directory).await?;
            home.initialise(&initdb, &password).await?;
            let postgres = initdb.with_file_name("postgres");
            home.serve(&postgres, &settings, needs.sandbox).await
        };
        let (supervisor, port) = starting.await.map_err(|error| {
            Fault::precondition(format!("cannot start a private server: {error}"))
                .hint(format!("check --pg-tools and {}", directory.display()))
        })?;
        let mut dsn: Dsn =
            format!("postgres://{ROLE}@127.0.0.1:{port}/postgres?sslmode=disable").parse()?;
        dsn.password = Some(Secret::new(password));
        Ok(Self { dsn, supervisor })
    }

    /// Stops the server, and removes its files.
    pub async fn stop(mut self) {
        // `wait` closes the supervisor's input, which tells the supervisor to stop the server.
        let _ = self.supervisor.wait().await;
    }
}

impl ServerDirectory {
    async fn create(parent: &Path) -> io::Result<Self> {
        let path = parent.join("server");
        fs::create_dir(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o700))?;
        let mut account = None;
        if rustix::process::geteuid().is_root() {
            let user = read_id_of_nobody().await?;
            chown(parent, None, Some(UNASSIGNED_GROUP))?;
            fs::set_permissions(parent, Permissions::from_mode(0o710))?;
            chown(&path, Some(user), Some(UNASSIGNED_GROUP))?;
            account = Some((user, UNASSIGNED_GROUP));
        }
        Ok(Self { path, account })
    }

    /// Returns a command that gets neither this process's secrets nor the terminal's signals.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        let kept = SEARCH_PATHS
            .into_iter()
            .chain(["PATH"])
            .filter_map(|name| Some((name, std::env::var_os(name)?)));
        command
            .current_dir(&self.path)
            .process_group(0)
            .env_clear()
            .envs(kept)
            .env("LC_ALL", "C");
        if let Some((user, group)) = self.account {
            command.uid(user).gid(group);
        }
        command
    }

    async fn initialise(&self, initdb: &Path, password: &str) -> io::Result<()> {
        let file = self.path.join("password");
        fs::write(&file, password)?;
        fs::set_permissions(&file, Permissions::from_mode(0o644))?;
        let mut command = self.command(initdb);
        command.args([
            "-D",
            "data",
            "-U",
            ROLE,
            "-E",
            "UTF8",
            "--no-locale",
            "--no-sync",
            "--auth=scram-sha-256",
            "--pwfile=password",
        ]);
        let ended = command.kill_on_drop(true).output().await?;
        fs::remove_file(file)?;
        if ended.status.success() {
            Ok(())
        } else {
            Err(io::Error::other(
                String::from_utf8_lossy(&ended.stderr).trim(),
            ))
        }
    }

    /// Starts the server, and returns its supervisor and its port.
    async fn serve(
        &self,
        postgres: &Path,
        settings: &[&str],
        sandbox: Option<&Path>,
    ) -> io::Result<(Child, u16)> {
        for _ in 0..PORT_ATTEMPTS {
            let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
                .local_addr()?
                .port();
            let mut command = self.command(Path::new("/bin/sh"));
            command
                .args(["-c", SUPERVISOR, "holdfast-private-server"])
                .arg(postgres)
                .args(["-D", "data", "-p", &port.to_string()]);
            command.args(settings.iter().flat_map(|setting| ["-c", setting]));
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::null());
            let mut supervisor = match sandbox {
                Some(writable) => sandbox::spawn(&mut command, postgres, writable)?,
                None => command.spawn()?,
            };
            let mut output = supervisor.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
            tokio::select! {
                biased;
                _ = output.read_u8() => {
                    supervisor.wait().await?;
                }
                () = self.wait_until_ready() => {
                    fs::write(self.path.join("data/started"), "")?;
                    return Ok((supervisor, port));
                }
            }
        }
        Err(io::Error::other(
            fs::read_to_string(self.path.join("log"))?.trim(),
        ))
    }

    async fn wait_until_ready(&self) {
        let path = self.path.join("data/postmaster.pid");
        while !fs::read_to_string(&path).is_ok_and(|text| text.trim_end().ends_with("\nready")) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

async fn read_id_of_nobody() -> io::Result<u32> {
    let printed = Command::new("id")
        .args(["-u", "nobody"])
        .output()
        .await?
        .stdout;
    let id = String::from_utf8_lossy(&printed).trim().parse();
    id.map_err(|_| io::Error::other("root needs the account nobody to run it"))
}
