//! Parses the parts of a PostgreSQL address that a coordinator needs. Only workers connect, and
//! they parse the whole address.

use holdfast_types::{AddressSyntax, Fault};
use std::collections::BTreeMap;

/// The maximum length in bytes. An address may contain certificates.
const MAX_LENGTH: usize = 16 * 1024;
/// PostgreSQL's default port.
const DEFAULT_PORT: u16 = 5432;
/// Settings that would expose a secret, because addresses are shown to users.
const SECRETS: [&str; 3] = ["password", "passfile", "sslpassword"];

/// The server and role of a connection string. A password stays valid for any string with the same
/// server and role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServerLogin {
    host: String,
    port: u16,
    role: String,
}

/// Returns whether two connection strings have the same host and port.
pub(crate) fn is_same_server(one: &str, other: &str) -> bool {
    match (ServerLogin::read(one), ServerLogin::read(other)) {
        (Ok(one), Ok(other)) => one.host == other.host && one.port == other.port,
        _ => false,
    }
}

/// Returns a connection string with the database of another one. It keeps its own role, server and settings.
pub(crate) fn with_database_of(address: &str, other: &str) -> String {
    let (login, _, settings) = split_database(address);
    let (_, database, _) = split_database(other);
    format!("{login}{database}{settings}")
}

/// Splits a connection string before and after its `/database`.
fn split_database(address: &str) -> (&str, &str, &str) {
    let (rest, settings) = address.split_at(address.find('?').unwrap_or(address.len()));
    let server = rest.find("://").map_or(0, |scheme| scheme + "://".len());
    let slash = rest[server..].find('/').map(|slash| server + slash);
    let (login, database) = rest.split_at(slash.unwrap_or(rest.len()));
    (login, database, settings)
}

/// Builds an error that never quotes the string, which may contain a password.
fn invalid(why: &str) -> Fault {
    Fault::invalid(format!("the connection string {why}")).hint(
        "write postgres://ROLE@HOST:PORT/DATABASE, with further settings after a question mark",
    )
}

impl ServerLogin {
    pub(super) fn has_role_of(&self, other: &Self) -> bool {
        self.role == other.role
    }

    /// Parses `postgres://role@host:port/database?name=value&…`.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is malformed, has no role, does not have exactly one host, or
    /// contains a password.
    pub(super) fn read(text: &str) -> Result<Self, Fault> {
        if text.len() > MAX_LENGTH {
            return Err(invalid("is too long"));
        }
        if text.chars().any(|c| c.is_control() || c.is_whitespace()) {
            return Err(invalid("contains a space or a control character"));
        }
        let schemes = AddressSyntax::PostgresUrl.schemes();
        let rest = schemes.iter().find_map(|scheme| text.strip_prefix(scheme));
        let rest = rest.ok_or_else(|| invalid("does not begin with postgres://"))?;
        let mut settings = settings(rest)?;
        let mut take = |name: &str| settings.remove(name).filter(|value| !value.is_empty());
        if SECRETS.iter().any(|name| take(name).is_some()) {
            return Err(invalid("holds a password").hint(
                "give the password separately: passwords are stored encrypted, but addresses are displayed",
            ));
        }
        let host = take("host");
        let host = take("hostaddr")
            .or(host)
            .ok_or_else(|| invalid("names no host"))?;
        if host.contains(',') {
            return Err(invalid("names several hosts")
                .hint("a member is one server: register each host as a separate member"));
        }
        let port = match take("port") {
            None => DEFAULT_PORT,
            Some(text) => text
                .parse()
                .ok()
                .filter(|port| *port > 0)
                .ok_or_else(|| invalid("has a port that is not a number from 1 to 65535"))?,
        };
        Ok(Self {
            host: host.to_ascii_lowercase(),
            port,
            role: take("user").ok_or_else(|| invalid("names no role"))?,
        })
    }
}

fn settings(rest: &str) -> Result<BTreeMap<String, String>, Fault> {
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = rest
        .split_once('/')
        .map_or(rest, |(authority, _)| authority);
    let (credentials, place) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (role, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (host, port) = match place.strip_prefix('[') {
        Some(bracketed) => {
            let (host, after) = bracketed
                .split_once(']')
                .ok_or_else(|| invalid("has a bracket that is not closed"))?;
            (host, after.strip_prefix(':').unwrap_or(""))
        }
        None => place.rsplit_once(':').unwrap_or((place, "")),
    };
    let mut settings = BTreeMap::new();
    let parts = [
        ("user", role),
        ("password", password),
        ("host", host),
        ("port", port),
    ];
    for (name, value) in parts {
        settings.insert(name.to_owned(), decode(value)?);
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| invalid("has a setting without a value"))?;
        let name = decode(name)?;
        let value = decode(value)?;
        // The whole string is stored, including a value that a later one overrides.
        if value.contains("PRIVATE KEY") {
            return Err(invalid("holds a private key")
                .hint("set sslkey to a file that exists on every worker of the member"));
        }
        // Keep the first secret, so that it is detected even if a later setting overrides it.
        let is_first = |earlier: &String| SECRETS.contains(&name.as_str()) && !earlier.is_empty();
        if !settings.get(&name).is_some_and(is_first) {
            settings.insert(name, value);
        }
    }
    Ok(settings)
}

