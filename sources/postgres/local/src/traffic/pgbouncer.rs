//! Pauses, redirects and resumes the entries of one PgBouncer that lead to the old databases.

mod processes;
mod reloading;
mod trial;

use futures::future::try_join_all;
use holdfast_env::Env;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::session::{ConsoleRow, PoolerConnection};
use holdfast_postgres::standby::cutover::MovedNames;
use holdfast_types::{Fault, Shortfall};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::trial::TRIAL_PREFIX;
use super::pgbouncer_file::{self, Destination, quote_name};
use super::{Route, TrafficOptions, name_host};
use crate::server_address::is_this_machine;

/// How long the clients' open transactions may take to end. New requests wait meanwhile.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// How long any other command of the console may take.
const COMMAND_DEADLINE: Duration = Duration::from_secs(15);

const DEFAULT_PORT: &str = "5432";

const CONSOLE_DATABASE: &str = "pgbouncer";

/// How PgBouncer rejects a needless `RESUME`. All its errors have the same code.
const NOT_PAUSED: [&str; 2] = ["is not paused", "no such database"];

const READ_ONLY: &str = "default_transaction_read_only";

/// The first release that tracks [`READ_ONLY`] without being asked to.
const TRACKING_RELEASE: [u32; 2] = [1, 26];

const OTHER_WAY: &str =
    "name the file with --pgbouncer-file, or give a --switch-command that edits it";

/// A name under which the pooler's clients reach one of the databases.
#[derive(Debug, Clone)]
struct Entry {
    name: String,
    /// The database's name on the new server.
    new_database: String,
    /// Whether a client keeps its server connection until the client disconnects. A pause would
    /// then wait for ever.
    has_sessions: bool,
    /// The roles of its clients and pools that have yet to be tried with the new server.
    users: BTreeSet<String>,
    /// The roles that have reached the new server through a copy of this entry.
    proved_users: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct PgBouncer {
    env: Env,
    dsn: Dsn,
    /// The number of processes at this address.
    processes: usize,
    entries: Vec<Entry>,
    /// The configurations that the cutover edits. There is none if the user's command does that.
    files: BTreeSet<PathBuf>,
    /// The query with which the pooler may ask a server for passwords.
    auth_query: String,
    /// The entries in which it asks for them, as far as those stay on the old server.
    left_auth_entries: BTreeSet<String>,
    /// Whether it remembers [`READ_ONLY`] for each client, and sets it on whichever server the client uses next.
    tracks_read_only: bool,
    /// The application's roles whose passwords the user has given.
    logins: Vec<Dsn>,
}

fn read_cell<'a>(row: &'a ConsoleRow, column: &str) -> &'a str {
    row.get(column).map_or("", String::as_str)
}

/// Decides from an answer such as `PgBouncer 1.26.2`, and from the setting `track_extra_parameters`.
fn tracks_read_only(version: &str, extra_parameters: &str) -> bool {
    let numbers = version
        .split([' ', '.'])
        .filter_map(|part| part.parse::<u32>().ok());
    let mut extra = extra_parameters.split(',');
    numbers.ge(TRACKING_RELEASE) || extra.any(|name| name.trim().eq_ignore_ascii_case(READ_ONLY))
}

/// Resolves a host. A local address refers to `own_host`, the machine on which the address was
/// configured.
async fn resolve(host: &str, own_host: &str) -> BTreeSet<IpAddr> {
    let is_local = |host: &str| host.is_empty() || host.starts_with('/') || is_this_machine(host);
    let host = if is_local(host) { own_host } else { host };
    let host = if is_local(host) { "127.0.0.1" } else { host };
    let found = tokio::net::lookup_host((host, 0)).await;
    found
        .into_iter()
        .flatten()
        .map(|address| address.ip())
        .collect()
}

