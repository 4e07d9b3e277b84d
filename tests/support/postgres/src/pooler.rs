//! PgBouncer in front of a server.

use holdfast_test_ports::free_port;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::guard::User;
use crate::provider::PASSWORD;
use crate::server::Server;

/// How long PgBouncer may take to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// How much of its log a failed test prints.
const SHOWN_LINES: usize = 30;

/// Names another PgBouncer than the system's, such as a newer release.
const PROGRAM_VARIABLE: &str = "HOLDFAST_TEST_PGBOUNCER";

/// A PgBouncer that asks its clients for no password, unless its settings say so. It rejects connections with unknown
/// startup parameters.
#[derive(Debug)]
pub struct Pooler {
    port: u16,
    processes: Vec<Child>,
    directory: tempfile::TempDir,
}

impl Pooler {
    /// Starts a pooler in session mode, with default settings, that admits the superuser.
    ///
    /// # Panics
    /// With its log, if it does not start.
    #[must_use]
    pub fn of_sessions(server: &Server) -> Self {
        Self::start(server, &["postgres"], "pool_mode = session")
    }

    /// Starts a pooler that admits `roles`. Their passwords on the server are [`PASSWORD`], if they need
    /// any. `settings` are lines of its configuration.
    ///
    /// # Panics
    /// With its log, if it does not start.
    #[must_use]
    pub fn start(server: &Server, roles: &[&str], settings: &str) -> Self {
        let users: Vec<_> = roles.iter().map(|role| (*role, PASSWORD)).collect();
        Self::with_secrets(server, &users, settings)
    }

    /// Like [`Self::start`], with a password, an MD5 hash or a SCRAM secret for each role.
    ///
    /// # Panics
    /// With its log, if it does not start.
    #[must_use]
    pub fn with_secrets(server: &Server, users: &[(&str, &str)], settings: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let place = directory.path();
        let port = free_port();
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = trust\nauth_file = {}\nserver_tls_sslmode = prefer\n{settings}\n",
            server.port(),
            place.join("users").display()
        );
        fs::write(place.join("settings"), settings).expect("a file");
        let users = users
            .iter()
            .map(|(role, secret)| format!("\"{role}\" \"{secret}\"\n"));
        fs::write(place.join("users"), users.collect::<String>()).expect("a file");
        User::find().own(place);
        let mut pooler = Self {
            port,
            processes: Vec::new(),
            directory,
        };
        pooler.add_process();
        pooler
    }

    /// Starts a process. Several share the port if the settings have `so_reuseport = 1`.
    ///
    /// # Panics
    /// With its log, if it does not start.
    pub fn add_process(&mut self) {
        let place = self.directory.path();
        let log = place.join(format!("log-{}", self.processes.len()));
        let program = std::env::var_os(PROGRAM_VARIABLE);
        let program = PathBuf::from(program.unwrap_or_else(|| "/usr/sbin/pgbouncer".into()));
        let process = User::find()
            .command(&program)
            .arg(place.join("settings"))
            .stdout(Stdio::null())
            .stderr(fs::File::create(&log).expect("a file"))
            .spawn()
            .expect("PgBouncer starts: run `apt-get install pgbouncer`");
        self.processes.push(process);
        let begun = Instant::now();
        loop {
            let text = fs::read_to_string(&log).expect("a log");
            if text.contains("process up") {
                return;
            }
            assert!(
                begun.elapsed() < START_TIMEOUT,
                "it does not listen: {text}"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the present text of its configuration.
    ///
    /// # Panics
    /// If the file is gone.
    #[must_use]
    pub fn read_settings(&self) -> String {
        fs::read_to_string(self.directory.path().join("settings")).expect("a file")
    }

    /// The TCP port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the superuser's connection string for a database.
    #[must_use]
    pub fn dsn(&self, database: &str) -> String {
        self.dsn_as("postgres", database)
    }

    /// Returns a role's connection string for a database.
    #[must_use]
    pub fn dsn_as(&self, role: &str, database: &str) -> String {
        format!("postgres://{role}@127.0.0.1:{}/{database}", self.port)
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.directory.path().join("log-0")).unwrap_or_default();
            let newest: Vec<&str> = log.lines().rev().take(SHOWN_LINES).collect();
            eprintln!("PgBouncer's log, newest first:\n{}", newest.join("\n"));
        }
        for process in &mut self.processes {
            // It may already have exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
