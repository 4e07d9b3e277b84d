//! A member's connection string, parsed as libpq does.

pub mod connection_string;
mod fresh_password;
pub mod keywords;
mod login_rules;

use holdfast_types::{Fault, LoginMethod, Secret};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use connection_string::Settings;
pub use login_rules::{LoginLog, Registration};

/// The default timeout for opening a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// PostgreSQL's port.
const DEFAULT_PORT: u16 = 5432;

/// Where the server listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    /// A host's name or address.
    Tcp(String),
    /// The directory of a local socket.
    Local(String),
}

/// How far the connection is protected, with libpq's names and meanings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMode {
    /// Never use TLS.
    Disable,
    /// TLS if the server offers it, and passes the check against `sslrootcert` if that is given
    /// (libpq's default; `allow` means the same here).
    Prefer,
    /// Require TLS, without verifying the certificate.
    Require,
    /// The certificate must come from a known authority.
    VerifyCa,
    /// The certificate must also match the host name.
    VerifyFull,
}

impl TlsMode {
    /// Returns the mode's name in a connection string.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Prefer => "prefer",
            Self::Require => "require",
            Self::VerifyCa => "verify-ca",
            Self::VerifyFull => "verify-full",
        }
    }
}

/// Whether SCRAM is bound to the TLS channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Binding {
    /// Never.
    Disable,
    /// If the server supports it.
    Prefer,
    /// Always. The session fails without it.
    Require,
}

/// A parsed connection string. `Debug` and `Display` never show the password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dsn {
    /// Where the server listens: `hostaddr`, or else `host`.
    pub host: Host,
    /// The name that the server's certificate must have: `host`, if `hostaddr` is also given.
    pub certificate_name: Option<String>,
    /// The server's port.
    pub port: u16,
    /// The role.
    pub user: String,
    /// The role's password.
    pub password: Option<Secret>,
    /// A file with the password, which is read for each new connection.
    pub password_file: Option<String>,
    pub database: String,
    /// Whether the address named no database, so that it is the one with the role's name.
    pub is_database_implied: bool,
    /// The level of TLS protection.
    pub tls: TlsMode,
    /// Whether the address has no `sslmode`.
    pub is_tls_implied: bool,
    /// The methods that the server may ask for. `None`: any.
    pub login_methods: Option<Vec<LoginMethod>>,
    /// Set if the address is a source's.
    pub registration: Option<Registration>,
    /// The root certificates: a PEM file, the PEM text itself, or `system`.
    pub root_certificates: Option<String>,
    /// A file with the client's certificate chain (PEM), or its text.
    pub client_certificate: Option<String>,
    /// A file with the client's private key (PEM), or its text.
    pub client_key: Option<Secret>,
    /// Channel binding of SCRAM.
    pub binding: Binding,
    /// How long opening a session may take.
    pub connect_timeout: Duration,
    /// The application name shown in `pg_stat_activity`.
    pub application_name: String,
    /// Command-line options for the server process, such as `-c role=backup`. The session's own
    /// settings take precedence.
    pub options: Option<String>,
}

impl Dsn {
    /// Returns a copy that connects to another database.
    #[must_use]
    pub fn with_database(&self, database: &str) -> Self {
        Self {
            database: database.to_owned(),
            is_database_implied: self.is_database_implied && database == self.database,
            ..self.clone()
        }
    }

    /// `host:port`, or the path of the socket.
    #[must_use]
    pub fn address(&self) -> String {
        match &self.host {
            Host::Tcp(host) if host.contains(':') => format!("[{host}]:{}", self.port),
            Host::Tcp(host) => format!("{host}:{}", self.port),
            Host::Local(directory) => format!("{directory}/.s.PGSQL.{}", self.port),
        }
    }