impl PgBouncer {
    pub(super) async fn plan(
        env: &Env,
        dsn: &Dsn,
        route: &Route,
        options: &TrafficOptions,
    ) -> Result<Self, Fault> {
        let mut pooler = Self {
            env: env.clone(),
            dsn: dsn.with_database(CONSOLE_DATABASE),
            processes: 0,
            entries: Vec::new(),
            files: BTreeSet::new(),
            auth_query: String::new(),
            left_auth_entries: BTreeSet::new(),
            tracks_read_only: false,
            logins: options.logins.clone(),
        };
        for console in pooler.find_processes().await? {
            pooler.add_process(&console, route, options).await?;
        }
        if pooler.entries.is_empty() {
            let message = format!(
                "{} has no entry for these databases on {}",
                pooler.name(),
                route.old.address()
            );
            return Err(Fault::precondition(message)
                .hint("give --old the host and port that its SHOW DATABASES lists"));
        }
        Ok(pooler)
    }

    /// Reads the settings, entries and users of one process.
    async fn add_process(
        &mut self,
        console: &PoolerConnection,
        route: &Route,
        options: &TrafficOptions,
    ) -> Result<(), Fault> {
        let config = self.ask(console, "SHOW CONFIG").await?;
        let find_setting = |key: &str| {
            let row = config.iter().find(|row| read_cell(row, "key") == key);
            row.map_or("", |row| read_cell(row, "value"))
        };
        self.check_admin(find_setting("admin_users"))?;
        let file = match options.switch_command {
            None => Some(self.choose_file(find_setting("conffile"), options)?),
            Some(_) => None,
        };
        let databases = self.ask(console, "SHOW DATABASES").await?;
        let pools = self.ask(console, "SHOW POOLS").await?;
        let clients = self.ask(console, "SHOW CLIENTS").await?;
        for names in &route.databases {
            let found = self.find_entries(&databases, file.as_deref(), names, route);
            for (name, own_mode) in found.await? {
                let is_own = |row: &&ConsoleRow| read_cell(row, "database") == name;
                let mut modes = pools.iter().filter(is_own).peekable();
                let has_sessions = match modes.peek() {
                    Some(_) => modes.any(|pool| read_cell(pool, "pool_mode") == "session"),
                    None if own_mode.is_empty() => find_setting("pool_mode") == "session",
                    None => own_mode == "session",
                };
                let users = pools.iter().chain(&clients).filter(is_own);
                let users = users.map(|row| read_cell(row, "user").to_owned()).collect();
                self.add_entry(Entry {
                    name,
                    new_database: names.new.clone(),
                    has_sessions,
                    users,
                    proved_users: BTreeSet::new(),
                });
            }
        }
        let auth_entry = find_setting("auth_dbname");
        let left = self.list_left_auth_entries(auth_entry, &databases, file.as_deref(), route);
        let left = left.await?;
        self.left_auth_entries.extend(left);
        if let Some(file) = file {
            self.check_file(&file, &databases)?;
            self.files.insert(file);
        }
        for row in self.ask(console, "SHOW VERSION").await? {
            let extra = find_setting("track_extra_parameters");
            self.tracks_read_only |= tracks_read_only(read_cell(&row, "version"), extra);
        }
        find_setting("auth_query").clone_into(&mut self.auth_query);
        self.processes += 1;
        Ok(())
    }

    /// Lists the entries that an `auth_dbname` names, that lead to the old server, and that the cutover does not switch.
    async fn list_left_auth_entries(
        &self,
        default: &str,
        databases: &[ConsoleRow],
        file: Option<&Path>,
        route: &Route,
    ) -> Result<BTreeSet<String>, Fault> {
        let mut left = BTreeSet::new();
        for entry in &self.entries {
            let line = file.map(|file| self.find_line(file, entry)).transpose()?;
            let own = line
                .as_ref()
                .and_then(|line| line.find_value("auth_dbname"));
            let name = own.unwrap_or(default);
            let row = databases.iter().find(|row| read_cell(row, "name") == name);
            if let Some(row) = row
                && self.entries.iter().all(|switched| switched.name != name)
                && self
                    .leads_to(read_cell(row, "host"), read_cell(row, "port"), &route.old)
                    .await
            {
                left.insert(name.to_owned());
            }
        }
        Ok(left)
    }

    fn add_entry(&mut self, entry: Entry) {
        match self.entries.iter_mut().find(|own| own.name == entry.name) {
            Some(known) => {
                known.has_sessions |= entry.has_sessions;
                known.users.extend(entry.users);
            }
            None => self.entries.push(entry),
        }
    }

