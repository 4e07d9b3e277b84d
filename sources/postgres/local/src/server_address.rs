//! Server addresses on the command line. PostgreSQL addresses are parsed as its own clients parse
//! them, and completed with local settings: environment variables, service and password files, and
//! the user name. Workers on other machines then need nothing else to connect.

mod dialects;
mod environment;
mod password_file;
mod server_list;
mod service_file;
mod shared_file;

pub use dialects::translate as translate_address;
pub use environment::{Environment, ProcessEnvironment, TestEnvironment};
pub use holdfast_postgres::server::dsn::connection_string;
pub use server_list::ServerList;

use holdfast_postgres::server::dsn::connection_string::Settings;
use holdfast_postgres::server::dsn::keywords::{KEYWORDS, UsedBy};
use holdfast_postgres::server::dsn::{Dsn, Host, keywords};
use holdfast_postgres::server::other_database::IfAlone;
use holdfast_types::{ErrorCode, Fault, Secret, SourceKind};
use std::collections::BTreeMap;
use std::fmt;

use password_file::{PasswordFile, PasswordKey};

/// The maintenance database, which every server has.
pub const MAINTENANCE: &str = "postgres";

/// Returns the database to which an address limits a backup, given the database that it names.
/// Providers print addresses with the maintenance database, so that one stands for the whole server.
pub fn limit_to_database(named: Option<String>) -> Option<String> {
    named.filter(|name| name != MAINTENANCE)
}

/// PostgreSQL's default port.
const DEFAULT_PORT: &str = "5432";

/// The settings that identify the server and the role.
const LOGIN_KEYWORDS: [&str; 4] = ["host", "hostaddr", "port", "user"];

/// The settings that name a file which workers read.
const FILE_KEYWORDS: [&str; 4] = ["sslrootcert", "sslcert", "sslkey", "password_file"];

/// The origin of a setting that was not typed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingOrigin {
    /// A service of a service file.
    Service(String),
    /// An environment variable.
    Variable(&'static str),
    /// A file that PostgreSQL's clients read by default.
    File(String),
    /// The default, which is the same as in PostgreSQL's clients.
    Default,
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => write!(f, "from service {name}"),
            Self::Variable(name) => write!(f, "from {name}"),
            Self::File(path) => write!(f, "from {path}"),
            Self::Default => f.write_str("by default"),
        }
    }
}

/// A server, with everything needed to connect from any machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAddress {
    pub kind: SourceKind,
    /// The address without the password. An address that was typed in full keeps its spelling.
    pub address: String,
    pub password: Option<Secret>,
    /// The database that the address or its service names. `PGDATABASE` only selects where to
    /// connect, and must not affect what is backed up.
    pub database: Option<String>,
    /// Warnings for the user about settings that were added or are unused.
    pub warnings: Vec<String>,
    /// Identifies the server in the key of a job's state. Variables that only change how to
    /// connect, or to which database, do not affect it.
    pub job_key: String,
    /// The origins of the settings that were not typed, by keyword.
    origins: BTreeMap<String, SettingOrigin>,
    /// Set if any database but this one will do.
    pub(crate) avoided: Option<(String, IfAlone)>,
}

impl ServerAddress {
    /// Creates the address of a member of the embedded store.
    pub fn mvcc(address: &str) -> Self {
        Self {
            kind: SourceKind::Mvcc,
            address: address.to_owned(),
            password: None,
            database: None,
            warnings: Vec::new(),
            job_key: address.to_owned(),
            origins: BTreeMap::new(),
            avoided: None,
        }
    }

    /// Returns the origin of a setting, by its connection string keyword (`dbname`, `password`).
    /// Returns `None` if the setting was typed or is absent.
    pub fn origin(&self, keyword: &str) -> Option<&SettingOrigin> {
        self.origins.get(keyword)
    }

    /// Returns the address of another database with the same PostgreSQL server and role.
    pub fn with_database(&self, database: &str) -> Self {
        // The address is a URL that has been parsed before.
        let mut settings = connection_string::parse(&self.address).unwrap_or_default();
        settings.insert("dbname".to_owned(), database.to_owned());
        Self {
            address: connection_string::url(&settings),
            database: Some(database.to_owned()),
            avoided: None,
            ..self.clone()
        }
    }

