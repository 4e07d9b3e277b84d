//! Runs programs for the benchmark and measures their resource usage.

use futures::future::try_join_all;
use holdfast_env::Env;
use holdfast_types::Fault;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::path::Path;
use std::pin::pin;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use super::super::local_error;
use super::figures::Sample;
use super::processor;

/// The interval between samples of a program's memory.
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// How long after its client exits a session may take to end and have its times added to the
/// postmaster's.
const SESSION_ENDS_WITHIN: Duration = Duration::from_millis(300);
/// The number of stderr lines shown for a failed program.
const SHOWN_LINES: usize = 5;

/// A program to run. Its output is discarded by default.
#[derive(Debug)]
pub(super) struct Program {
    name: String,
    command: Command,
    /// Whether this is our own binary, which works in one process. For other programs, the memory
    /// of a single process would be meaningless.
    is_own: bool,
}

impl Program {
    pub(super) fn new(program: impl AsRef<OsStr>) -> Self {
        let name = Path::new(&program).file_name().unwrap_or_default();
        let name = name.to_string_lossy().into_owned();
        let mut command = Command::new(program);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        Self {
            name,
            command,
            is_own: false,
        }
    }

    /// Prepares to run `holdfast`.
    pub(super) fn of_holdfast() -> Result<Self, Fault> {
        let own = holdfast_cli::programs::find_holdfast()?;
        let mut program = Self::new(own);
        program.is_own = true;
        program
            .command
            .env_remove("HOLDFAST_COORDINATOR")
            .env_remove("HOLDFAST_KEY_FILE");
        Ok(program)
    }

    pub(super) fn args<A: AsRef<OsStr>>(mut self, arguments: impl IntoIterator<Item = A>) -> Self {
        self.command.args(arguments);
        self
    }

    pub(super) fn env(mut self, name: &str, value: &str) -> Self {
        self.command.env(name, value);
        self
    }

    /// Sets the user that the program runs as.
    pub(super) fn owner(mut self, uid: u32, gid: u32) -> Self {
        self.command.uid(uid).gid(gid);
        self
    }

    /// Redirects the program's output to a file.
    pub(super) fn output_to(mut self, path: &Path) -> Result<Self, Fault> {
        let file =
            std::fs::File::create(path).map_err(|error| local_error("make a file", &error))?;
        self.command.stdout(file);
        Ok(self)
    }

    /// Runs the program and returns its output.
    pub(super) async fn text(mut self) -> Result<String, Fault> {
        self.command.stdout(Stdio::piped());
        let running = self.start()?;
        let output = running.end().await?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Runs the program.
    pub(super) async fn run(self) -> Result<(), Fault> {
        self.start()?.end().await.map(drop)
    }

    /// Runs the program with these bytes as its input.
    pub(super) async fn feed(mut self, chunks: impl Iterator<Item = Vec<u8>>) -> Result<(), Fault> {
        self.command.stdin(Stdio::piped());
        let mut running = self.start()?;
        if let Some(mut input) = running.child.stdin.take() {
            for chunk in chunks {
                // The program has failed, and its own error says why.
                if input.write_all(&chunk).await.is_err() {
                    break;
                }
            }
        }
        running.end().await.map(drop)
    }

    /// Runs `work` while the program runs. The program has exited when this returns, so it holds no
    /// more locks.
    pub(super) async fn beside<T>(
        self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut running = self.start()?;
        let done = tokio::select! {
            biased;
            _ = running.child.wait() => {
                let message = format!("{} ended too early", running.name);
                running.end().await?;
                return Err(Fault::internal(message));
            }
            done = work => done,
        };
        // A killed backup would leave its lease, and the next command would wait for it to expire.
        let pid = (running.child.id()).and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let stopping = async {
            pid.map_or(Ok(()), |pid| kill_process(pid, Signal::INT))?;
            running.child.wait().await
        };
        let stopped = stopping.await;
        stopped.map_err(|error| local_error(&format!("stop {}", running.name), &error))?;
        done
    }

    fn start(mut self) -> Result<RunningProgram, Fault> {
        let child = self.command.spawn().map_err(|error| {
            let missing = error.kind() == std::io::ErrorKind::NotFound;
            let fault = local_error(&format!("start {}", self.name), &error);
            if missing {
                fault.hint("it comes with PostgreSQL's client programs; put it on the PATH")
            } else {
                fault
            }
        })?;
        Ok(RunningProgram {
            name: self.name,
            child,
            is_own: self.is_own,
        })
    }
}

/// A running program, which is killed on drop.
struct RunningProgram {
    name: String,
    child: Child,
    is_own: bool,
}

impl RunningProgram {
    async fn end(self) -> Result<Output, Fault> {
        let output = self.child.wait_with_output().await;
        let output =
            output.map_err(|error| local_error(&format!("wait for {}", self.name), &error))?;
        if output.status.success() {
            return Ok(output);
        }
        let stderr_tail = String::from_utf8_lossy(&output.stderr);
        let stderr_tail: Vec<&str> = stderr_tail.lines().rev().take(SHOWN_LINES).collect();
        let stderr_tail: Vec<&str> = stderr_tail.into_iter().rev().collect();
        Err(Fault::internal(format!(
            "{} failed ({}): {}",
            self.name,
            output.status,
            stderr_tail.join("; ")
        )))
    }
}

/// Measures programs.
#[derive(Debug, Clone)]
pub(super) struct Meter {
    pub(super) env: Env,
    /// The postmaster's pid, if the server is on this machine.
    pub(super) postmaster: Option<u32>,
}

impl Meter {
    /// Runs programs concurrently. Returns their combined usage, and the highest peak memory of any
    /// instance of this binary.
    pub(super) async fn measure(&self, programs: Vec<Program>) -> Result<Sample, Fault> {
        let server = || self.postmaster.and_then(processor::of_server);
        let server_before = server();
        let client_before = processor::of_ended_children();
        let started = self.env.clock.monotonic();
        let mut running = Vec::new();
        for program in programs {
            running.push(program.start()?);
        }
        let own = running.iter().filter(|one| one.is_own);
        let own: Vec<u32> = own.filter_map(|one| one.child.id()).collect();
        let mut ended = pin!(try_join_all(running.into_iter().map(RunningProgram::end)));
        let mut peak = None;
        loop {
            peak = peak.max(own.iter().filter_map(|id| processor::peak(*id)).max());
            tokio::select! {
                biased;
                done = &mut ended => {
                    done?;
                    break;
                }
                () = tokio::time::sleep(MEMORY_SAMPLE_INTERVAL) => {}
            }
        }
        let seconds = (self.env.clock.monotonic() - started).as_secs_f64();
        let client_after = processor::of_ended_children();
        tokio::time::sleep(SESSION_ENDS_WITHIN).await;
        Ok(Sample {
            seconds,
            client_cpu: difference(client_before, client_after),
            server_cpu: difference(server_before, server()),
            stored: None,
            peak,
        })
    }
}

fn difference(before: Option<f64>, after: Option<f64>) -> Option<f64> {
    Some(after? - before?)
}