    fn check_admin(&self, admin_users: &str) -> Result<(), Fault> {
        let own = self.dsn.user.as_str();
        if own == "pgbouncer" || admin_users.split(',').any(|user| user.trim() == own) {
            return Ok(());
        }
        let message = format!("user {} may not pause {}", own.escape_debug(), self.name());
        Err(Fault::precondition(message).hint("log in as one of its admin_users"))
    }

    fn name(&self) -> String {
        format!("PgBouncer at {}", self.dsn.address())
    }

    fn name_files(&self) -> String {
        let names = self.files.iter().map(|file| file.display().to_string());
        names.collect::<Vec<_>>().join(", ")
    }

    async fn ask(
        &self,
        console: &PoolerConnection,
        command: &str,
    ) -> Result<Vec<ConsoleRow>, Fault> {
        let answered = tokio::time::timeout(COMMAND_DEADLINE, console.ask(command)).await;
        let answer = answered.unwrap_or_else(|_| Err(Fault::unavailable("it does not answer")));
        answer.map_err(|fault| fault.context(format!("{}, {command}", self.name())))
    }

    fn choose_file(&self, reported: &str, options: &TrafficOptions) -> Result<PathBuf, Fault> {
        if let Some(path) = &options.pooler_file {
            return Ok(path.clone());
        }
        let host = name_host(&self.dsn);
        if (is_this_machine(host) || host.starts_with('/')) && Path::new(reported).is_absolute() {
            return Ok(reported.into());
        }
        let message = format!(
            "only its file {} can point {} at another server, and that file is not known on this machine",
            reported.escape_debug(),
            self.name()
        );
        Err(Fault::precondition(message).hint(OTHER_WAY))
    }

    /// Returns whether an entry's host and port are those of a server.
    async fn leads_to(&self, hosts: &str, port: &str, server: &Dsn) -> bool {
        if port != server.port.to_string() {
            return false;
        }
        let addresses = resolve(name_host(server), "").await;
        for host in hosts.split(',') {
            if host == name_host(server)
                || !resolve(host, name_host(&self.dsn))
                    .await
                    .is_disjoint(&addresses)
            {
                return true;
            }
        }
        false
    }

    async fn row_leads_to(&self, row: &ConsoleRow, server: &Dsn, database: &str) -> bool {
        read_cell(row, "database") == database
            && self
                .leads_to(read_cell(row, "host"), read_cell(row, "port"), server)
                .await
    }

    /// Lists the entries that lead to a database, each with its own pool mode. Entries that an
    /// earlier attempt has switched are included, because they may still be paused.
    async fn find_entries(
        &self,
        databases: &[ConsoleRow],
        file: Option<&Path>,
        names: &MovedNames,
        route: &Route,
    ) -> Result<Vec<(String, String)>, Fault> {
        let mut found = Vec::new();
        for row in databases {
            if read_cell(row, "name").starts_with(TRIAL_PREFIX) {
                continue;
            }
            if self.row_leads_to(row, &route.old, &names.old).await
                || self.row_leads_to(row, &route.new, &names.new).await
            {
                found.push((
                    read_cell(row, "name").to_owned(),
                    read_cell(row, "pool_mode").to_owned(),
                ));
            }
        }
        // A name that the wildcard serves is only listed while it is in use.
        let is_listed = databases
            .iter()
            .any(|row| read_cell(row, "name") == names.old);
        if !is_listed
            && let Some(file) = file
            && let Some(line) = pgbouncer_file::find_entry(file, &names.old)
                .map_err(|fault| fault.hint(OTHER_WAY))?
        {
            let host = line.find_value("host").unwrap_or_default();
            if self
                .leads_to(
                    host,
                    line.find_value("port").unwrap_or(DEFAULT_PORT),
                    &route.old,
                )
                .await
            {
                found.push((
                    names.old.clone(),
                    line.find_value("pool_mode").unwrap_or_default().to_owned(),
                ));
            }
        }
        Ok(found)
    }

