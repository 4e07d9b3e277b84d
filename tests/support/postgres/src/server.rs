//! A running server.

use holdfast_test_ports::free_port;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::binaries::install;
use crate::guard::{Guard, User};
use crate::options::Options;
use crate::psql::run_psql;

mod managed;
mod of_test;
mod recovery;
mod upgraded;

pub use recovery::ColdCopy;

/// How long a server may take to accept connections on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a server may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of cached data directories for [`Server::start`]. A test with its own process seldom starts
/// more servers.
const DISTINCT_COPIES: u32 = 3;

/// A dedicated server on a free port of 127.0.0.1, with a socket in [`Server::directory`]. It stops
/// when the value is dropped or the process exits.
#[derive(Debug)]
pub struct Server {
    options: Options,
    binaries: PathBuf,
    directory: PathBuf,
    port: u16,
    user: User,
    postmaster: Mutex<Option<Child>>,
    /// The sessions that a provider keeps open.
    residents: Mutex<Vec<Child>>,
    databases: Mutex<u32>,
    guard: Guard,
}

impl Server {
    /// Creates and starts a server. No other server of this process has its system identifier.
    ///
    /// # Panics
    /// With the server's log, if it does not start.
    #[must_use]
    pub fn start(options: Options) -> Self {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let server = Self::place(options);
        // A copy takes a tenth of the time of `initdb`.
        match STARTED.fetch_add(1, Ordering::Relaxed) {
            number if number < DISTINCT_COPIES => server.copy_initialised(&format!("data{number}")),
            _ => server.initialise(),
        }
        server.finish_setup();
        server.launch();
        server
    }

    /// Like [`Server::start`], but always fast. All servers of one version that are started this
    /// way, with the same arguments for `initdb`, share a system identifier.
    ///
    /// # Panics
    /// As [`Server::start`].
    #[must_use]
    pub fn start_alike(options: Options) -> Self {
        let server = Self::place(options);
        server.copy_initialised("data");
        server.finish_setup();
        server.launch();
        server
    }

