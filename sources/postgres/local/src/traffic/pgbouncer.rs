//! Pauses, redirects and resumes the entries of one PgBouncer that lead to the old databases.

use holdfast_env::Env;
use holdfast_postgres::restore::cutover::{Difference, MovedNames};
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::session::{AdminConsole, ConsoleRow};
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::pgbouncer_file::{self, Destination, quote_name};
use super::{Route, TrafficOptions, name_host};
use crate::server_address::is_this_machine;

/// How long the clients' open transactions may take to end. New requests wait meanwhile.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// How long any other command of the console may take.
const COMMAND_DEADLINE: Duration = Duration::from_secs(15);

const DEFAULT_PORT: &str = "5432";

const OTHER_WAY: &str =
    "name the file with --pgbouncer-file, or give a --switch-command that edits it";

/// A name under which the pooler's clients reach one of the databases.
#[derive(Debug)]
struct Entry {
    name: String,
    /// The database's name on the new server.
    new_database: String,
    /// Whether a client keeps its server connection until the client disconnects. A pause would
    /// then wait for ever.
    has_sessions: bool,
}

#[derive(Debug)]
pub(super) struct PgBouncer {
    env: Env,
    dsn: Dsn,
    entries: Vec<Entry>,
    /// The configuration that the cutover edits, unless the user's command does that.
    file: Option<PathBuf>,
}

fn read_cell<'a>(row: &'a ConsoleRow, column: &str) -> &'a str {
    row.get(column).map_or("", String::as_str)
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
            dsn: dsn.with_database("pgbouncer"),
            entries: Vec::new(),
            file: None,
        };
        let console = pooler.open().await?;
        let config = pooler.ask(&console, "SHOW CONFIG").await?;
        let find_setting = |key: &str| {
            let row = config.iter().find(|row| read_cell(row, "key") == key);
            row.map_or("", |row| read_cell(row, "value"))
        };
        if !find_setting("admin_users")
            .split(',')
            .any(|user| user.trim() == dsn.user)
            && dsn.user != "pgbouncer"
        {
            let message = format!(
                "user {} may not pause {}",
                dsn.user.escape_debug(),
                pooler.name()
            );
            return Err(Fault::precondition(message).hint("log in as one of its admin_users"));
        }
        if options.switch_command.is_none() {
            pooler.file = Some(pooler.choose_file(find_setting("conffile"), options)?);
        }
        let databases = pooler.ask(&console, "SHOW DATABASES").await?;
        let pools = pooler.ask(&console, "SHOW POOLS").await?;
        for names in &route.databases {
            for (name, own_mode) in pooler.find_entries(&databases, names, route).await? {
                let mut modes = pools
                    .iter()
                    .filter(|pool| read_cell(pool, "database") == name)
                    .peekable();
                let has_sessions = match modes.peek() {
                    Some(_) => modes.any(|pool| read_cell(pool, "pool_mode") == "session"),
                    None if own_mode.is_empty() => find_setting("pool_mode") == "session",
                    None => own_mode == "session",
                };
                pooler.entries.push(Entry {
                    name,
                    new_database: names.new.clone(),
                    has_sessions,
                });
            }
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
        pooler.check_file(&databases)?;
        Ok(pooler)
    }

    fn name(&self) -> String {
        format!("PgBouncer at {}", self.dsn.address())
    }

    async fn open(&self) -> Result<AdminConsole, Fault> {
        let opened = AdminConsole::open(&self.env, &self.dsn).await;
        opened.map_err(|fault| fault.context(self.name()))
    }

    async fn ask(&self, console: &AdminConsole, command: &str) -> Result<Vec<ConsoleRow>, Fault> {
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
        names: &MovedNames,
        route: &Route,
    ) -> Result<Vec<(String, String)>, Fault> {
        let mut found = Vec::new();
        for row in databases {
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
            && let Some(file) = &self.file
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
    fn check_file(&self, databases: &[ConsoleRow]) -> Result<(), Fault> {
        let Some(file) = &self.file else {
            return Ok(());
        };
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
        let file = self
            .file
            .as_ref()
            .map(|file| format!(", in {}", file.display()));
        format!(
            "{} will be paused, and switched for {}{}",
            self.name(),
            names.join(", "),
            file.unwrap_or_default()
        )
    }

    pub(super) fn list_differences(&self) -> impl Iterator<Item = Difference> {
        let with_sessions = self.entries.iter().filter(|entry| entry.has_sessions);
        with_sessions.map(|entry| {
            let what = format!(
                "{} pools {} by session, so it cannot be paused, and its clients will be disconnected",
                self.name(),
                entry.name.escape_debug()
            );
            Difference::new(format!("pool:{}", entry.name), what, "set pool_mode = transaction, if the application allows that")
        })
    }

    pub(super) fn describe_way_out(&self) -> Option<String> {
        let commands: Vec<String> = self
            .list_pausable()
            .map(|entry| format!("RESUME {};", quote_name(&entry.name)))
            .collect();
        (!commands.is_empty()).then(|| format!("`{}` on {}", commands.join(" "), self.name()))
    }

    pub(super) async fn pause(&self) -> Result<(), Fault> {
        let console = self.open().await?;
        for entry in self.list_pausable() {
            let command = format!("PAUSE {}", quote_name(&entry.name));
            let Ok(paused) =
                tokio::time::timeout(DRAIN_DEADLINE, self.ask(&console, &command)).await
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
        let port = route.new.port.to_string();
        for entry in &self.entries {
            let Some(file) = &self.file else {
                break;
            };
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
        let console = self.open().await?;
        self.ask(&console, "RELOAD").await?;
        // The user's command may use another name for the new server. So the check fails only if an
        // entry still leads to the old server.
        for row in self.ask(&console, "SHOW DATABASES").await? {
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

    /// Resumes the entries over a new admin console, because the console that sent `PAUSE` may
    /// still wait for the answer.
    pub(super) async fn resume(&self) -> Result<(), Fault> {
        let console = self.open().await?;
        for row in self.ask(&console, "SHOW DATABASES").await? {
            let name = read_cell(&row, "name");
            if read_cell(&row, "paused") == "1"
                && self.entries.iter().any(|entry| entry.name == name)
            {
                self.ask(&console, &format!("RESUME {}", quote_name(name)))
                    .await?;
            }
        }
        Ok(())
    }
}
