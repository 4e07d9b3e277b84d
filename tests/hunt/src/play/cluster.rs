//! The cluster of one process that protects the source in a play.

use holdfast_postgres_testing::Server;
use holdfast_test_ports::free_port;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::directory::PID_FILE;
use crate::Result;
use crate::program::{self, Ending, Invocation, Output, Program};
use crate::script::{Job, Setup};
use crate::servers::DATABASE;

/// How long the process may take to start, and a job to make room for another.
pub(super) const PATIENCE: Duration = Duration::from_secs(90);

const RETRY: Duration = Duration::from_millis(50);

/// The exit code of a request that the current state does not allow.
const NOT_NOW: i32 = 4;

/// Stands in for `pg_dump`. One that dumps a snapshot waits while the file `paused` exists, for at
/// most two seconds, and says so with the file `waiting`.
const PG_DUMP: &str = r#"#!/bin/sh
here=${0%/*}
case "$*" in *--snapshot*)
    tries=0
    while [ -e "$here/paused" ] && [ $tries -lt 40 ]; do
        : > "$here/waiting"; sleep 0.05; tries=$((tries + 1))
    done
    [ $tries -eq 0 ] || rm -f "$here/paused"
esac
exec "{binaries}/pg_dump" "$@"
"#;

#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    program: &'a Program,
    setup: &'a Setup,
    directory: &'a Path,
    /// The directory of [`PG_DUMP`].
    tools: PathBuf,
    dsn: String,
    small_bytes: Option<String>,
    address: String,
    process: Option<Invocation>,
    has_source: bool,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(
        program: &'a Program,
        setup: &'a Setup,
        directory: &'a Path,
        source: &Server,
    ) -> Result<Self> {
        let tools = directory.join("tools");
        fs::create_dir(&tools)?;
        let pg_dump = PG_DUMP.replace("{binaries}", &source.binaries().to_string_lossy());
        // Another thread's child could inherit a file that this process writes, and keep it from running.
        let mut writer = Command::new("sh");
        writer.args(["-c", "cat > pg_dump"]).current_dir(&tools);
        Invocation::start(&mut writer, &pg_dump)?.wait()?;
        fs::set_permissions(tools.join("pg_dump"), fs::Permissions::from_mode(0o755))?;
        Ok(Self {
            program,
            setup,
            directory,
            tools,
            small_bytes: setup.small_bytes.clone(),
            dsn: source.dsn_as(setup.role.as_deref().unwrap_or("postgres"), DATABASE),
            address: format!("127.0.0.1:{}", free_port()),
            process: None,
            has_source: false,
        })
    }

    pub(crate) fn collection(&self) -> PathBuf {
        self.directory.join("collection")
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = self.program.command(self.directory, &self.tools);
        command.env("HOLDFAST_COORDINATOR", &self.address);
        command.arg("--json").args(words);
        command
    }

    fn start(&mut self) -> Result<()> {
        if self.process.is_some() {
            return Ok(());
        }
        let mut start = self.command(&["start", "--single", "--data-dir", "cluster"]);
        start.args(["--listen", &self.address]);
        start.envs(
            self.small_bytes
                .iter()
                .map(|bytes| ("HOLDFAST_SMALL_TABLE_BYTES", bytes)),
        );
        start.env("HOLDFAST_FOLLOWER_DELAY_SECONDS", "2");
        start.arg("--external-io-allow-dir").arg(self.directory);
        let process = Invocation::start(&mut start, "")?;
        fs::write(self.directory.join(PID_FILE), process.pid().to_string())?;
        self.process = Some(process);
        let member = format!("main={}", self.dsn);
        let words: &[&str] = if self.has_source {
            &["source", "list"]
        } else {
            &["source", "add", DATABASE, "--member", &member]
        };
        let answer = self.repeat(&mut self.command(words), |output| !output.is_ok())?;
        if !answer.is_ok() {
            return Err(format!("the cluster does not start: {}", answer.stderr).into());
        }
        self.has_source = true;
        Ok(())
    }

    /// Lets backups read from a replica of the source.
    pub(crate) fn set_replica(&mut self, replica: &Server) -> Result<()> {
        self.start()?;
        let member = format!("main={}", self.dsn);
        let replica = replica.dsn_as(self.setup.role.as_deref().unwrap_or("postgres"), DATABASE);
        let words = [
            "source",
            "update",
            DATABASE,
            "--member",
            &member,
            "--replica",
            &replica,
        ];
        let answer = program::run(&mut self.command(&words))?;
        if !answer.is_ok() {
            return Err(format!("the replica is refused: {}", answer.stderr).into());
        }
        Ok(())
    }

    fn repeat(&self, command: &mut Command, is_early: impl Fn(&Output) -> bool) -> Result<Output> {
        let started = Instant::now();
        loop {
            let output = program::run(command)?;
            if !is_early(&output) || started.elapsed() > PATIENCE {
                return Ok(output);
            }
            std::thread::sleep(RETRY);
        }
    }

    pub(crate) fn kill(&mut self) {
        // Another process may get its id. There is no file if it is not running.
        let _ = fs::remove_file(self.directory.join(PID_FILE));
        self.process = None;
    }

    /// Submits a job, unless another is in its way. The output's document has its number.
    pub(crate) fn submit(&mut self, job: Job) -> Result<Output> {
        self.start()?;
        let backup = ["backup", DATABASE, "--database", DATABASE, "--into"];
        let mut command = match job {
            Job::Compaction => self.command(&["backups", "compact"]),
            _ => self.command(&backup),
        };
        command.arg(self.collection()).arg("--detach");
        command.args(match job {
            Job::Compaction => &[][..],
            Job::Full => &["--start-chain"],
            Job::Incremental => &["--append"],
            Job::History => &["--append", "--revision-history"],
        });
        if job != Job::Compaction {
            command.args(&self.setup.backup_options);
        }
        program::run(&mut command)
    }

    /// Starts a command that ends with a job.
    pub(crate) fn watch(&mut self, job: &str) -> Result<Invocation> {
        self.start()?;
        Invocation::start(&mut self.command(&["job", "watch", job]), "")
    }

    pub(crate) fn create_point(&mut self, name: &str) -> Result<Invocation> {
        self.start()?;
        Invocation::start(&mut self.command(&["point", "add", name]), "")
    }

    pub(crate) fn pause_dump(&self) -> Result<()> {
        self.resume_dump();
        Ok(fs::write(self.tools.join("paused"), "")?)
    }

    pub(crate) fn is_dump_waiting(&self) -> bool {
        self.tools.join("waiting").exists()
    }

    pub(crate) fn resume_dump(&self) {
        for name in ["paused", "waiting"] {
            // It may not exist.
            let _ = fs::remove_file(self.tools.join(name));
        }
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Whether a submission was refused because of another job.
pub(super) fn is_busy(output: &Output) -> bool {
    output.ending == Ending::Exit(NOT_NOW) && output.stderr.contains("job ")
}
