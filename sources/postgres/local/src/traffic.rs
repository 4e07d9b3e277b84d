//! Tries an application's way to the new server, holds its requests during a cutover, and then sends them there.
//!
//! Each action can be repeated, because a cutover that was killed does not know how far it had come.

mod pgbouncer;
mod pgbouncer_file;

use futures::future::try_join_all;
use holdfast_env::Env;
use holdfast_postgres::server::dsn::{Dsn, Host};
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres::server::text_row::query_rows;
use holdfast_postgres::standby::cutover::{DatabasePlan, Findings, MovedNames, PoolUsers};
use holdfast_types::{Fault, Shortfall};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

use self::pgbouncer::PgBouncer;

/// How long the commands that switch and resume may take. The others have the cutover's limit.
const COMMAND_DEADLINE: Duration = Duration::from_secs(300);

/// Selects a value that tells servers apart, and that no role's settings change.
const SERVER_IDENTITY: &str = "SELECT pg_catalog.encode(pg_catalog.timestamptz_send(pg_catalog.pg_postmaster_start_time()), 'hex') AS identity";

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
    pub check_command: Option<String>,
    /// The application's roles whose passwords the user has given.
    pub logins: Vec<Dsn>,
}

/// When the poolers' logins are tried.
#[derive(Debug, Clone, Copy)]
pub enum TrialStage<'a> {
    /// Before anything has changed. The roles that the new server lacks wait for the next stage.
    Plan { missing: &'a BTreeSet<String> },
    /// The promotions are prepared. Their databases admit nobody, so the maintenance database stands in for them.
    Prepared,
    /// The new databases are open with their real rights, and the traffic still waits.
    Open,
}

/// What a trial of the poolers' logins has found.
#[derive(Debug, Default)]
pub struct LoginTrial {
    pub differences: Vec<Shortfall>,
    /// The roles as which a pooler has logged in to the new server.
    pub proved_roles: BTreeSet<String>,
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
    env: Env,
    options: TrafficOptions,
    route: Route,
    poolers: Vec<PgBouncer>,
    has_trial_entries: bool,
}

impl Traffic {
    /// Finds the poolers' entries for the databases, and checks that they can be switched.
    ///
    /// # Errors
    /// A pooler cannot be reached or administered, has no such entry, or its file cannot be edited.
    pub async fn plan(env: &Env, options: TrafficOptions, route: Route) -> Result<Self, Fault> {
        let mut traffic = Self {
            env: env.clone(),
            options,
            route,
            poolers: Vec::new(),
            has_trial_entries: false,
        };
        traffic.read_poolers().await?;
        Ok(traffic)
    }

    async fn read_poolers(&mut self) -> Result<(), Fault> {
        let mut poolers = Vec::new();
        for address in &self.options.poolers {
            poolers.push(PgBouncer::plan(&self.env, address, &self.route, &self.options).await?);
        }
        self.poolers = poolers;
        Ok(())
    }

    /// Finds out who uses the poolers now, and through how many processes. The traffic must not be paused.
    ///
    /// # Errors
    /// As [`Self::plan`].
    pub async fn find_users(&mut self) -> Result<PoolUsers, Fault> {
        self.read_poolers().await?;
        let mut users = PoolUsers::default();
        for pooler in &mut self.poolers {
            pooler.add_users().await;
            pooler.list_users(&mut users);
        }
        Ok(users)
    }

    /// Lets each process of each pooler log in to the new server, as each of its users.
    ///
    /// The poolers' files keep an entry for that until [`Self::end_trial`], which must follow even an error.
    ///
    /// # Errors
    /// A pooler or the new server does not answer, or a file cannot be edited.
    pub async fn try_logins(&mut self, stage: TrialStage<'_>) -> Result<LoginTrial, Fault> {
        let mut trial = LoginTrial::default();
        if !self.poolers.iter().any(|pooler| pooler.needs_trial(stage)) {
            return Ok(trial);
        }
        let server = self.identify_new_server().await?;
        self.has_trial_entries = true;
        for pooler in &self.poolers {
            pooler.add_trial_entries(&self.route, stage).await?;
        }
        for pooler in &mut self.poolers {
            let own = pooler.try_users(&self.route, &server, stage).await?;
            trial.differences.extend(own.differences);
            trial.proved_roles.extend(own.proved_roles);
        }
        Ok(trial)
    }

    /// Checks that no pooler has got a process that was not tried.
    ///
    /// # Errors
    /// One has, or does not answer.
    pub async fn check_processes(&self) -> Result<(), Fault> {
        try_join_all(self.poolers.iter().map(PgBouncer::check_processes)).await?;
        Ok(())
    }

    /// Runs the user's check of the new databases.
    ///
    /// # Errors
    /// The check fails.
    pub async fn run_check(&self) -> Result<(), Fault> {
        self.run_command("check", self.options.check_command.as_deref())
            .await
    }

    /// Removes the entries of [`Self::try_logins`].
    ///
    /// # Errors
    /// The first failure.
    pub async fn end_trial(&mut self) -> Result<(), Fault> {
        let mut outcome = Ok(());
        if !std::mem::take(&mut self.has_trial_entries) {
            return outcome;
        }
        for pooler in &self.poolers {
            outcome = outcome.and(pooler.remove_trial_entries().await);
        }
        outcome
    }

    /// Checks that the resumed traffic reaches the new server. `accepted` names the differences that do not count.
    ///
    /// # Errors
    /// A process still leads to the old server, or a role gets no answer.
    pub async fn confirm_switch(&self, accepted: &[String]) -> Result<(), Fault> {
        for pooler in &self.poolers {
            let server = self.identify_new_server().await?;
            pooler
                .confirm_switch(&self.route, &server, accepted)
                .await?;
        }
        Ok(())
    }

    async fn identify_new_server(&self) -> Result<String, Fault> {
        let session = Session::connect(&self.env, &self.route.new, Purpose::Control).await?;
        let rows = query_rows(&session, "the new server", SERVER_IDENTITY).await?;
        Ok(rows.iter().map(|row| row.text("identity")).collect())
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
            ("check", &self.options.check_command),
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
    pub fn list_findings(&self, plans: &[DatabasePlan]) -> Findings {
        let mut findings = Findings::default();
        for pooler in &self.poolers {
            findings.differences.extend(pooler.list_differences());
            let databases = self.route.databases.iter().zip(plans);
            for (names, _) in databases.filter(|(_, plan)| plan.is_read_only) {
                findings.differences.extend(pooler.check_read_only(names));
            }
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
        try_join_all(self.poolers.iter().map(PgBouncer::pause)).await?;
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
        let pools: BTreeSet<String> = self
            .poolers
            .iter()
            .flat_map(|pooler| pooler.list_new_names(self.has_trial_entries))
            .collect();
        let pools: Vec<String> = pools.into_iter().collect();
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .env("OLD_HOST", name_host(old))
            .env("OLD_PORT", old.port.to_string())
            .env("NEW_HOST", name_host(new))
            .env("NEW_PORT", new.port.to_string())
            .env("NEW_DATABASES", names.join("\n"))
            .env("TRIAL_POOLS", pools.join("\n"))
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
