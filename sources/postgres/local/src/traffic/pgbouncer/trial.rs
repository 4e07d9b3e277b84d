//! Lets PgBouncer log in to the new server, as each role and from each process.
//!
//! PgBouncer may take a password from its file, from an entry, from a query or from its client, and has no command
//! that tries one. So each entry gets a copy that leads to the new server, and the roles connect to that copy.

use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::session::{PoolerConnection, is_password_missing};
use holdfast_postgres::standby::cutover::PoolUsers;
use holdfast_types::{Fault, Shortfall};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::processes::TRIES_PER_PROCESS;
use super::{Entry, OTHER_WAY, PgBouncer, read_cell};
use crate::traffic::pgbouncer_file::{self, Destination, quote_name};
use crate::traffic::{LoginTrial, Route, SERVER_IDENTITY, TrialStage, name_host};

pub(super) const TRIAL_PREFIX: &str = "holdfast_trial_";

/// The longest name of an entry, in bytes.
const MAX_NAME_BYTES: usize = 63;

/// How long a role may take to get an answer. PgBouncer lets its client wait if the server is out of reach.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);

/// The name under which the user accepts that a whole pooler is not tried.
const UNTRIED_POOLER: &str = "pooler";

impl Entry {
    fn name_trial(&self) -> String {
        let mut name = format!("{TRIAL_PREFIX}{}", self.name);
        while name.len() > MAX_NAME_BYTES {
            name.pop();
        }
        name
    }
}

/// Why a role's way through the pooler is not proved.
#[derive(Debug)]
enum Obstacle {
    /// The pooler asks for a password, and the cutover has none.
    NoPassword,
    /// The pooler does not admit the role from this machine.
    NotAdmitted(Fault),
    /// The role gets no answer from the new server.
    Fails(Fault),
}

impl PgBouncer {
    fn list_trial_names(&self) -> impl Iterator<Item = String> {
        self.entries.iter().map(Entry::name_trial)
    }

    /// Lists the names that lead to the new databases during a trial, or else after the switch.
    pub(in crate::traffic) fn list_new_names(&self, is_trial: bool) -> Vec<String> {
        if is_trial {
            return self.list_trial_names().collect();
        }
        self.entries
            .iter()
            .map(|entry| entry.name.clone())
            .collect()
    }

    /// Adds the roles of `--login` to the users of each entry that admits them. A role for migrations often
    /// bypasses the pooler.
    pub(in crate::traffic) async fn add_users(&mut self) {
        let mut entries = self.entries.clone();
        for entry in &mut entries {
            for login in &self.logins {
                if self.log_in(&login.user, &entry.name).await.is_ok() {
                    entry.users.insert(login.user.clone());
                }
            }
        }
        self.entries = entries;
    }

    pub(in crate::traffic) fn list_users(&self, users: &mut PoolUsers) {
        let roles = self.entries.iter().flat_map(|entry| &entry.users);
        users.roles.extend(roles.cloned());
        users.password_queries.insert(self.auth_query.clone());
    }

    /// Returns whether a trial at this stage has anybody to try.
    pub(in crate::traffic) fn needs_trial(&self, stage: TrialStage<'_>) -> bool {
        let mut entries = self.entries.iter();
        !matches!(stage, TrialStage::Prepared) || entries.any(|entry| !entry.users.is_empty())
    }

    /// Adds the copies of the entries.
    pub(in crate::traffic) async fn add_trial_entries(
        &self,
        route: &Route,
        stage: TrialStage<'_>,
    ) -> Result<(), Fault> {
        for file in &self.files {
            for entry in &self.entries {
                let name = entry.name_trial();
                let destination = Destination {
                    host: name_host(&route.new),
                    port: route.new.port,
                    database: match stage {
                        TrialStage::Prepared => &route.new.database,
                        TrialStage::Plan { .. } | TrialStage::Open => &entry.new_database,
                    },
                };
                // A killed cutover may have left its copy.
                pgbouncer_file::remove_entry(file, &name)?;
                pgbouncer_file::add_copy(&self.find_line(file, entry)?, &name, destination)?;
            }
        }
        self.reload_files().await
    }

