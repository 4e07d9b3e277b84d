//! Starts and stops the process, in the background or as a service.

use holdfast_client::ControlApi;
use holdfast_types::Fault;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::OwnCluster;
use super::files::{CONFIG, LOG, PID};
use super::service::Service;
use crate::context::Context;
use crate::programs::find_holdfast;

/// How long the process may take to start, and to stop.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl OwnCluster {
    /// Starts the process unless it runs, and waits for its worker. `own` has the cluster's key.
    pub(super) async fn run_process(&self, own: &Context) -> Result<(), Fault> {
        let service = Service::find(&self.directory);
        let mut child = None;
        if !own.is_listening(&self.listen).await {
            match &service {
                Some(service) => service.control("start")?,
                None => {
                    let started = self.spawn(&find_holdfast()?).map_err(|error| {
                        Fault::precondition(format!("cannot start the cluster: {error}"))
                    })?;
                    self.write(own, PID, &child.insert(started).id().to_string())?;
                }
            }
        }
        let api = own.client()?;
        let deadline = own.env.clock.monotonic() + TIMEOUT;
        loop {
            if own.is_listening(&self.listen).await {
                let workers = api.cluster_status().await?.workers;
                if workers.iter().any(|worker| worker.connected) {
                    return Ok(());
                }
            }
            let has_ended = child
                .as_mut()
                .is_some_and(|child| !matches!(child.try_wait(), Ok(None)));
            if has_ended || own.env.clock.monotonic() > deadline {
                return Err(self.explain_failed_start(service.as_ref()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn explain_failed_start(&self, service: Option<&Service>) -> Fault {
        let log = fs::read_to_string(self.path(LOG)).unwrap_or_default();
        let error = log.lines().rfind(|line| line.starts_with("error: "));
        let reason = match error {
            Some(error) if service.is_none() => error,
            _ => "it does not answer",
        };
        let place = service.map_or(self.path(LOG), Service::describe_log);
        Fault::precondition(format!("the cluster has not started: {reason}"))
            .hint(format!("see {place}"))
    }

    fn spawn(&self, program: &Path) -> io::Result<Child> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.path(LOG))?;
        Command::new(program)
            .args(["start", "--config", &self.path(CONFIG)])
            .current_dir(&self.directory)
            .process_group(0)
            .env_clear()
            .envs(self.read_variables().iter())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
    }

    /// Returns the id of the background process, if the process runs. Checks the command line,
    /// because another process may have the stored id after a reboot.
    fn find_process(&self) -> Option<Pid> {
        let number = fs::read_to_string(self.path(PID))
            .ok()?
            .trim()
            .parse()
            .ok()?;
        let line = fs::read(format!("/proc/{number}/cmdline")).ok()?;
        let config = self.path(CONFIG);
        let is_own = line
            .split(|byte| *byte == 0)
            .any(|word| word == config.as_bytes());
        if is_own { Pid::from_raw(number) } else { None }
    }

    /// Stops the process. Its jobs continue at the next start.
    pub(super) async fn stop_process(&self, context: &Context) -> Result<(), Fault> {
        if let Some(process) = self.find_process() {
            // An error is ignored, because the process may have ended just now.
            let _ = kill_process(process, Signal::TERM);
            let deadline = context.env.clock.monotonic() + TIMEOUT;
            while self.find_process().is_some() && context.env.clock.monotonic() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        } else if let Some(service) = Service::find(&self.directory) {
            service.control("stop")?;
        }
        if context.is_listening(&self.listen).await {
            let message = format!("the cluster in {} still runs", self.directory);
            let hint = format!(
                "stop the process that listens on {}, and run this command again",
                self.listen
            );
            return Err(Fault::precondition(message).hint(hint));
        }
        let _ = fs::remove_file(self.path(PID));
        Ok(())
    }
}