    /// Starts a hot standby of a server of the local version. It follows the primary while both run.
    ///
    /// # Panics
    /// With the tool's or the server's log, if it cannot be created.
    #[must_use]
    pub fn standby_of(primary: &Self) -> Self {
        let standby = Self::place(primary.options.clone());
        let mut command = standby
            .user
            .command(&standby.binaries.join("pg_basebackup"));
        command.args([
            "--write-recovery-conf",
            "--checkpoint=fast",
            "--no-sync",
            "--wal-method=stream",
        ]);
        command
            .arg("--dbname")
            .arg(primary.dsn("postgres"))
            .arg("-D")
            .arg(standby.data());
        for link in fs::read_dir(primary.data().join("pg_tblspc"))
            .expect("tablespaces")
            .flatten()
        {
            let old = fs::read_link(link.path()).expect("a link");
            let new = standby.directory.join(link.file_name());
            command.arg(format!(
                "--tablespace-mapping={}={}",
                old.display(),
                new.display()
            ));
        }
        for locale in &standby.options.locales {
            let compiled = fs::read_link(primary.directory.join(locale)).expect("a link");
            symlink(compiled, standby.directory.join(locale)).expect("a link");
        }
        let output = command.output().expect("pg_basebackup starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "pg_basebackup failed: {error}");
        let file = standby.data().join("postgresql.auto.conf");
        let directory = standby.directory.to_str().expect("a plain path");
        // The last value for a name wins.
        let mut configuration = fs::read_to_string(&file).expect("configuration");
        configuration.push_str(&standby.options.configuration(standby.port, directory));
        fs::write(&file, configuration).expect("configuration");
        standby.launch();
        standby
    }

    /// Allocates a directory, its guard and a port, without starting anything.
    fn place(options: Options) -> Self {
        let binaries = match &options.release {
            Some(release) => release.binaries.clone(),
            None => options.version.binaries(),
        };
        let user = User::find();
        let directory = tempfile::Builder::new()
            .prefix("holdfast-pg-")
            .permissions(fs::Permissions::from_mode(0o755))
            .tempdir()
            .expect("a temporary directory")
            .keep();
        user.own(&directory);
        let guard = Guard::new(user, &directory);
        Self {
            port: free_port(),
            options,
            binaries,
            directory,
            user,
            postmaster: Mutex::new(None),
            residents: Mutex::default(),
            databases: Mutex::new(0),
            guard,
        }
    }

    fn initialise(&self) {
        let data = self.data();
        let mut command = self.user.command(&self.binaries.join("initdb"));
        command.args(["--username", &self.superuser(), "--auth=trust", "--no-sync"]);
        // C.UTF-8 is the only locale that every machine has.
        if !self
            .options
            .initdb
            .iter()
            .any(|argument| argument.starts_with("--locale"))
        {
            command.arg("--locale=C.UTF-8");
        }
        if !self
            .options
            .initdb
            .iter()
            .any(|argument| argument.starts_with("--encoding"))
        {
            command.arg("--encoding=UTF8");
        }
        command.args(&self.options.initdb).arg("-D").arg(&data);
        let output = command.output().expect("initdb starts");
        assert!(
            output.status.success(),
            "initdb failed: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Copies the output of `initdb` that is cached under a name.
    fn copy_initialised(&self, cache: &str) {
        let copy = |from: &Path, to: &Path| {
            let mut command = Command::new("cp");
            let status = command.arg("-a").arg(from).arg(to).status();
            assert!(status.expect("cp starts").success(), "cp failed");
        };
        let version = match &self.options.release {
            Some(release) => release.name.clone(),
            None => self.options.version.major().to_string(),
        };
        let arguments = self.options.initdb.concat();
        let name = format!("{cache}-{version}-{}{arguments}", self.superuser());
        let kept = install(&name, |directory| {
            self.initialise();
            copy(&self.data(), &directory.join("data"));
        });
        if !self.data().exists() {
            copy(&kept.join("data"), &self.data());
            let private = fs::Permissions::from_mode(0o700);
            fs::set_permissions(self.data(), private).expect("chmod");
        }
    }

    /// Writes the server-specific files in the data directory.
    fn finish_setup(&self) {
        let data = self.data();
        if let Some(hba) = &self.options.hba {
            fs::write(data.join("pg_hba.conf"), hba).expect("pg_hba.conf");
        }
        for (name, content) in &self.options.files {
            let path = data.join(name);
            fs::write(&path, content).expect("a file of the data directory");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("chmod");
            self.user.own(&path);
        }
        for locale in &self.options.locales {
            let compiled = install(&format!("locale-{locale}"), |directory| {
                let mut command = Command::new("localedef");
                command.args(["-f", "UTF-8", "-i", locale]);
                let status = command.arg(directory.join(locale)).status();
                let status = status.expect("localedef starts");
                assert!(status.success(), "no locale {locale}");
            });
            symlink(compiled.join(locale), self.directory.join(locale)).expect("a link");
        }
        self.configure();
    }

    fn configure(&self) {
        let directory = self.directory.to_str().expect("a plain path");
        let configuration = self.options.configuration(self.port, directory);
        let file = self.data().join("postgresql.auto.conf");
        fs::write(file, configuration).expect("configuration");
    }

    /// Starts the server on its port, or restarts it after [`Server::stop`] or [`Server::kill`].
    ///
    /// # Panics
    /// If it is already running, or does not start.
    pub fn launch(&self) {
        if let Err(log) = self.try_launch() {
            panic!("the server does not start: {log}");
        }
    }

    /// Starts the server. Returns its log on failure.
    fn try_launch(&self) -> Result<(), String> {
        let mut running = self.postmaster.lock();
        assert!(running.is_none(), "the server is running");
        let log = fs::File::options()
            .append(true)
            .create(true)
            .open(self.directory.join("log"))
            .expect("a log file");
        let mut command = self.user.command(&self.binaries.join("postgres"));
        command.arg("-D").arg(self.data());
        command.envs(self.options.environment.iter().cloned());
        if !self.options.locales.is_empty() {
            command.env("LOCPATH", &self.directory);
        }
        command
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log);
        let mut child = command.spawn().expect("postgres starts");
        let begun = Instant::now();
        while !self.is_ready(child.id()) {
            let ended = child.try_wait().expect("its state is known");
            if ended.is_some() || begun.elapsed() > START_TIMEOUT {
                return Err(self.log());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        *running = Some(child);
        Ok(())
    }

    /// Returns whether `postmaster.pid` belongs to this child and shows that it accepts
    /// connections.
    fn is_ready(&self, pid: u32) -> bool {
        let status = fs::read_to_string(self.data().join("postmaster.pid")).unwrap_or_default();
        let mut lines = status.lines();
        lines.next() == Some(&pid.to_string())
            && lines
                .nth(6)
                .is_some_and(|line| line.trim() == "ready" || line.trim() == "standby")
    }

    /// Shuts the server down cleanly (`fast` mode).
    ///
    /// # Panics
    /// If it does not stop.
    pub fn stop(&self) {
        self.end(Signal::INT);
    }

    /// Simulates a crash by killing all the server's processes at once (`kill -9`). Nothing is
    /// flushed.
    ///
    /// # Panics
    /// If they do not exit.
    pub fn kill(&self) {
        let children = {
            let running = self.postmaster.lock();
            running
                .as_ref()
                .map(|child| children_of(Pid::from_child(child)))
        };
        // Kill the postmaster first, so that it starts no new processes.
        self.end(Signal::KILL);
        let children = children.unwrap_or_default();
        for pid in &children {
            // A process may already have exited.
            let _ = kill_process(*pid, Signal::KILL);
        }
        // A new server cannot start while any of them holds the shared memory.
        let begun = Instant::now();
        while children.iter().any(|pid| is_alive(*pid)) {
            assert!(
                begun.elapsed() < STOP_TIMEOUT,
                "processes of the server do not end"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn end(&self, signal: Signal) {
        let mut running = self.postmaster.lock();
        let Some(mut child) = running.take() else {
            return;
        };
        kill_process(Pid::from_child(&child), signal).expect("the server is running");
        let begun = Instant::now();
        while child.try_wait().expect("its state is known").is_none() {
            assert!(
                begun.elapsed() < STOP_TIMEOUT,
                "the server does not stop: {}",
                self.log()
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the server's log.
    #[must_use]
    pub fn log(&self) -> String {
        let log = fs::read(self.directory.join("log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// The TCP port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the directory that contains the socket, `data` and `log`.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// The directory with `postgres` and, in the local version, all client tools.
    #[must_use]
    pub fn binaries(&self) -> &Path {
        &self.binaries
    }

    /// Returns a DSN for a role over TCP, without a password.
    #[must_use]
    pub fn dsn_as(&self, role: &str, database: &str) -> String {
        format!("postgres://{role}@127.0.0.1:{}/{database}", self.port)
    }

    /// Creates an empty database with a unique name that starts with `prefix`, and returns the
    /// name.
    ///
    /// # Panics
    /// If it cannot be created.
    #[must_use]
    pub fn create_database(&self, prefix: &str) -> String {
        // Create one at a time, because the template must not be in use.
        let mut count = self.databases.lock();
        *count += 1;
        let name = format!("{prefix}_{count}");
        self.psql(
            "postgres",
            &format!("CREATE DATABASE \"{name}\" TEMPLATE template0"),
        );
        name
    }

    /// Runs SQL as the superuser through the local `psql`. Returns one line per row, with columns
    /// separated by `|`. Each statement runs in its own transaction.
    ///
    /// # Panics
    /// If a statement fails.
    #[track_caller]
    pub fn psql(&self, database: &str, sql: &str) -> String {
        match self.try_psql(database, sql) {
            Ok(output) => output,
            Err(error) => panic!("{error}\nin: {sql}"),
        }
    }

    /// Like [`Server::psql`], but returns the error text instead of panicking.
    ///
    /// # Errors
    /// The standard error output of `psql`.
    pub fn try_psql(&self, database: &str, sql: &str) -> Result<String, String> {
        run_psql(&self.superuser_dsn(database), sql)
    }

    /// Ends the server at once, and removes its directory.
    fn discard(&self) {
        let mut running = self.postmaster.lock();
        if let Some(mut child) = running.take() {
            let _ = kill_process(Pid::from_child(&child), Signal::QUIT);
            let _ = child.wait();
        }
        for mut resident in self.residents.lock().drain(..) {
            // Waiting closes its input.
            let _ = resident.wait();
        }
        self.guard.clean_up();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.discard();
    }
}

/// Returns the child processes of `parent`.
fn children_of(parent: Pid) -> Vec<Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| parse_pid(entry.file_name().to_str()?));
    let is_child = |pid: &Pid| stat_of(*pid).is_some_and(|(_, of)| of == parent);
    pids.filter(is_child).collect()
}

/// Returns whether a process is running. A zombie is not.
fn is_alive(pid: Pid) -> bool {
    stat_of(pid).is_some_and(|(state, _)| state != "Z")
}

/// Returns the state and parent of a process. Its name, in parentheses, may contain any character.
fn stat_of(pid: Pid) -> Option<(String, Pid)> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut words = rest.split(' ');
    let state = words.next()?.to_owned();
    Some((state, parse_pid(words.next()?)?))
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

/// Opens a plain tokio-postgres connection as the superuser, with its driver running as a task.
/// Tests use it to play the application.
///
/// # Panics
/// If the server is unreachable.
pub async fn connect(server: &Server, database: &str) -> tokio_postgres::Client {
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", server.port()));
    let socket = socket.await.expect("the server listens");
    socket.set_nodelay(true).expect("no delay");
    let mut config = tokio_postgres::Config::new();
    config
        .user("postgres")
        .dbname(database)
        .application_name("holdfast-test");
    let (client, driver) = config
        .connect_raw(socket, tokio_postgres::NoTls)
        .await
        .expect("the server accepts");
    tokio::spawn(driver);
    client
}
