//! PgBouncer in front of a server.

use holdfast_test_ports::free_port;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::guard::User;
use crate::provider::PASSWORD;
use crate::server::Server;

/// How long PgBouncer may take to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A PgBouncer that asks its clients for no password. It rejects connections with unknown startup
/// parameters.
#[derive(Debug)]
pub struct Pooler {
    port: u16,
    process: Child,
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
        let user = User::find();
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
        let users = roles
            .iter()
            .map(|role| format!("\"{role}\" \"{PASSWORD}\"\n"));
        fs::write(place.join("users"), users.collect::<String>()).expect("a file");
        user.own(place);
        let log = fs::File::create(place.join("log")).expect("a file");
        let process = user
            .command(Path::new("/usr/sbin/pgbouncer"))
            .arg(place.join("settings"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("PgBouncer starts: run `apt-get install pgbouncer`");
        let pooler = Self {
            port,
            process,
            directory,
        };
        let begun = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            let log = fs::read_to_string(pooler.directory.path().join("log"));
            assert!(
                begun.elapsed() < START_TIMEOUT,
                "it does not listen: {log:?}"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        pooler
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
        // It may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
