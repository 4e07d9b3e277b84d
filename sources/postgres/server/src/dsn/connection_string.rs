//! Parses both forms of a connection string, `postgres://…` and `host=… user=…`, as libpq does.

use holdfast_types::Fault;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;

use super::keywords;

/// Settings by keyword. An empty value counts as set, so the environment does not override it.
pub type Settings = BTreeMap<String, String>;

/// The accepted URL schemes.
const SCHEMES: [&str; 2] = ["postgres://", "postgresql://"];

/// Characters that are percent-encoded in a role, a host name or a database.
const PART: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Characters that are percent-encoded in a bracketed address.
const ADDRESS: &AsciiSet = &PART.remove(b':');

/// Characters that are percent-encoded in a query value.
const VALUE: &AsciiSet = &ADDRESS.remove(b'/').remove(b',');

/// Whether a text has the form of a URL.
#[must_use]
pub fn is_url(text: &str) -> bool {
    after_scheme(text).is_some()
}

fn after_scheme(text: &str) -> Option<&str> {
    SCHEMES.iter().find_map(|scheme| text.strip_prefix(scheme))
}

/// Parses `postgres://role:password@host:port/database?name=value&…` or `host=… user=…`.
///
/// # Errors
/// `InvalidArgument`. The error never quotes the string, which may contain a password.
pub fn parse(text: &str) -> Result<Settings, Fault> {
    match after_scheme(text) {
        Some(rest) => url_settings(rest),
        None => pair_settings(text),
    }
}

/// Writes settings as a URL, without the password.
#[must_use]
pub fn url(settings: &Settings) -> String {
    let value = |name: &str| {
        let value = settings.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    };
    // Host lists and socket directories are easier to read in the query string.
    let host = value("host").filter(|host| !host.contains(',') && !host.starts_with('/'));
    let port = value("port").filter(|port| !port.contains(','));
    let user = value("user");
    let database = value("dbname");

    let mut url = "postgres://".to_owned();
    if let Some(user) = user {
        url.extend(utf8_percent_encode(user, PART));
        url.push('@');
    }
    match host {
        Some(host) if host.contains(':') => {
            url.push('[');
            url.extend(utf8_percent_encode(host, ADDRESS));
            url.push(']');
        }
        Some(host) => url.extend(utf8_percent_encode(host, PART)),
        None => {}
    }
    if let Some(port) = port {
        url.push(':');
        url.extend(utf8_percent_encode(port, PART));
    }

    let is_written = |name: &str| match name {
        "password" => true,
        "user" => user.is_some(),
        "host" => host.is_some(),
        "port" => port.is_some(),
        "dbname" => database.is_some(),
        _ => false,
    };
    let query: Vec<String> = settings
        .iter()
        .filter(|(name, _)| !is_written(name))
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, VALUE)))
        .collect();
    if database.is_some() || !query.is_empty() {
        url.push('/');
    }
    if let Some(database) = database {
        url.extend(utf8_percent_encode(database, PART));
    }
    if !query.is_empty() {
        url.push('?');
        url += &query.join("&");
    }
    url
}

fn url_settings(rest: &str) -> Result<Settings, Fault> {
    let settings = read_url(rest, 0);
    let place = rest.split('?').next().unwrap_or_default();
    let (authority, database) = place.split_once('/').unwrap_or((place, ""));
    if authority.contains('@') || !authority.contains(':') {
        return settings;
    }
    // If the password contains a slash or question mark, `ROLE:PASSWORD@HOST` looks like
    // `HOST:PORT`. The rest of the password must not be parsed as a database or keyword, because
    // those are displayed.
    let may_show_password = match &settings {
        Ok(settings) => database.contains('@') && !settings.contains_key("user"),
        Err(_) => rest.contains('@'),
    };
    if !may_show_password {
        return settings;
    }
    let before_slash = rest.split('/').next().unwrap_or_default();
    match before_slash.rfind('@') {
        Some(at) => read_url(rest, at),
        None => Err(Fault::invalid("the connection string has an @ after the host")
            .hint("write a slash in a password as %2F, a question mark as %3F, and an @ in a name as %40")),
    }
}