    fn from_settings(mut settings: Settings) -> Result<Self, Fault> {
        let mut take = |name: &str| settings.remove(name).filter(|value| !value.is_empty());
        let name = take("host");
        let (host, certificate_name) = match take("hostaddr") {
            Some(address) => (address, name),
            None => (name.unwrap_or_else(|| "localhost".to_owned()), None),
        };
        if host.contains(',') {
            return Err(Fault::invalid(
                "the connection string names several hosts, but a member is one server",
            )
            .hint(
                "name one host; register servers that have their own databases as separate members",
            ));
        }
        if host.starts_with('@') {
            return Err(Fault::invalid(
                "the host is an abstract Unix socket, which is not supported",
            )
            .hint("give the server's socket directory or its address"));
        }
        let port = match take("port").map(|text| text.trim().parse::<u16>()) {
            Some(Ok(port)) if port > 0 => port,
            Some(_) => return Err(Fault::invalid("the port must be a number from 1 to 65535")),
            None => DEFAULT_PORT,
        };
        let user = take("user").ok_or_else(|| {
            Fault::invalid("the connection string names no role").hint(
                "write postgres://ROLE@HOST/DATABASE: the role does not default to the operating \
                 system user",
            )
        })?;
        let root_certificates = take("sslrootcert");
        let mode = take("sslmode");
        let tls = tls_mode(mode.as_deref(), root_certificates.as_deref())?;
        let login_methods = take("require_auth").map(|text| login_rules::read_login_methods(&text));
        let binding = match take("channel_binding").as_deref() {
            None | Some("prefer") => Binding::Prefer,
            Some("disable") => Binding::Disable,
            Some("require") => Binding::Require,
            Some(_) => {
                return Err(Fault::invalid(
                    "channel_binding must be one of disable, prefer, require",
                ));
            }
        };
        let connect_timeout = match take("connect_timeout").map(|text| text.trim().parse::<i32>()) {
            // As in libpq, a value of zero or less counts as unset.
            Some(Ok(..=0)) | None => CONNECT_TIMEOUT,
            Some(Ok(seconds)) => Duration::from_secs(u64::from(seconds.unsigned_abs())),
            Some(Err(_)) => {
                return Err(Fault::invalid(
                    "connect_timeout must be a number of seconds",
                ));
            }
        };
        let database = take("dbname");
        let dsn = Self {
            host: if host.starts_with('/') {
                Host::Local(host.trim_end_matches('/').to_owned())
            } else {
                Host::Tcp(host)
            },
            certificate_name,
            port,
            password: take("password").map(Secret::new),
            password_file: take("password_file"),
            is_database_implied: database.is_none(),
            database: database.unwrap_or_else(|| user.clone()),
            user,
            tls,
            is_tls_implied: mode.is_none(),
            login_methods: login_methods.transpose()?,
            registration: None,
            root_certificates,
            client_certificate: take("sslcert"),
            client_key: take("sslkey").map(Secret::new),
            binding,
            connect_timeout,
            application_name: take("application_name").unwrap_or_else(|| "holdfast".to_owned()),
            options: take("options"),
        };
        for (name, value) in &settings {
            keywords::check_unused(name, value)?;
        }
        Ok(dsn)
    }
}

fn tls_mode(mode: Option<&str>, root: Option<&str>) -> Result<TlsMode, Fault> {
    Ok(match mode {
        Some("disable") => TlsMode::Disable,
        // Anybody can get a certificate from a public authority, so libpq uses them only together
        // with the host's name.
        None | Some("prefer" | "allow" | "require" | "verify-ca") if root == Some("system") => {
            TlsMode::VerifyFull
        }
        Some("verify-ca") if root.is_none() => TlsMode::VerifyFull,
        None | Some("prefer" | "allow") => TlsMode::Prefer,
        Some("require") if root.is_some() => TlsMode::VerifyCa,
        Some("require") => TlsMode::Require,
        Some("verify-ca") => TlsMode::VerifyCa,
        Some("verify-full") => TlsMode::VerifyFull,
        Some(_) => {
            return Err(Fault::invalid(
                "sslmode must be one of disable, prefer, require, verify-ca, verify-full",
            ));
        }
    })
}

impl fmt::Display for Dsn {
    /// Shows only the role, server and database, which are safe in messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}/{}", self.user, self.address(), self.database)
    }
}

impl FromStr for Dsn {
    type Err = Fault;