    pub(in crate::traffic) async fn remove_trial_entries(&self) -> Result<(), Fault> {
        for file in &self.files {
            for name in self.list_trial_names() {
                pgbouncer_file::remove_entry(file, &name)?;
            }
        }
        self.reload_files().await
    }

    async fn reload_files(&self) -> Result<(), Fault> {
        if self.files.is_empty() {
            return Ok(());
        }
        for console in self.open_consoles().await? {
            self.ask_between_logins(&console, "RELOAD").await?;
        }
        Ok(())
    }

    /// Tries the users of each entry through the entry's copy. `server` is the new server's answer to
    /// [`SERVER_IDENTITY`].
    pub(in crate::traffic) async fn try_users(
        &mut self,
        route: &Route,
        server: &str,
        stage: TrialStage<'_>,
    ) -> Result<LoginTrial, Fault> {
        let consoles = self.open_consoles().await?;
        let mut trial = LoginTrial::default();
        let mut entries = self.entries.clone();
        for entry in &mut entries {
            if matches!(stage, TrialStage::Plan { .. })
                && let Some(difference) = self.check_trial_entry(&consoles, entry, route).await?
            {
                trial.differences.push(difference);
                entry.users.clear();
            }
            self.try_entry(&consoles, entry, server, stage, &mut trial)
                .await?;
        }
        self.entries = entries;
        Ok(trial)
    }

    async fn try_entry(
        &self,
        consoles: &[PoolerConnection],
        entry: &mut Entry,
        server: &str,
        stage: TrialStage<'_>,
        trial: &mut LoginTrial,
    ) -> Result<(), Fault> {
        let roles = match stage {
            TrialStage::Plan { .. } | TrialStage::Prepared => std::mem::take(&mut entry.users),
            TrialStage::Open => entry.proved_users.clone(),
        };
        if roles.is_empty() {
            return Ok(());
        }
        let name = entry.name_trial();
        let mut obstacles = BTreeMap::new();
        self.reconnect(consoles, &name).await?;
        for role in roles {
            let is_missing =
                matches!(stage, TrialStage::Plan { missing } if missing.contains(&role));
            let tried = if is_missing {
                self.log_in(&role, &entry.name).await.map(drop)
            } else {
                self.try_user(consoles, &name, &role, server).await?
            };
            match tried {
                Ok(()) if is_missing => entry.users.extend([role]),
                Ok(()) => entry.proved_users.extend([role]),
                Err(Obstacle::NotAdmitted(fault)) if !is_missing => {
                    let obstacle = self.find_cause(entry, &role, fault).await;
                    obstacles.insert(role, obstacle);
                }
                Err(obstacle) => obstacles.extend([(role, obstacle)]),
            }
        }
        // An `auth_user`, or the user of the entry itself, has logged in for the others.
        let proved = self.list_server_users(consoles, &name).await?;
        self.reconnect(consoles, &name).await?;
        for (role, obstacle) in obstacles {
            if matches!(obstacle, Obstacle::Fails(_)) || !proved.contains(&role) {
                trial
                    .differences
                    .push(self.describe_obstacle(&role, obstacle));
            }
        }
        trial.proved_roles.extend(proved);
        Ok(())
    }