/// Parses a URL whose query string begins at the first question mark at or after `start`.
fn read_url(rest: &str, start: usize) -> Result<Settings, Fault> {
    let (before, after) = rest.split_at(start);
    let (after, query) = after.split_once('?').unwrap_or((after, ""));
    let (place, _) = rest.split_at(before.len() + after.len());
    let (authority, database) = place.split_once('/').unwrap_or((place, ""));
    let (credentials, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (hosts, ports) = hosts_and_ports(servers)?;
    let mut settings = Settings::new();
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("host", hosts.as_str()),
        ("port", ports.as_str()),
        ("dbname", database),
    ] {
        if !value.is_empty() {
            settings.insert(name.to_owned(), decode(value)?);
        }
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| Fault::invalid("a parameter after the question mark has no value"))?;
        let name = decode(name)?;
        let value = decode(value)?;
        if name == "ssl" && value == "true" {
            settings.insert("sslmode".to_owned(), "require".to_owned());
        } else {
            add(&mut settings, name, value)?;
        }
    }
    Ok(settings)
}

/// Splits `host:port,[::1]:port` into comma-separated lists of hosts and ports.
fn hosts_and_ports(servers: &str) -> Result<(String, String), Fault> {
    let mut hosts = Vec::new();
    let mut ports = Vec::new();
    for server in servers.split(',') {
        let (host, port) = match server.strip_prefix('[') {
            Some(bracketed) => {
                let (host, after) = bracketed.split_once(']').ok_or_else(|| {
                    Fault::invalid("an address in brackets has no closing bracket")
                })?;
                match after.strip_prefix(':') {
                    Some(port) => (host, port),
                    None if after.is_empty() => (host, ""),
                    None => {
                        return Err(Fault::invalid(
                            "only a colon and a port may follow an address in brackets",
                        ));
                    }
                }
            }
            None => match server.rsplit_once(':') {
                Some((host, _)) if host.contains(':') => {
                    return Err(Fault::invalid(
                        "an address with colons must be in brackets: [::1]",
                    ));
                }
                Some(host_and_port) => host_and_port,
                None => (server, ""),
            },
        };
        hosts.push(host);
        ports.push(port);
    }
    Ok((hosts.join(","), ports.join(",")))
}

/// Undoes percent-encoding.
fn decode(text: &str) -> Result<String, Fault> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(Fault::invalid(
            "the connection string has a % that is not followed by two hex digits",
        ));
    }
    let bytes: Vec<u8> = percent_encoding::percent_decode_str(text).collect();
    if bytes.contains(&0) {
        return Err(Fault::invalid("the connection string contains a zero byte"));
    }
    String::from_utf8(bytes).map_err(|_| Fault::invalid("the connection string is not UTF-8"))
}

/// Reads `name = value` pairs; values may be in single quotes, with `\'` and `\\` inside.
fn pair_settings(text: &str) -> Result<Settings, Fault> {
    let wrong = || {
        Fault::invalid("the connection string is neither postgres://ROLE@HOST/DATABASE nor \"host=HOST user=ROLE\"")
            .hint("put a value that contains spaces in single quotes: password='a b'")
    };
    let mut settings = Settings::new();
    let mut rest = text.chars().peekable();
    loop {
        while rest.next_if(is_blank).is_some() {}
        if rest.peek().is_none() {
            return Ok(settings);
        }
        let mut name = String::new();
        while let Some(c) = rest.next_if(|c| c.is_ascii_alphanumeric() || *c == '_') {
            name.push(c);
        }
        while rest.next_if(is_blank).is_some() {}
        if name.is_empty() || rest.next() != Some('=') {
            return Err(wrong());
        }
        while rest.next_if(is_blank).is_some() {}
        let quoted = rest.next_if_eq(&'\'').is_some();
        let mut value = String::new();
        loop {
            match rest.next() {
                Some('\'') if quoted => break,
                Some('\\') => value.extend(rest.next()),
                Some(c) if quoted || !is_blank(&c) => value.push(c),
                None if quoted => return Err(wrong()),
                Some(_) | None => break,
            }
        }
        // The text after an unquoted password may be part of it, so the error must not quote it.
        let is_after_password = settings.contains_key("password");
        add(&mut settings, name, value)
            .map_err(|fault| if is_after_password { wrong() } else { fault })?;
    }
}

/// Whether C's `isspace` is true for a character.
fn is_blank(c: &char) -> bool {
    c.is_ascii_whitespace() || *c == '\u{b}'
}