    /// Returns the address of another database on the same server. Opening it finds one.
    #[must_use]
    pub fn outside_of(&self, database: &str, is_dry_run: bool) -> Self {
        let if_alone = if is_dry_run {
            IfAlone::Stay
        } else {
            IfAlone::CreateLobby
        };
        Self {
            avoided: Some((database.to_owned(), if_alone)),
            ..self.with_database(MAINTENANCE)
        }
    }

    /// Returns the address with absolute paths, for a process in another directory.
    pub fn with_absolute_paths(&self) -> Self {
        // The address is a URL that has been parsed before.
        let typed = connection_string::parse(&self.address).unwrap_or_default();
        let mut settings = typed.clone();
        for (name, value) in &mut settings {
            if FILE_KEYWORDS.contains(&name.as_str())
                && std::path::Path::new(value).is_file()
                && let Ok(path) = std::path::absolute(&*value)
            {
                *value = path.to_string_lossy().into_owned();
            }
        }
        let mut absolute = self.clone();
        if settings != typed {
            absolute.address = connection_string::url(&settings);
        }
        absolute
    }

    /// Returns the connection settings of the PostgreSQL server.
    pub fn dsn(&self) -> Result<Dsn, Fault> {
        Ok(Dsn {
            password: self.password.clone(),
            ..self.address.parse()?
        })
    }

    /// Returns whether it is a PostgreSQL server on this machine.
    pub fn is_here(&self) -> bool {
        self.dsn().is_ok_and(|dsn| match &dsn.host {
            Host::Local(_) => true,
            Host::Tcp(host) => is_this_machine(host),
        })
    }

    /// Adds the origin of the offending setting to an error of the first connection.
    pub fn explain(&self, fault: Fault) -> Fault {
        let why = match (fault.code, self.origin("dbname"), self.origin("password")) {
            (ErrorCode::NotFound, None, _) if self.database.is_none() => {
                "no database was named, and none has the role's name: name a database".to_owned()
            }
            (ErrorCode::NotFound, Some(origin), _) => format!("the database is {origin}"),
            (ErrorCode::FailedPrecondition, _, Some(origin)) => format!("the password is {origin}"),
            (ErrorCode::NotFound, ..) if fault.hint.is_none() => {
                "check the database's name in the address; `psql --list` shows the names".to_owned()
            }
            (ErrorCode::Unavailable, ..) if fault.hint.is_none() => {
                "check the host, the port and the firewall, and that the server runs".to_owned()
            }
            _ => return fault,
        };
        let hint = match &fault.hint {
            Some(hint) => format!("{hint}; {why}"),
            None => why,
        };
        fault.hint(hint)
    }
}

/// Returns whether `text` has the form of a PostgreSQL address: `postgres://…`, `host=… user=…`, or
/// that of a framework.
pub fn is_server_address(text: &str) -> bool {
    let text = translate_address(text);
    let text = text.trim_start();
    let after_keyword = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    let has_keyword = after_keyword.len() < text.len();
    connection_string::is_url(text) || has_keyword && after_keyword.trim_start().starts_with('=')
}

/// Returns whether a host name or address refers to the local machine.
pub fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host.starts_with("127.") || host == "::1"
}

/// Returns whether two addresses have the same server and role.
pub fn is_same_login(one: &str, other: &str) -> bool {
    let login = |address: &str| {
        let dsn: Dsn = address.parse().ok()?;
        Some((dsn.address().to_ascii_lowercase(), dsn.user))
    };
    login(one).is_some_and(|one| login(other) == Some(one))
}