    /// Returns the reason for which an entry cannot be tried at all.
    ///
    /// # Errors
    /// A process has not read the edited file, and so could not be switched either.
    async fn check_trial_entry(
        &self,
        consoles: &[PoolerConnection],
        entry: &Entry,
        route: &Route,
    ) -> Result<Option<Shortfall>, Fault> {
        let name = entry.name_trial();
        let pooler = self.name();
        for console in consoles {
            let rows = self.ask(console, "SHOW DATABASES").await?;
            if rows.iter().any(|row| read_cell(row, "name") == name) {
                continue;
            }
            if !self.files.is_empty() {
                let message = format!(
                    "a process of {pooler} does not read {}, so the cutover cannot switch it",
                    self.name_files()
                );
                return Err(Fault::precondition(message).hint(OTHER_WAY));
            }
            let what = format!(
                "{pooler} is not tried with the new server, because the cutover does not edit its file"
            );
            let remedy = format!(
                "in that file, copy the entry {} to one named {} with host={} port={} dbname={}, and run RELOAD",
                quote_name(&entry.name),
                quote_name(&name),
                name_host(&route.new),
                route.new.port,
                entry.new_database
            );
            return Ok(Some(Shortfall::new(UNTRIED_POOLER, what, remedy)));
        }
        if !entry.users.is_empty() {
            return Ok(None);
        }
        let what = format!(
            "{pooler} is not tried with the new server, because no role is known to use {}",
            entry.name.escape_debug()
        );
        let remedy = "give the application's role with --login";
        Ok(Some(Shortfall::new(UNTRIED_POOLER, what, remedy)))
    }

    /// Closes the server connections of an entry. One that stayed open would prove no login.
    async fn reconnect(&self, consoles: &[PoolerConnection], name: &str) -> Result<(), Fault> {
        for console in consoles {
            self.ask_between_logins(console, &format!("RECONNECT {}", quote_name(name)))
                .await?;
        }
        Ok(())
    }

    /// Connects as a role until it has got an answer through each process.
    async fn try_user(
        &self,
        consoles: &[PoolerConnection],
        name: &str,
        role: &str,
        server: &str,
    ) -> Result<Result<(), Obstacle>, Fault> {
        let mut untried: Vec<&PoolerConnection> = consoles.iter().collect();
        for _ in 0..TRIES_PER_PROCESS * consoles.len() {
            let client = match self.reach_server(role, name, server).await {
                Ok(client) => client,
                Err(obstacle) => return Ok(Err(obstacle)),
            };
            let mut others = Vec::new();
            for console in untried {
                if consoles.len() > 1 && !self.has_client(console, name, role).await? {
                    others.push(console);
                }
            }
            drop(client);
            if others.is_empty() {
                return Ok(Ok(()));
            }
            untried = others;
        }
        let fault = Fault::unavailable("its connections do not reach each process");
        Ok(Err(Obstacle::Fails(fault)))
    }

    /// Decides whether the pooler or the new server has refused a role's login.
    async fn find_cause(&self, entry: &Entry, role: &str, fault: Fault) -> Obstacle {
        if entry.proved_users.contains(role) {
            return Obstacle::Fails(fault);
        }
        match self.log_in(role, &entry.name).await {
            Ok(_) => Obstacle::Fails(fault),
            Err(own) => own,
        }
    }

    async fn has_client(
        &self,
        console: &PoolerConnection,
        name: &str,
        role: &str,
    ) -> Result<bool, Fault> {
        let clients = self.ask(console, "SHOW CLIENTS").await?;
        Ok(clients.iter().any(|client| {
            read_cell(client, "database") == name && read_cell(client, "user") == role
        }))
    }

