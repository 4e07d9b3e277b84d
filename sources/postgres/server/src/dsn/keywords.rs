//! The keywords of libpq's connection strings, and which component uses each.

use holdfast_types::Fault;

/// The minimum similarity, from 0 to 1, at which a keyword is suggested.
const NEAR: f64 = 0.85;

/// The component that uses a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsedBy {
    /// Every session. The setting is part of a server's address.
    Session,
    /// The client that completes an address. The setting names files on its machine, or selects one
    /// of several servers.
    Client,
    /// None. The setting tunes an unused feature, or one that sessions configure themselves.
    Nobody,
}

/// A keyword of a connection string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keyword {
    /// The keyword's spelling.
    pub name: &'static str,
    /// The environment variable that supplies the default value.
    pub variable: Option<&'static str>,
    /// The component that uses the keyword.
    pub used_by: UsedBy,
}

const fn session(name: &'static str, variable: &'static str) -> Keyword {
    Keyword {
        name,
        variable: Some(variable),
        used_by: UsedBy::Session,
    }
}

const fn client(name: &'static str, variable: &'static str) -> Keyword {
    Keyword {
        name,
        variable: Some(variable),
        used_by: UsedBy::Client,
    }
}

const fn unused(name: &'static str, variable: Option<&'static str>) -> Keyword {
    Keyword {
        name,
        variable,
        used_by: UsedBy::Nobody,
    }
}

/// Every keyword that libpq knows.
pub static KEYWORDS: &[Keyword] = &[
    session("host", "PGHOST"),
    session("hostaddr", "PGHOSTADDR"),
    session("port", "PGPORT"),
    session("user", "PGUSER"),
    session("password", "PGPASSWORD"),
    session("dbname", "PGDATABASE"),
    session("sslmode", "PGSSLMODE"),
    session("sslrootcert", "PGSSLROOTCERT"),
    session("sslcert", "PGSSLCERT"),
    session("password_file", "HOLDFAST_PG_PASSWORD_FILE"),
    session("sslkey", "PGSSLKEY"),
    session("channel_binding", "PGCHANNELBINDING"),
    session("require_auth", "PGREQUIREAUTH"),
    session("connect_timeout", "PGCONNECT_TIMEOUT"),
    session("application_name", "PGAPPNAME"),
    session("options", "PGOPTIONS"),
    client("service", "PGSERVICE"),
    client("servicefile", "PGSERVICEFILE"),
    client("passfile", "PGPASSFILE"),
    client("target_session_attrs", "PGTARGETSESSIONATTRS"),
    unused("client_encoding", Some("PGCLIENTENCODING")),
    unused("fallback_application_name", None),
    unused("gssdelegation", Some("PGGSSDELEGATION")),
    unused("gssencmode", Some("PGGSSENCMODE")),
    unused("gsslib", Some("PGGSSLIB")),
    unused("keepalives", None),
    unused("keepalives_count", None),
    unused("keepalives_idle", None),
    unused("keepalives_interval", None),
    unused("krbsrvname", Some("PGKRBSRVNAME")),
    unused("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    unused("max_protocol_version", Some("PGMAXPROTOCOLVERSION")),
    unused("min_protocol_version", Some("PGMINPROTOCOLVERSION")),
    unused("oauth_client_id", None),
    unused("oauth_client_secret", None),
    unused("oauth_issuer", None),
    unused("oauth_scope", None),
    unused("replication", None),
    unused("requirepeer", Some("PGREQUIREPEER")),
    unused("scram_client_key", None),
    unused("scram_server_key", None),
    unused("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    unused("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    unused("sslcertmode", Some("PGSSLCERTMODE")),
    unused("sslcompression", Some("PGSSLCOMPRESSION")),
    unused("sslcrl", Some("PGSSLCRL")),
    unused("sslcrldir", Some("PGSSLCRLDIR")),
    unused("sslkeylogfile", None),
    unused("sslnegotiation", Some("PGSSLNEGOTIATION")),
    unused("sslpassword", None),
    unused("sslsni", Some("PGSSLSNI")),
    unused("tcp_user_timeout", None),
];

/// Looks up a keyword by name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Keyword> {
    KEYWORDS.iter().find(|keyword| keyword.name == name)
}

/// Builds the error for an unknown keyword.
#[must_use]
pub fn unknown(name: &str) -> Fault {
    let fault = Fault::invalid(format!(
        "\"{}\" is not a connection string keyword",
        name.escape_debug()
    ));
    match nearest(name) {
        Some(near) => fault.hint(format!("did you mean {near}?")),
        None => fault.hint("use the keywords of libpq: host, port, user, dbname, sslmode …"),
    }
}

fn nearest(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    // Many other clients use this word, and it does not resemble `dbname`.
    if name == "database" {
        return Some("dbname");
    }
    KEYWORDS
        .iter()
        .map(|keyword| (strsim::jaro_winkler(&name, keyword.name), keyword.name))
        .filter(|(nearness, _)| *nearness >= NEAR)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, near)| near)
}