/// Undoes percent-encoding.
fn decode(text: &str) -> Result<String, Fault> {
    let wrong = || {
        invalid(
            "has an invalid percent-encoding: each % needs two hexadecimal digits, and the result must be text",
        )
    };
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let mut digit = || char::from(rest.next()?).to_digit(16);
        let (Some(high), Some(low)) = (digit(), digit()) else {
            return Err(wrong());
        };
        bytes.push(u8::try_from(high << 4 | low).map_err(|_| wrong())?);
    }
    let text = String::from_utf8(bytes).map_err(|_| wrong())?;
    if text.contains('\0') {
        return Err(wrong());
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    fn address(host: &str, port: u16, role: &str) -> ServerLogin {
        ServerLogin {
            host: host.into(),
            port,
            role: role.into(),
        }
    }

    #[test]
    fn only_the_database_of_an_address_is_replaced() {
        let old = "postgres://backup@db1/shop?sslrootcert=/old.pem";
        for (address, expected) in [
            ("postgres://admin@db9", "postgres://admin@db9/shop"),
            (
                "postgres://admin@db9:6543/postgres?sslrootcert=/ca.pem",
                "postgres://admin@db9:6543/shop?sslrootcert=/ca.pem",
            ),
        ] {
            assert_eq!(with_database_of(address, old), expected);
        }
    }

    #[test]
    fn where_a_string_leads_is_read() {
        for (text, expected) in [
            (
                "postgres://app@db.example/shop",
                address("db.example", 5432, "app"),
            ),
            (
                "postgresql://al%40ice@DB.example:5433/my%20db?sslmode=verify-full",
                address("db.example", 5433, "al@ice"),
            ),
            ("postgres://a@[::1]:1/x", address("::1", 1, "a")),
            (
                "postgres://a@/x?host=/run/pg",
                address("/run/pg", 5432, "a"),
            ),
            ("postgres://a@%2Frun%2Fpg/x", address("/run/pg", 5432, "a")),
            ("postgres://h/x?user=a", address("h", 5432, "a")),
            (
                "postgres://a@h?hostaddr=10.0.0.1",
                address("10.0.0.1", 5432, "a"),
            ),
            ("postgres://a:@h/x", address("h", 5432, "a")),
            (
                "postgres://a@h/x?sslkey=/etc/key.pem",
                address("h", 5432, "a"),
            ),
        ] {
            assert_eq!(ServerLogin::read(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_leads_nowhere_or_tells_a_secret_is_refused_without_repeating_it() {
        for (text, why) in [
            ("", "does not begin"),
            ("canary", "does not begin"),
            ("host=canary user=a", "contains a space"),
            ("mysql://canary@h/x", "does not begin"),
            ("postgres://canary@/x", "names no host"),
            ("postgres://canary/x", "names no role"),
            ("postgres://a@canary,other/x", "several hosts"),
            ("postgres://a@canary:0/x", "a port"),
            ("postgres://a@canary:99999/x", "a port"),
            ("postgres://a@[canary/x", "a bracket"),
            ("postgres://a@h/canary?b", "without a value"),
            ("postgres://a@h%zz/canary", "two hexadecimal digits"),
            ("postgres://a@h%0/canary", "two hexadecimal digits"),
            ("postgres://a@h%00/canary", "two hexadecimal digits"),
            ("postgres://a:canary@h/x", "holds a password"),
            ("postgres://a@h/x?password=canary", "holds a password"),
            ("postgres://a:canary@h/x?password=", "holds a password"),
            ("postgres://a@h/x?passwor%64=canary", "holds a password"),
            ("postgres://a@h/x?passfile=canary", "holds a password"),
            ("postgres://a@h/x?sslpassword=canary", "holds a password"),
            (
                "postgres://a@h/x?sslkey=-----BEGIN%20PRIVATE%20KEY-----canary",
                "holds a private key",
            ),
            (
                "postgres://a@h/x?sslkey=-----BEGIN%20PRIVATE%20KEY-----canary&sslkey=/key.pem",
                "holds a private key",
            ),
            (
                "postgres://a@h/x?sslcert=-----BEGIN%20EC%20PRIVATE%20KEY-----canary",
                "holds a private key",
            ),
        ] {
            let fault = ServerLogin::read(text).expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains(why), "{text}: {fault}");
            assert!(!fault.to_string().contains("canary"), "{fault}");
            assert!(fault.hint.is_some(), "{fault}");
        }
        let long = format!("postgres://a@h/{}", "x".repeat(MAX_LENGTH));
        assert!(ServerLogin::read(&long).is_err());
    }
}