    /// Checks that the file can be written, and that it is the one with which the pooler runs.
    fn check_file(&self, file: &Path, databases: &[ConsoleRow]) -> Result<(), Fault> {
        for entry in &self.entries {
            let line = self.find_line(file, entry)?;
            pgbouncer_file::check_writable(&line.path).map_err(|fault| fault.hint(OTHER_WAY))?;
            let row = databases
                .iter()
                .find(|row| read_cell(row, "name") == entry.name);
            let host = line.find_value("host").unwrap_or_default();
            let port = line.find_value("port").unwrap_or(DEFAULT_PORT);
            // A paused entry may differ from the file: an earlier attempt may have edited the file,
            // and stopped before the pooler reloaded it.
            let is_other = |row: &ConsoleRow| {
                (read_cell(row, "host"), read_cell(row, "port")) != (host, port)
                    && read_cell(row, "paused") != "1"
            };
            if row.is_some_and(is_other) {
                let message = format!(
                    "{} has another address for {} than {} runs with",
                    line.path.display(),
                    entry.name.escape_debug(),
                    self.name()
                );
                return Err(
                    Fault::precondition(message).hint(format!("run RELOAD there, or {OTHER_WAY}"))
                );
            }
        }
        Ok(())
    }

    fn find_line(&self, file: &Path, entry: &Entry) -> Result<pgbouncer_file::EntryLine, Fault> {
        let line =
            pgbouncer_file::find_entry(file, &entry.name).map_err(|fault| fault.hint(OTHER_WAY))?;
        line.ok_or_else(|| {
            let message = format!(
                "{} lacks the entry {} of {}",
                file.display(),
                entry.name.escape_debug(),
                self.name()
            );
            Fault::precondition(message).hint(OTHER_WAY)
        })
    }