/// Adds a setting. The last value of a keyword wins.
fn add(settings: &mut Settings, name: String, value: String) -> Result<(), Fault> {
    if name == "requiressl" {
        let mode = if value.starts_with('1') {
            "require"
        } else {
            "prefer"
        };
        settings.insert("sslmode".to_owned(), mode.to_owned());
        return Ok(());
    }
    if keywords::find(&name).is_none() {
        return Err(keywords::unknown(&name));
    }
    settings.insert(name, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    /// The expected results come from `PQconninfoParse` in libpq 15.
    #[test]
    fn strings_mean_what_they_mean_to_libpq() {
        let cases: &[(&str, &[(&str, &str)])] = &[
            ("", &[]),
            ("postgres://", &[]),
            (
                "postgres:///shop?host=/tmp",
                &[("dbname", "shop"), ("host", "/tmp")],
            ),
            (
                "postgres://%2Fvar%2Frun/x",
                &[("dbname", "x"), ("host", "/var/run")],
            ),
            (
                "postgres://u:p?w@h/d",
                &[
                    ("user", "u"),
                    ("password", "p?w"),
                    ("host", "h"),
                    ("dbname", "d"),
                ],
            ),
            (
                "postgres://a:1,b:2/x",
                &[("host", "a,b"), ("port", "1,2"), ("dbname", "x")],
            ),
            (
                "postgres://a,b:2/x",
                &[("host", "a,b"), ("port", ",2"), ("dbname", "x")],
            ),
            (
                "postgres://[::1]:5/d",
                &[("host", "::1"), ("port", "5"), ("dbname", "d")],
            ),
            (
                "postgres://u@h:/d",
                &[("user", "u"), ("host", "h"), ("dbname", "d")],
            ),
            ("postgres://:@h/d", &[("host", "h"), ("dbname", "d")]),
            (
                "postgres://h:5/a@b?user=u",
                &[
                    ("user", "u"),
                    ("host", "h"),
                    ("port", "5"),
                    ("dbname", "a@b"),
                ],
            ),
            (
                "postgres://u@h/d/e",
                &[("user", "u"), ("host", "h"), ("dbname", "d/e")],
            ),
            (
                "postgres://u@h/d?",
                &[("user", "u"), ("host", "h"), ("dbname", "d")],
            ),
            ("postgres://h/d?host=x", &[("host", "x"), ("dbname", "d")]),
            ("postgres://h/d?host=", &[("host", ""), ("dbname", "d")]),
            (
                "postgres://h/d?port=",
                &[("host", "h"), ("port", ""), ("dbname", "d")],
            ),
            ("postgresql://h?user=x", &[("host", "h"), ("user", "x")]),
            (
                "postgres://h/d?options=-c%20a%3Db",
                &[("host", "h"), ("dbname", "d"), ("options", "-c a=b")],
            ),
            (
                "postgres://h/d?ssl=true",
                &[("host", "h"), ("dbname", "d"), ("sslmode", "require")],
            ),
            (
                "postgres://al%40ice@h",
                &[("user", "al@ice"), ("host", "h")],
            ),
            (
                "postgres://h/my%20db",
                &[("host", "h"), ("dbname", "my db")],
            ),
            (
                "host=a  port = 5 user='it\\'s' password=a\\ b",
                &[
                    ("host", "a"),
                    ("port", "5"),
                    ("user", "it's"),
                    ("password", "a b"),
                ],
            ),
            ("host=a,b port=1,2", &[("host", "a,b"), ("port", "1,2")]),
            ("host=", &[("host", "")]),
            ("host= port=5", &[("host", "port=5")]),
            ("host='' user=x", &[("host", ""), ("user", "x")]),
            ("host=a host=b", &[("host", "b")]),
            ("host='a'port=5", &[("host", "a"), ("port", "5")]),
            ("host=a\\", &[("host", "a")]),
            ("host=a\\'b", &[("host", "a'b")]),
            ("host=a'b", &[("host", "a'b")]),
            ("\thost=a\r\n port=5\r\n", &[("host", "a"), ("port", "5")]),
            ("host=\u{a0}x", &[("host", "\u{a0}x")]),
            ("dbname='a b'", &[("dbname", "a b")]),
            ("dbname='a\\\\b'", &[("dbname", "a\\b")]),
            ("requiressl=1", &[("sslmode", "require")]),
            ("requiressl=0", &[("sslmode", "prefer")]),
            ("service=a", &[("service", "a")]),
            (
                "password='a b' user=u",
                &[("password", "a b"), ("user", "u")],
            ),
            ("password=a=b", &[("password", "a=b")]),
            (
                "host=/var/run/postgresql",
                &[("host", "/var/run/postgresql")],
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text), Ok(settings(expected)), "{text}");
        }
    }

    /// libpq ends the password at the first `@`, which leaves an invalid host.
    #[test]
    fn a_password_may_have_an_at_sign() {
        let read = parse("postgres://u:p@ss@h/d").expect("legal");
        assert_eq!(read.get("password").map(String::as_str), Some("p@ss"));
        assert_eq!(read.get("host").map(String::as_str), Some("h"));
        let read = parse("postgres://h?user=al@ice").expect("legal");
        assert_eq!(read.get("user").map(String::as_str), Some("al@ice"));
    }

    #[test]
    fn what_libpq_refuses_is_refused_without_a_secret() {
        for text in [
            "canary",
            "h:1",
            "http://u:canary@h/d",
            "Postgres://u:canary@h/d",
            "HOST=a",
            " =5",
            "a b=c",
            "host='a\\",
            "host=a'b c'",
            "password=correct canary=battery",
            "password=correct canary",
            "user=u password='canary",
            "foo=canary",
            "postgres://u:canary@h/d?a",
            "postgres://u:canary@h/d?foo=1",
            "postgres://u:canary@[::1]x/d",
            "postgres://u:canary@[::1/d",
            "postgres://u:canary@::1/d",
            "postgres://u:canary%zz@h/d",
            "postgres://u:canary%00@h/d",
            "postgres://u:canary%ff@h/d",
            "postgres://u:cana?ry=x@[h/d",
            "postgres://u:cana?ry=x/y@h/d",
            "postgres://u:123/canary@h/d",
            "postgres://u:123/4?canary=5@h/d",
        ] {
            let fault = parse(text).expect_err(text);
            for secret in ["canary", "cana", "ry", "battery"] {
                assert!(!fault.message.contains(secret), "{text}: {fault}");
            }
        }
    }

    #[test]
    fn settings_are_written_as_they_are_typed() {
        for (written, pairs) in [
            (
                "postgres://u@h:5433/shop",
                &[
                    ("user", "u"),
                    ("host", "h"),
                    ("port", "5433"),
                    ("dbname", "shop"),
                ][..],
            ),
            (
                "postgres://u@/shop?host=/var/run/postgresql",
                &[
                    ("user", "u"),
                    ("host", "/var/run/postgresql"),
                    ("dbname", "shop"),
                ],
            ),
            (
                "postgres://al%40ice@[::1]/?sslmode=require",
                &[("user", "al@ice"), ("host", "::1"), ("sslmode", "require")],
            ),
            (
                "postgres://u@h/?options=-c%20role%3Dx",
                &[
                    ("user", "u"),
                    ("host", "h"),
                    ("options", "-c role=x"),
                    ("password", "p"),
                ],
            ),
            ("postgres://", &[]),
        ] {
            assert_eq!(url(&settings(pairs)), written);
        }
    }

    fn any_settings() -> impl Strategy<Value = Settings> {
        let names = proptest::sample::select(vec![
            "user", "host", "hostaddr", "port", "dbname", "options", "sslmode", "service",
        ]);
        let value = "\\PC{0,12}|[/,:@?&=%' \\\\\\[\\]a1]{0,8}";
        proptest::collection::btree_map(names.prop_map(str::to_owned), value, 0..6)
    }

    proptest! {
        #[test]
        fn what_was_written_is_read_back(settings in any_settings()) {
            let url = url(&settings);
            prop_assert!(!url.contains(char::is_whitespace), "{}", url);
            prop_assert_eq!(parse(&url), Ok(settings));
        }

        #[test]
        fn quoted_values_are_read_back(settings in any_settings()) {
            let quoted = |value: &str| value.replace('\\', "\\\\").replace('\'', "\\'");
            let pairs = settings.iter().map(|(name, value)| format!("{name} = '{}'", quoted(value)));
            let text = pairs.collect::<Vec<_>>().join(" ");
            prop_assert_eq!(parse(&text), Ok(settings));
        }

        #[test]
        fn no_text_breaks_it(text in "\\PC{0,60}") {
            for before in ["", "postgres://", "postgres://u:", "host="] {
                let _ = parse(&format!("{before}{text}"));
            }
        }
    }
}