/// Parses and completes a PostgreSQL address, `postgres://…` or `host=… user=…`. Missing settings
/// come from the named service, then from the environment, then from the defaults of PostgreSQL's
/// clients. `password` is the password that was given separately.
///
/// If nothing names a database, the address has none.
///
/// # Errors
/// `InvalidArgument`, also if a shell variable in the command seems to be unset. The defaults would
/// then lead to an unintended server.
pub fn resolve(
    address: &str,
    password: Option<&Secret>,
    environment: &dyn Environment,
) -> Result<ServerList, Fault> {
    let address = translate_address(address);
    let address = address.trim();
    if address.is_empty() {
        return Err(Fault::invalid("the address of the server is empty").hint(
            "perhaps a variable in the command is not set; write postgres:// for the server that PGHOST or PGSERVICE names",
        ));
    }
    let typed = connection_string::parse(address)?;
    let mut parts = AddressParts {
        settings: typed.clone(),
        ..AddressParts::default()
    };
    if let Some(password) = password
        && parts.get("password").is_none()
    {
        let password = password.expose().to_owned();
        parts.settings.insert("password".to_owned(), password);
    }
    parts.add_service(environment)?;
    for (name, value) in &parts.settings {
        if is_used_by(name, UsedBy::Nobody) {
            keywords::check_unused(name, value)?;
        }
    }
    parts.add_variables(environment)?;
    parts.add_home_files(environment)?;
    let has_host = parts.get("host").or(parts.get("hostaddr")).is_some();
    if !has_host && ends_in_role(address) {
        return Err(Fault::invalid("the address has no host after the @").hint(
            "perhaps a variable in the command is not set; write localhost for the server on this machine",
        ));
    }
    let key = parts.get("sslkey");
    if key.is_some_and(|key| key.contains("PRIVATE KEY")) {
        return Err(Fault::invalid(
            "the address contains a private key, but addresses are displayed",
        )
        .hint("set sslkey to a file that exists on every worker"));
    }
    if parts.get("user").is_none() {
        let user = environment.user().ok_or_else(|| {
            Fault::invalid(
                "the address names no role, and the operating system has no name for this user",
            )
            .hint("write postgres://ROLE@HOST/DATABASE")
        })?;
        parts.set("user", user, SettingOrigin::Default);
    }
    parts.into_servers(typed_in_full(address, &typed).as_deref(), environment)
}

/// Returns whether a URL has no host after its `@`: `postgres://ROLE@/DATABASE`.
fn ends_in_role(address: &str) -> bool {
    let rest = address.split_once("://").map(|(_, rest)| rest);
    let authority = rest.and_then(|rest| rest.split(['/', '?']).next());
    connection_string::is_url(address)
        && authority.is_some_and(|text| text.ends_with('@') || text.contains("@:"))
}

/// Returns a complete address as it was typed, without the password. Returns `None` if a setting
/// must be added or removed.
fn typed_in_full(address: &str, typed: &Settings) -> Option<String> {
    let has = |name: &str| typed.get(name).is_some_and(|value| !value.is_empty());
    let is_list = |name: &str| typed.get(name).is_some_and(|value| value.contains(','));
    let is_complete = connection_string::is_url(address)
        && has("user")
        && (has("host") || has("hostaddr"))
        && !["host", "hostaddr", "port"].into_iter().any(is_list)
        && typed
            .iter()
            .all(|(name, value)| keywords::loss(name, value).is_none());
    if !is_complete {
        return None;
    }
    let address = without_password(address);
    let mut expected = typed.clone();
    expected.remove("password");
    let is_same = connection_string::parse(&address).is_ok_and(|read| read == expected);
    let is_plain = |c: char| !c.is_whitespace() && !c.is_control();
    (is_same && address.chars().all(is_plain)).then_some(address)
}

/// Removes the role's password from its usual places in a URL.
fn without_password(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("postgres", url));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (credentials, place) = authority.rsplit_once('@').unwrap_or(("", authority));
    let role = credentials.split(':').next().unwrap_or_default();
    let query: Vec<_> = query
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.starts_with("password="))
        .collect();
    let mut address = format!("{scheme}://");
    if !role.is_empty() {
        address.push_str(role);
        address.push('@');
    }
    address.push_str(place);
    if !database.is_empty() || !query.is_empty() {
        address.push('/');
        address.push_str(database);
    }
    if !query.is_empty() {
        address.push('?');
        address.push_str(&query.join("&"));
    }
    address
}

fn is_used_by(name: &str, user: UsedBy) -> bool {
    keywords::find(name).is_some_and(|keyword| keyword.used_by == user)
}

/// The settings of an address while it is being completed. The first value of a keyword wins.
#[derive(Default)]
struct AddressParts {
    settings: Settings,
    /// The origins of the settings that were not typed.
    origins: BTreeMap<String, SettingOrigin>,
    warnings: Vec<String>,
}