    fn list_pausable(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.has_sessions)
    }

    pub(super) fn describe(&self) -> String {
        let names: Vec<&str> = self
            .entries
            .iter()
            .map(|entry| entry.name.as_str())
            .collect();
        let mut text = self.name();
        if self.processes > 1 {
            text += &format!(", with {} processes,", self.processes);
        }
        text += &format!(" will be paused, and switched for {}", names.join(", "));
        if !self.files.is_empty() {
            text += &format!(", in {}", self.name_files());
        }
        text
    }

    pub(super) fn list_differences(&self) -> impl Iterator<Item = Shortfall> {
        let with_sessions = self.entries.iter().filter(|entry| entry.has_sessions);
        let left = self.left_auth_entries.iter().map(|name| {
            let what = format!(
                "{} asks for passwords in {}, which stays on the old server, so logins will fail without that server",
                self.name(),
                name.escape_debug()
            );
            Shortfall::new(
                "auth-database",
                what,
                "point that entry at the new server, or move its database too",
            )
        });
        let unpausable = with_sessions.map(|entry| {
            let what = format!(
                "{} pools {} by session, so it cannot be paused, and its clients will be disconnected",
                self.name(),
                entry.name.escape_debug()
            );
            Shortfall::new(format!("pool:{}", entry.name), what, "set pool_mode = transaction, if the application allows that")
        });
        left.chain(unpausable)
    }

    /// Describes what happens to the clients of an old database that is read-only. Nothing but a new connection makes
    /// PgBouncer forget a client's setting.
    pub(super) fn check_read_only(&self, names: &MovedNames) -> Option<Shortfall> {
        let mut entries = self.list_pausable();
        let has_clients = entries.any(|entry| entry.new_database == names.new);
        (self.tracks_read_only && has_clients).then(|| {
            let what = format!(
                "database {} has {READ_ONLY}, which {} remembers for each client, so its clients would stay read-only on the new server",
                names.old.escape_debug(),
                self.name()
            );
            let remedy = "reset that setting, run RECONNECT in PgBouncer, and restart the application, because the cutover \
                          stops the writes by itself; or restart the application right after the move";
            Shortfall::new("read-only", what, remedy)
        })
    }

    pub(super) fn describe_way_out(&self) -> Option<String> {
        let commands: Vec<String> = self
            .list_pausable()
            .map(|entry| format!("RESUME {};", quote_name(&entry.name)))
            .collect();
        let place = match self.processes {
            1 => self.name(),
            count => format!("each of the {count} processes of {}", self.name()),
        };
        (!commands.is_empty()).then(|| format!("`{}` on {place}", commands.join(" ")))
    }

    pub(super) async fn pause(&self) -> Result<(), Fault> {
        let consoles = self.open_consoles().await?;
        try_join_all(consoles.iter().map(|console| self.pause_process(console))).await?;
        Ok(())
    }

    async fn pause_process(&self, console: &PoolerConnection) -> Result<(), Fault> {
        for entry in self.list_pausable() {
            let command = format!("PAUSE {}", quote_name(&entry.name));
            let Ok(paused) =
                tokio::time::timeout(DRAIN_DEADLINE, self.ask(console, &command)).await
            else {
                let message = format!(
                    "a client of {} has kept a transaction in {} open for {} s",
                    self.name(),
                    entry.name.escape_debug(),
                    DRAIN_DEADLINE.as_secs()
                );
                return Err(Fault::precondition(message)
                    .hint("try again when it has ended; SHOW SERVERS lists it"));
            };
            paused?;
        }
        Ok(())
    }

    pub(super) async fn switch(&self, route: &Route) -> Result<(), Fault> {
        for file in &self.files {
            self.redirect_entries(file, route)?;
        }
        for console in self.open_consoles().await? {
            self.ask_between_logins(&console, "RELOAD").await?;
            self.refuse_old_entries(&console, route).await?;
        }
        Ok(())
    }

    fn redirect_entries(&self, file: &Path, route: &Route) -> Result<(), Fault> {
        let port = route.new.port.to_string();
        for entry in &self.entries {
            let line = self.find_line(file, entry)?;
            let destination = Destination {
                host: name_host(&route.new),
                port: route.new.port,
                database: &entry.new_database,
            };
            let present = ["host", "port", "dbname"].map(|keyword| line.find_value(keyword));
            if present != [destination.host, &port, destination.database].map(Some) {
                pgbouncer_file::redirect(&line, &entry.name, destination)?;
            }
        }
        Ok(())
    }

    async fn refuse_old_entries(
        &self,
        console: &PoolerConnection,
        route: &Route,
    ) -> Result<(), Fault> {
        // The user's command may use another name for the new server. So the check fails only if an
        // entry still leads to the old server.
        for row in self.ask(console, "SHOW DATABASES").await? {
            for names in &route.databases {
                if self.row_leads_to(&row, &route.old, &names.old).await {
                    let name = read_cell(&row, "name").escape_debug();
                    let message = format!(
                        "after RELOAD, {} still sends {name} to the old server",
                        self.name()
                    );
                    return Err(
                        Fault::precondition(message).hint("edit its entry, and look at its log")
                    );
                }
            }
        }
        Ok(())
    }

    /// Resumes the entries over new admin consoles, because one that sent `PAUSE` may still wait for the answer.
    /// If one process fails, the others are still resumed.
    pub(super) async fn resume(&self) -> Result<(), Fault> {
        let mut outcome = Ok(());
        for console in self.open_consoles().await? {
            outcome = outcome.and(self.resume_process(&console).await);
        }
        outcome
    }

    /// Every entry gets the command, because `SHOW DATABASES` hides an idle name of the wildcard, even a paused one.
    async fn resume_process(&self, console: &PoolerConnection) -> Result<(), Fault> {
        for entry in &self.entries {
            let command = format!("RESUME {}", quote_name(&entry.name));
            match self.ask(console, &command).await {
                Err(fault) if !NOT_PAUSED.iter().any(|text| fault.message.contains(text)) => {
                    return Err(fault);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_is_tracked_from_release_1_26_or_on_request() {
        for (version, extra, expected) in [
            ("PgBouncer 1.18.0", "", false),
            ("PgBouncer 1.25.2", "IntervalStyle", false),
            (
                "PgBouncer 1.25.2",
                "IntervalStyle, default_transaction_read_only",
                true,
            ),
            ("PgBouncer 1.26.0", "", true),
            ("PgBouncer 2.0.0", "", true),
        ] {
            assert_eq!(tracks_read_only(version, extra), expected, "{version}");
        }
    }
}
