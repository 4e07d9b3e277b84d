//! Holds an application's requests during a cutover, and then sends them to the new server.
//!
//! Each of the three actions can be repeated, because a cutover that was killed does not know how far it had come.

mod pgbouncer;
mod pgbouncer_file;

use holdfast_env::Env;
use holdfast_postgres::restore::cutover::{Findings, MovedNames};
use holdfast_postgres::server::dsn::{Dsn, Host};
use holdfast_types::Fault;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

use self::pgbouncer::PgBouncer;

/// How long the commands that switch and resume may take. The one that pauses has the cutover's limit.
const COMMAND_DEADLINE: Duration = Duration::from_secs(300);

/// How the user's application reaches its database.
#[derive(Debug, Clone, Default)]
pub struct TrafficOptions {
    /// The admin consoles of PgBouncers.
    pub poolers: Vec<Dsn>,
    /// The poolers' configuration file on this machine, if its path differs from the path that the
    /// poolers report.
    pub pooler_file: Option<PathBuf>,
    pub pause_command: Option<String>,
    /// If this command is given, Holdfast does not edit the poolers' files.
    pub switch_command: Option<String>,
    pub resume_command: Option<String>,
}

/// Where the databases move.
#[derive(Debug, Clone)]
pub struct Route {
    pub old: Dsn,
    pub new: Dsn,
    pub databases: Vec<MovedNames>,
}

/// Returns the host as a configuration file names it.
fn name_host(dsn: &Dsn) -> &str {
    let (Host::Tcp(host) | Host::Local(host)) = &dsn.host;
    dsn.certificate_name.as_deref().unwrap_or(host)
}

#[derive(Debug)]
pub struct Traffic {
    options: TrafficOptions,
    route: Route,
    poolers: Vec<PgBouncer>,
}

impl Traffic {
    /// Finds the poolers' entries for the databases, and checks that they can be switched.
    ///
    /// # Errors
    /// A pooler cannot be reached or administered, has no such entry, or its file cannot be edited.
    pub async fn plan(env: &Env, options: TrafficOptions, route: Route) -> Result<Self, Fault> {
        let mut poolers = Vec::new();
        for address in &options.poolers {
            poolers.push(PgBouncer::plan(env, address, &route, &options).await?);
        }
        Ok(Self {
            options,
            route,
            poolers,
        })
    }

    /// Returns whether the cutover sends the application to the new server.
    pub fn is_switched(&self) -> bool {
        !self.poolers.is_empty() || self.options.switch_command.is_some()
    }

    /// Describes for the plan what happens to the traffic.
    pub fn describe(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.poolers.iter().map(PgBouncer::describe).collect();
        for (moment, command) in [
            ("pause", &self.options.pause_command),
            ("switch", &self.options.switch_command),
            ("resume", &self.options.resume_command),
        ] {
            if command.is_some() {
                lines.push(format!("your {moment} command runs"));
            }
        }
        lines
    }

    /// Returns what keeps the application from going on unharmed.
    pub fn list_findings(&self) -> Findings {
        let mut findings = Findings::default();
        for pooler in &self.poolers {
            findings.differences.extend(pooler.list_differences());
        }
        findings
    }

    /// Says how to let the traffic flow by hand. Returns `None` if nothing pauses it.
    pub fn describe_way_out(&self) -> Option<String> {
        let mut ways: Vec<String> = self
            .poolers
            .iter()
            .filter_map(PgBouncer::describe_way_out)
            .collect();
        if self.options.pause_command.is_some() {
            ways.push("your resume command".to_owned());
        }
        (!ways.is_empty()).then(|| ways.join(", and "))
    }

    /// Holds new requests, and waits for those that are under way. It may be cancelled.
    ///
    /// # Errors
    /// After any error, the caller must [resume](Self::resume).
    pub async fn pause(&self) -> Result<(), Fault> {
        self.run_command("pause", self.options.pause_command.as_deref())
            .await?;
        for pooler in &self.poolers {
            pooler.pause().await?;
        }
        Ok(())
    }

    /// Points the traffic at the new server.
    ///
    /// # Errors
    /// A command fails, or a pooler does not take the new address.
    pub async fn switch(&self) -> Result<(), Fault> {
        self.run_command("switch", self.options.switch_command.as_deref())
            .await?;
        for pooler in &self.poolers {
            pooler.switch(&self.route).await?;
        }
        Ok(())
    }

    /// Lets the requests continue. If one pooler fails, the other poolers are still resumed.
    ///
    /// # Errors
    /// The first failure.
    pub async fn resume(&self) -> Result<(), Fault> {
        let mut outcome = Ok(());
        for pooler in &self.poolers {
            outcome = outcome.and(pooler.resume().await);
        }
        outcome.and(
            self.run_command("resume", self.options.resume_command.as_deref())
                .await,
        )
    }

    /// Runs one of the user's commands in a shell. Names reach it only through its environment.
    async fn run_command(&self, moment: &str, line: Option<&str>) -> Result<(), Fault> {
        let Some(line) = line else {
            return Ok(());
        };
        let Route {
            old,
            new,
            databases,
        } = &self.route;
        let names: Vec<&str> = databases.iter().map(|names| names.new.as_str()).collect();
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .env("OLD_HOST", name_host(old))
            .env("OLD_PORT", old.port.to_string())
            .env("NEW_HOST", name_host(new))
            .env("NEW_PORT", new.port.to_string())
            .env("NEW_DATABASES", names.join("\n"))
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .kill_on_drop(true);
        let failure = match tokio::time::timeout(COMMAND_DEADLINE, command.status()).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => format!("ended with {status}"),
            Ok(Err(error)) => format!("cannot be started: {error}"),
            Err(_) => format!("has not ended within {} s", COMMAND_DEADLINE.as_secs()),
        };
        Err(Fault::precondition(format!(
            "the command after --{moment}-command {failure}"
        )))
    }
}