impl AddressParts {
    /// Returns a setting, unless it is absent or empty.
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.settings.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }

    fn set(&mut self, name: &str, value: String, origin: SettingOrigin) {
        self.settings.insert(name.to_owned(), value);
        self.origins.insert(name.to_owned(), origin);
    }

    /// Adds a setting unless the keyword already has a value, even an empty one.
    fn set_if_missing(&mut self, name: &str, value: String, origin: SettingOrigin) {
        if !self.settings.contains_key(name) {
            self.set(name, value, origin);
        }
    }

    fn add_service(&mut self, environment: &dyn Environment) -> Result<(), Fault> {
        let named = self.get("service").map(str::to_owned);
        let service = named.or_else(|| environment.variable("PGSERVICE"));
        let Some(service) = service.filter(|name| !name.is_empty()) else {
            return Ok(());
        };
        let found = service_file::find(&service, self.get("servicefile"), environment)?;
        for (name, value) in found {
            self.set_if_missing(&name, value, SettingOrigin::Service(service.clone()));
        }
        Ok(())
    }

    fn add_variables(&mut self, environment: &dyn Environment) -> Result<(), Fault> {
        for keyword in KEYWORDS {
            let Some(variable) = keyword.variable else {
                continue;
            };
            let value = environment.variable(variable).unwrap_or_default();
            // Ignore the default port, so that an address without a port keeps its spelling and its
            // job key.
            let is_usual_port = keyword.name == "port" && value == DEFAULT_PORT;
            if value.is_empty() || is_usual_port {
                continue;
            }
            if keyword.used_by != UsedBy::Nobody {
                self.set_if_missing(keyword.name, value, SettingOrigin::Variable(variable));
            } else if !self.settings.contains_key(keyword.name) {
                keywords::check_unused(keyword.name, &value)
                    .map_err(|fault| fault.hint(format!("to do without that, unset {variable}")))?;
            }
        }
        let is_required = environment.variable("PGREQUIRESSL");
        if is_required.is_some_and(|value| value.starts_with('1')) {
            let origin = SettingOrigin::Variable("PGREQUIRESSL");
            self.set_if_missing("sslmode", "require".to_owned(), origin);
        }
        Ok(())
    }

    /// Adds the authorities that libpq takes from `~/.postgresql`. Weaker modes go on without TLS if a
    /// certificate fails, so these files protect nothing there.
    fn add_home_files(&mut self, environment: &dyn Environment) -> Result<(), Fault> {
        let modes = ["require", "verify-ca", "verify-full"];
        let needs_tls = self
            .get("sslmode")
            .is_some_and(|mode| modes.contains(&mode));
        let Some(home) = environment.variable("HOME").filter(|_| needs_tls) else {
            return Ok(());
        };
        let find = |name: &str| {
            let path = format!("{home}/.postgresql/{name}");
            std::path::Path::new(&path).is_file().then_some(path)
        };
        if let (None, Some(path)) = (self.get("sslrootcert"), find("root.crt")) {
            self.set("sslrootcert", path.clone(), SettingOrigin::File(path));
        }
        if let (Some(_), Some(path)) = (self.get("sslrootcert"), find("root.crl")) {
            keywords::check_unused("sslcrl", &path).map_err(|fault| {
                fault.hint(format!("to do without that, move {path} elsewhere"))
            })?;
        }
        Ok(())
    }

    /// Returns the servers that the settings name. `typed_in_full` is the address, if it was typed
    /// in full.
    fn into_servers(
        mut self,
        typed_in_full: Option<&str>,
        environment: &dyn Environment,
    ) -> Result<ServerList, Fault> {
        let password = self.settings.remove("password");
        let password = password
            .filter(|password| !password.is_empty())
            .map(Secret::new);
        let named = self.get("passfile").map(str::to_owned);
        let file = match &password {
            Some(_) => None,
            None => PasswordFile::open(named.as_deref(), environment, &mut self.warnings),
        };
        let mut servers = Vec::new();
        for settings in self.settings_of_servers()? {
            servers.push(self.server(settings, typed_in_full, password.as_ref(), file.as_ref())?);
        }
        Ok(ServerList {
            servers,
            target: self.get("target_session_attrs").map(str::to_owned),
        })
    }

    /// Returns the session settings of each server in the list, which has at least one. A single
    /// port applies to all servers.
    fn settings_of_servers(&self) -> Result<Vec<Settings>, Fault> {
        let list = |name: &str| -> Vec<&str> {
            let text = self.get(name);
            text.map_or_else(Vec::new, |text| text.split(',').map(str::trim).collect())
        };
        let hosts = list("host");
        let addresses = list("hostaddr");
        let ports = list("port");
        let count = match addresses.len() {
            0 => hosts.len().max(1),
            count => count,
        };
        let fits = |length: usize| length == 0 || length == count;
        if !fits(hosts.len()) || !fits(ports.len()) && ports.len() != 1 {
            return Err(Fault::invalid(
                "the address lists several servers, but its numbers of hosts, host addresses and ports differ",
            ));
        }
        let mut common = self.settings.clone();
        common.retain(|name, value| is_used_by(name, UsedBy::Session) && !value.is_empty());
        let of_server = |index: usize| {
            let mut settings = common.clone();
            for (name, list) in [("host", &hosts), ("hostaddr", &addresses), ("port", &ports)] {
                let value = match list.len() {
                    1 => list.first(),
                    _ => list.get(index),
                };
                match value.filter(|value| !value.is_empty()) {
                    Some(value) => settings.insert(name.to_owned(), (*value).to_owned()),
                    None => settings.remove(name),
                };
            }
            settings
        };
        Ok((0..count).map(of_server).collect())
    }

    /// Builds one server's address from its own settings.
    fn server(
        &self,
        mut settings: Settings,
        typed_in_full: Option<&str>,
        password: Option<&Secret>,
        file: Option<&PasswordFile>,
    ) -> Result<ServerAddress, Fault> {
        let mut origins = self.origins.clone();
        let value = |settings: &Settings, name: &str| settings.get(name).cloned();
        let port = value(&settings, "port").unwrap_or_else(|| DEFAULT_PORT.to_owned());
        let named = value(&settings, "host").or_else(|| value(&settings, "hostaddr"));
        let host = named.unwrap_or_else(|| {
            let host = environment::default_host(&port).to_owned();
            settings.insert("host".to_owned(), host.clone());
            origins.insert("host".to_owned(), SettingOrigin::Default);
            host
        });
        let password = password.cloned().or_else(|| {
            let file = file?;
            let role = self.get("user").unwrap_or_default();
            let usual = if environment::is_usual(&host) {
                "localhost"
            } else {
                host.as_str()
            };
            let find = |database| {
                file.find(PasswordKey {
                    hosts: &[host.as_str(), usual],
                    port: &port,
                    database,
                    role,
                })
            };
            let found = match self.get("dbname") {
                Some(database) => find(database)?,
                // A login falls back on the maintenance database too.
                None => find(role).or_else(|| find(MAINTENANCE))?,
            };
            let origin = SettingOrigin::File(file.path.clone());
            origins.insert("password".to_owned(), origin);
            Some(found)
        });

        let additions = additions(&origins);
        let address = match (typed_in_full, &additions) {
            (Some(typed), None) => typed.to_owned(),
            _ => connection_string::url(&settings),
        };
        if let Err(fault) = address.parse::<Dsn>() {
            return Err(match &additions {
                Some(additions) if fault.hint.is_none() => {
                    fault.hint(format!("the address was completed with: {additions}"))
                }
                _ => fault,
            });
        }
        let database = match origins.get("dbname") {
            Some(SettingOrigin::Variable(_)) => None,
            _ => self.get("dbname"),
        };
        // A host that was added to `hostaddr` only names the certificate, and does not select a
        // different server.
        let is_other_server = origins.contains_key("hostaddr") || origins.contains_key("port");
        let job_key = match typed_in_full {
            Some(typed) if !is_other_server => typed.to_owned(),
            _ => {
                settings.retain(|name, _| {
                    LOGIN_KEYWORDS.contains(&name.as_str())
                        || name == "dbname" && database.is_some()
                });
                connection_string::url(&settings)
            }
        };
        let mut warnings = self.warnings.clone();
        warnings.extend(additions.map(|additions| format!("the server is {address}: {additions}")));
        Ok(ServerAddress {
            kind: SourceKind::Postgres,
            address,
            password,
            database: database.map(str::to_owned),
            warnings,
            job_key,
            origins,
            avoided: None,
        })
    }
}

/// Describes the settings of an address that were not typed: `host from PGHOST, user by default`.
fn additions(origins: &BTreeMap<String, SettingOrigin>) -> Option<String> {
    let additions: Vec<String> = KEYWORDS
        .iter()
        .filter(|keyword| keyword.used_by == UsedBy::Session && keyword.name != "password")
        .filter_map(|keyword| Some(format!("{} {}", keyword.name, origins.get(keyword.name)?)))
        .collect();
    (!additions.is_empty()).then(|| additions.join(", "))
}

#[cfg(test)]
mod tests;