/// Describes the consequence of ignoring an unused setting. Returns `None` if ignoring it is
/// harmless.
#[must_use]
pub fn loss(name: &str, value: &str) -> Option<&'static str> {
    if value.is_empty() {
        return None;
    }
    Some(match name {
        "service" | "servicefile" | "passfile" => {
            "only the command-line client reads these files, on its own machine"
        }
        "gssencmode" if value == "require" => {
            "GSSAPI encryption is not available; use TLS, with sslmode"
        }
        "requirepeer" => "the owner of the server's socket is not checked",
        "sslcrl" | "sslcrldir" => "certificate revocation is not checked",
        "sslcertmode" if value == "require" => {
            "a server that does not request a client certificate is also accepted"
        }
        "sslpassword" => "private keys with a passphrase cannot be read",
        "ssl_min_protocol_version" if value.eq_ignore_ascii_case("TLSv1.3") => {
            "TLS 1.2 is also accepted"
        }
        "scram_client_key" | "scram_server_key" => "logging in requires the password itself",
        "oauth_client_id" | "oauth_client_secret" | "oauth_issuer" | "oauth_scope" => {
            "OAuth login is not available"
        }
        _ => return None,
    })
}

/// Rejects an unused setting unless ignoring it is harmless.
///
/// # Errors
/// `InvalidArgument`, which names the setting.
pub fn check_unused(name: &str, value: &str) -> Result<(), Fault> {
    match loss(name, value) {
        None => Ok(()),
        Some(loss) => Err(Fault::invalid(format!("{name} is not supported: {loss}"))
            .hint("remove it from the connection string or the service definition")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_keyword_is_named() {
        for (typed, near) in [
            ("hots", Some("host")),
            ("hostname", Some("host")),
            ("username", Some("user")),
            ("database", Some("dbname")),
            ("dbName", Some("dbname")),
            ("ssl_mode", Some("sslmode")),
            ("passwd", Some("password")),
            ("schema", None),
            ("pgbouncer", None),
            ("", None),
        ] {
            assert_eq!(nearest(typed), near, "{typed}");
        }
        let fault = unknown("hots");
        assert_eq!(fault.hint.as_deref(), Some("did you mean host?"));
        assert!(fault.message.contains("hots"), "{fault}");
    }

    #[test]
    fn only_what_nothing_is_lost_without_is_passed_over() {
        for (name, value, is_lost) in [
            ("sslcrl", "/etc/crl.pem", true),
            ("sslcrl", "", false),
            ("ssl_min_protocol_version", "TLSv1.2", false),
            ("ssl_min_protocol_version", "tlsv1.3", true),
            ("gssencmode", "require", true),
            ("gssencmode", "prefer", false),
            ("service", "shop", true),
            ("keepalives", "1", false),
            ("target_session_attrs", "read-write", false),
            ("client_encoding", "UTF8", false),
        ] {
            assert_eq!(check_unused(name, value).is_err(), is_lost, "{name}");
        }
    }

    #[test]
    fn every_keyword_is_listed_once() {
        for keyword in KEYWORDS {
            assert_eq!(find(keyword.name), Some(keyword));
        }
    }
}
