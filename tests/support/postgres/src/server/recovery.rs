//! Recovers a server to an exact LSN with PostgreSQL's own recovery. Backups are compared with the
//! result.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{START_TIMEOUT, Server};
use crate::options::Options;

/// A copy of the files of a cleanly stopped server.
///
/// [`ColdCopy::recovered_to`] reproduces the server at a later LSN, provided that the WAL up to
/// there is flushed and retained (`wal_keep_size`).
#[derive(Debug)]
pub struct ColdCopy {
    directory: tempfile::TempDir,
}

impl ColdCopy {
    /// Stops the server, copies its files, and starts it again.
    ///
    /// # Panics
    /// If it does not stop or start, or the disk is full.
    #[must_use]
    pub fn of(server: &Server) -> Self {
        let directory = tempfile::Builder::new().prefix("holdfast-cold-").tempdir();
        let directory = directory.expect("a temporary directory");
        server.stop();
        copy(&server.data(), &directory.path().join("data"));
        server.launch();
        Self { directory }
    }

    /// Starts a separate server that has replayed exactly the WAL records of `origin` that begin
    /// before `lsn`. It contains the transactions whose commit records precede `lsn`.
    ///
    /// # Panics
    /// If it does not start, or the WAL does not reach that far.
    #[must_use]
    pub fn recovered_to(&self, origin: &Server, lsn: &str) -> Server {
        let restore = format!("cp {}/%f %p", origin.data().join("pg_wal").display());
        let options = origin
            .options
            .clone()
            .set("restore_command", &restore)
            .set("recovery_target_lsn", lsn)
            .set("recovery_target_inclusive", "off")
            .set("recovery_target_action", "promote")
            // Accept no connections until recovery reaches the target.
            .set("hot_standby", "off");
        let server = Server::place(options);
        copy(&self.directory.path().join("data"), &server.data());
        let signal = server.data().join("recovery.signal");
        std::fs::write(&signal, "").expect("a signal file");
        server.user.own(&signal);
        server.finish_setup();
        server.launch();
        // The server is running before recovery reaches the target.
        let begun = Instant::now();
        while let Err(error) = server.try_psql("postgres", "SELECT 1") {
            assert!(
                begun.elapsed() < START_TIMEOUT,
                "the server does not recover: {error}\n{}",
                server.log()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        server
    }
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(status.expect("cp starts").success(), "cp failed");
}

impl Server {
    /// Starts a hot standby from a copy of a primary's files, for versions without `pg_basebackup`.
    /// The primary is stopped meanwhile. The standby has none of its slots, and `options` must say
    /// how to reach it.
    ///
    /// # Panics
    /// If either does not start.
    #[must_use]
    pub fn copied_standby(primary: &Self, options: Options) -> Self {
        let standby = Self::place(options);
        primary.stop();
        copy(&primary.data(), &standby.data());
        primary.launch();
        for slot in std::fs::read_dir(standby.data().join("pg_replslot")).expect("slots") {
            std::fs::remove_dir_all(slot.expect("a slot").path()).expect("it can be removed");
        }
        standby.put_file("standby.signal", b"");
        standby.finish_setup();
        standby.launch();
        standby
    }

    /// Runs a server program such as `pg_resetwal` on the data directory (`-D`), as the server's
    /// user. The server must be stopped.
    ///
    /// # Panics
    /// With the program's error, if it fails.
    pub fn run_on_data(&self, program: &str, arguments: &[&str]) {
        let mut command = self.user.command(&self.binaries.join(program));
        command.args(arguments).arg("-D").arg(self.data());
        let output = command
            .output()
            .unwrap_or_else(|error| panic!("{program} does not start: {error}"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program} failed: {error}");
    }

    /// Overwrites the start of a page in a relation's file, as a faulty disk would, and returns the
    /// old bytes. The server is stopped meanwhile. `relation` is a `regclass` expression, such as
    /// `'public.t'`.
    ///
    /// # Panics
    /// If there is no such page.
    pub fn overwrite_page(
        &self,
        database: &str,
        relation: &str,
        page: usize,
        bytes: &[u8],
    ) -> Vec<u8> {
        /// The page size in bytes, which is the same in all the builds.
        const PAGE: usize = 8192;
        let path = self.psql(
            database,
            &format!("SELECT pg_relation_filepath({relation})"),
        );
        self.stop();
        let path = self.data().join(path);
        let mut content = std::fs::read(&path).expect("the relation's file");
        let there = &mut content[page * PAGE..][..bytes.len()];
        let before = there.to_vec();
        there.copy_from_slice(bytes);
        std::fs::write(&path, content).expect("the relation's file");
        self.launch();
        before
    }

    /// Puts a file into the data directory, as the server's user.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn put_file(&self, name: &str, content: &[u8]) {
        let path = self.data().join(name);
        std::fs::write(&path, content).expect("a file of the data directory");
        self.user.own(&path);
    }
}