    /// Reads `postgres://role:password@host:port/database?name=value&…` or `host=… user=…`.
    fn from_str(text: &str) -> Result<Self, Fault> {
        Self::from_settings(connection_string::parse(text.trim())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dsn(text: &str) -> Dsn {
        text.parse().expect(text)
    }

    #[test]
    fn urls_are_read() {
        let read = dsn(
            "postgresql://al%40ice:s%3Ae%2Fcret@db.example:5433/my%20db?sslmode=verify-full&sslrootcert=/ca.pem&connect_timeout=3",
        );
        assert_eq!(read.user, "al@ice");
        assert_eq!(read.password.as_ref().map(Secret::expose), Some("s:e/cret"));
        assert_eq!(read.address(), "db.example:5433");
        assert_eq!(read.database, "my db");
        assert_eq!(read.tls, TlsMode::VerifyFull);
        assert_eq!(read.connect_timeout, Duration::from_secs(3));
        assert_eq!(dsn("postgres://a@[::1]:1/x").address(), "[::1]:1");
        assert_eq!(
            dsn("postgres://a@/x?host=/run/pg").address(),
            "/run/pg/.s.PGSQL.5432"
        );
        assert_eq!(
            dsn("postgres://a@%2Frun%2Fpg/x").host,
            Host::Local("/run/pg".to_owned())
        );
        assert_eq!(dsn("postgres://a@h").database, "a");
        let options = dsn("postgres://a@h?options=-c%20role%3Db&client_encoding=UTF8").options;
        assert_eq!(options.as_deref(), Some("-c role=b"));
        let timeout = dsn("postgres://a@h?connect_timeout=0").connect_timeout;
        assert_eq!(timeout, CONNECT_TIMEOUT);
        assert_eq!(
            dsn("postgres://a@h?sslmode=require&sslrootcert=c").tls,
            TlsMode::VerifyCa
        );
        for mode in ["prefer", "require", "verify-ca"] {
            let weak = format!("postgres://a@h?sslrootcert=system&sslmode={mode}");
            assert_eq!(dsn(&weak).tls, TlsMode::VerifyFull);
        }
        for public in ["sslrootcert=system", "sslmode=verify-ca"] {
            let read = dsn(&format!("postgres://a@h?{public}"));
            assert_eq!(read.tls, TlsMode::VerifyFull);
        }
    }

    #[test]
    fn pairs_are_read() {
        let read = dsn("host = db user=u password='it\\'s a \\\\ secret' dbname=d port=7 ");
        assert_eq!(
            read.password.as_ref().map(Secret::expose),
            Some("it's a \\ secret")
        );
        assert_eq!(read.to_string(), "u@db:7/d");
    }

    #[test]
    fn an_address_leads_to_the_server_and_its_name_is_the_certificates() {
        let read = dsn("host=db.example hostaddr=10.0.0.1 user=u");
        assert_eq!(read.address(), "10.0.0.1:5432");
        assert_eq!(read.certificate_name.as_deref(), Some("db.example"));
        assert_eq!(dsn("host=db.example user=u").certificate_name, None);
        assert_eq!(dsn("hostaddr=::1 user=u").address(), "[::1]:5432");
    }

    #[test]
    fn passwords_are_never_shown() {
        let read = dsn("postgres://u:hunter2@h/d?sslkey=hunter2");
        assert!(!format!("{read:?} {read}").contains("hunter2"));
        for wrong in [
            "postgres://u:hunter2@h:port/d",
            "postgres://u:hunter2%zz@h/d",
            "postgres://u:hunter2@h/d?bogus=1",
            "postgres://u:hunter2@h,i/d",
            "postgres://:hunter2@h/d",
            "user=u password='hunter2",
            "hunter2",
            "postgres://u:hunter2@h/d?sslmode=yes",
            "postgres://u:hunter2@[::1/d",
            "postgres://u:hunter2@h:0/d",
            "postgres://u:hunter2@h/d?sslcrl=/crl.pem",
            "postgres://u@h/d?passfile=hunter2",
            "postgres://u@h/d?sslpassword=hunter2",
        ] {
            let fault = wrong.parse::<Dsn>().expect_err(wrong);
            assert!(!format!("{fault} {fault:?}").contains("hunter2"), "{fault}");
        }
    }
}