    /// Lists the roles as which each process is logged in to the server of an entry.
    async fn list_server_users(
        &self,
        consoles: &[PoolerConnection],
        name: &str,
    ) -> Result<BTreeSet<String>, Fault> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for console in consoles {
            let mut servers = self.ask(console, "SHOW SERVERS").await?;
            servers.retain(|row| read_cell(row, "database") == name);
            servers.retain(|row| read_cell(row, "state") != "new");
            let users: BTreeSet<&str> = servers.iter().map(|row| read_cell(row, "user")).collect();
            for user in users {
                *counts.entry(user.to_owned()).or_default() += 1;
            }
        }
        counts.retain(|_, count| *count == consoles.len());
        Ok(counts.into_keys().collect())
    }

    async fn log_in(&self, role: &str, name: &str) -> Result<PoolerConnection, Obstacle> {
        let login = self.logins.iter().find(|login| login.user == role);
        let own = Some(&self.dsn).filter(|own| own.user == role);
        let dsn = Dsn {
            user: role.to_owned(),
            password: login.or(own).and_then(|known| known.password.clone()),
            password_file: login.or(own).and_then(|known| known.password_file.clone()),
            connect_timeout: ANSWER_DEADLINE,
            ..self.dsn.with_database(name)
        };
        let opened = PoolerConnection::open(&self.env, &dsn).await;
        opened.map_err(|fault| {
            if is_password_missing(&fault) {
                Obstacle::NoPassword
            } else {
                Obstacle::NotAdmitted(fault)
            }
        })
    }

    /// Logs in, and checks that the expected server answers. A host's name may mean another on the pooler's machine.
    async fn reach_server(
        &self,
        role: &str,
        name: &str,
        server: &str,
    ) -> Result<PoolerConnection, Obstacle> {
        let client = self.log_in(role, name).await?;
        let fault = match tokio::time::timeout(ANSWER_DEADLINE, client.ask(SERVER_IDENTITY)).await {
            Ok(Ok(rows)) if rows.iter().any(|row| read_cell(row, "identity") == server) => {
                return Ok(client);
            }
            Ok(Ok(_)) => Fault::precondition("another server answers at that address"),
            Ok(Err(fault)) => fault,
            Err(_) => Fault::unavailable("a query gets no answer"),
        };
        Err(Obstacle::Fails(fault))
    }

    /// Checks that the application's own entries lead to the new server, after the switch.
    pub(in crate::traffic) async fn confirm_switch(
        &self,
        route: &Route,
        server: &str,
        accepted: &[String],
    ) -> Result<(), Fault> {
        for console in self.find_processes().await? {
            self.refuse_old_entries(&console, route).await?;
        }
        // A repeated cutover has had no trial, and relies on the roles that the user has given.
        let is_given = |role: &&String| {
            let names = [format!("pooler:{role}"), format!("login:{role}")];
            self.logins.iter().any(|login| login.user == **role)
                && !names.iter().any(|name| accepted.contains(name))
        };
        for entry in &self.entries {
            for role in entry
                .users
                .iter()
                .filter(is_given)
                .chain(&entry.proved_users)
            {
                if let Err(Obstacle::Fails(fault) | Obstacle::NotAdmitted(fault)) =
                    self.reach_server(role, &entry.name, server).await
                {
                    let failure = self.describe_obstacle(role, Obstacle::Fails(fault));
                    return Err(Fault::precondition(failure.what).hint(failure.remedy));
                }
            }
        }
        Ok(())
    }

    fn describe_obstacle(&self, role: &str, obstacle: Obstacle) -> Shortfall {
        let pooler = self.name();
        let shown = role.escape_debug();
        match obstacle {
            Obstacle::NoPassword => Shortfall::new(
                format!("login:{role}"),
                format!("role {shown} is not tried through {pooler}, which asks for its password"),
                "give the role and its password with --login",
            ),
            Obstacle::NotAdmitted(fault) => Shortfall::new(
                format!("login:{role}"),
                format!(
                    "role {shown} is not tried through {pooler}: {}",
                    fault.message
                ),
                "give --login the password that the role has in PgBouncer, and let PgBouncer admit this machine",
            ),
            Obstacle::Fails(fault) => Shortfall::new(
                format!("pooler:{role}"),
                format!(
                    "role {shown} does not reach the new server through {pooler}: {}",
                    fault.message
                ),
                "PgBouncer's log has the cause. If its auth_file has a SCRAM secret for the role, copy that very secret to \
                 the new server: ALTER ROLE … PASSWORD 'SCRAM-SHA-256$…'. If the file has an MD5 hash, put the password there. \
                 An auth_user needs its password and rights on the new server too",
            ),
        }
    }
}
