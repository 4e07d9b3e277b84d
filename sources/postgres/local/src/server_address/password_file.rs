//! The password file, with one `HOST:PORT:DATABASE:ROLE:PASSWORD` per line.

use holdfast_types::Secret;
use std::os::unix::fs::PermissionsExt;

use super::environment::Environment;
use super::shared_file::read_shared;

/// The path and contents of a password file.
#[derive(Debug)]
pub(super) struct PasswordFile {
    pub(super) path: String,
    text: Secret,
}

/// The server, database and role of a password.
#[derive(Debug, Clone, Copy)]
pub(super) struct PasswordKey<'a> {
    /// The names that the server may have in the file.
    pub(super) hosts: &'a [&'a str],
    pub(super) port: &'a str,
    pub(super) database: &'a str,
    pub(super) role: &'a str,
}

impl PasswordFile {
    /// Opens the named file, or else the one in the home directory. As in libpq, a file that others
    /// can read is ignored with a warning.
    pub(super) fn open(
        named: Option<&str>,
        environment: &dyn Environment,
        warnings: &mut Vec<String>,
    ) -> Option<Self> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => format!("{}/.pgpass", environment.variable("HOME")?),
        };
        let metadata = std::fs::metadata(&path).ok()?;
        let why = if !metadata.is_file() {
            "it is not a plain file".to_owned()
        } else if metadata.permissions().mode() & 0o077 != 0 {
            "it has group or world access; permissions should be u=rw (0600) or less".to_owned()
        } else {
            match read_shared(&path) {
                Ok(text) => {
                    let text = Secret::new(text);
                    return Some(Self { path, text });
                }
                Err(error) => error.to_string(),
            }
        };
        warnings.push(format!("the password file {path} is not used: {why}"));
        None
    }

    /// Returns the password of the first matching line.
    pub(super) fn find(&self, login: PasswordKey<'_>) -> Option<Secret> {
        let text = self.text.expose();
        let lines = text.split('\n').map(|line| line.trim_end_matches('\r'));
        let mut found = lines
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| login.hosts.iter().find_map(|host| after(line, host)))
            .filter_map(|rest| after(rest, login.port))
            .filter_map(|rest| after(rest, login.database))
            .filter_map(|rest| after(rest, login.role));
        let password = password(found.next()?);
        (!password.is_empty()).then(|| Secret::new(password))
    }
}

/// Returns the rest of a line after its first field, if that field is `expected` or an asterisk. A
/// backslash escapes a colon or a backslash.
fn after<'a>(line: &'a str, expected: &str) -> Option<&'a str> {
    if let Some(rest) = line.strip_prefix("*:") {
        return Some(rest);
    }
    let mut expected = expected.chars();
    let mut rest = line.chars();
    loop {
        let c = match rest.next()? {
            ':' => {
                return match expected.next() {
                    None => Some(rest.as_str()),
                    Some(_) => None,
                };
            }
            '\\' => rest.next()?,
            c => c,
        };
        if expected.next() != Some(c) {
            return None;
        }
    }
}

/// Decodes the last field of a line.
fn password(field: &str) -> String {
    let mut password = String::new();
    let mut rest = field.chars();
    while let Some(c) = rest.next() {
        match c {
            ':' => break,
            '\\' => password.push(rest.next().unwrap_or(c)),
            c => password.push(c),
        }
    }
    password
}

#[cfg(test)]
mod tests {
    use super::super::environment::TestEnvironment;
    use super::*;
    use proptest::prelude::*;

    fn find(text: &str, hosts: &[&str], port: &str, database: &str, role: &str) -> Option<String> {
        let file = PasswordFile {
            path: String::new(),
            text: Secret::new(text),
        };
        let login = PasswordKey {
            hosts,
            port,
            database,
            role,
        };
        file.find(login).map(|secret| secret.expose().to_owned())
    }

    /// The expected results are those of libpq 15 for the same files.
    #[test]
    fn the_first_line_that_fits_counts() {
        let file = "# c\r\n\
            localhost:5432:*:ann:lo\r\n\
            /tmp/x:*:*:*:sock\\:a\\\\b:rest\n\
            *:5433:a\\:b:*:esc \r\n\
            *:*:*:q:\n\
            *:*:*:q:later\n\
            \\*:*:*:*:star\n\
            last:*:*:*:no newline\\";
        for (host, port, database, role, expected) in [
            ("localhost", "5432", "shop", "ann", Some("lo")),
            ("localhost", "5433", "shop", "ann", None),
            ("LOCALHOST", "5432", "shop", "ann", None),
            ("/tmp/x", "5432", "shop", "ann", Some("sock:a\\b")),
            ("/tmp/xy", "5432", "shop", "ann", None),
            ("/tmp", "5432", "shop", "ann", None),
            ("h", "5433", "a:b", "ann", Some("esc ")),
            ("h", "5433", "a", "ann", None),
            ("h", "1", "shop", "q", None),
            ("*", "1", "shop", "ann", Some("star")),
            ("last", "1", "shop", "ann", Some("no newline\\")),
        ] {
            let found = find(file, &[host], port, database, role);
            assert_eq!(
                found.as_deref(),
                expected,
                "{host}:{port}:{database}:{role}"
            );
        }
        let socket = find("localhost:1:d:u:p", &["/tmp", "localhost"], "1", "d", "u");
        assert_eq!(socket.as_deref(), Some("p"));
    }

    #[test]
    fn a_file_that_others_can_read_is_not_used() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = directory.path().to_string_lossy().into_owned();
        let path = format!("{home}/.pgpass");
        std::fs::write(&path, "*:*:*:*:s3cret\n").expect("a file");
        let variables = [("HOME", home.as_str())];
        let environment = TestEnvironment {
            variables: &variables,
            user: None,
        };
        let open = |named: Option<&str>, mode: u32| {
            let permissions = std::fs::Permissions::from_mode(mode);
            std::fs::set_permissions(&path, permissions).expect("chmod");
            let mut warnings = Vec::new();
            let file = PasswordFile::open(named, &environment, &mut warnings);
            (file.is_some(), warnings.join("\n"))
        };
        assert_eq!(open(None, 0o600), (true, String::new()));
        assert_eq!(open(Some(&path), 0o400), (true, String::new()));
        assert_eq!(
            open(Some("/nowhere/.pgpass"), 0o600),
            (false, String::new())
        );
        for mode in [0o644, 0o640, 0o604] {
            let warning = format!(
                "the password file {path} is not used: it has group or world access; permissions should be u=rw (0600) or less"
            );
            assert_eq!(open(None, mode), (false, warning));
        }
        let warning = format!("the password file {home} is not used: it is not a plain file");
        assert_eq!(open(Some(&home), 0o600), (false, warning));
    }

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("passwords");
        let path = path.to_string_lossy();
        for (content, password, words) in [
            (&b"\xef\xbb\xbfh:1:d:u:p\r\n"[..], Some("p"), ""),
            (b"# c\rx:1:d:u:q\rh:1:d:u:p\r", Some("p"), ""),
            (b"# sch\xf6n\nh:1:d:u:p", Some("p"), ""),
            (b"\xff\xfeh\0:\0", None, "is not UTF-8, but UTF-16"),
        ] {
            std::fs::write(&*path, content).expect("a file");
            let permissions = std::fs::Permissions::from_mode(0o600);
            std::fs::set_permissions(&*path, permissions).expect("chmod");
            let mut warnings = Vec::new();
            let file = PasswordFile::open(Some(&path), &TestEnvironment::default(), &mut warnings);
            let found = file.and_then(|file| {
                file.find(PasswordKey {
                    hosts: &["h"],
                    port: "1",
                    database: "d",
                    role: "u",
                })
            });
            assert_eq!(found.as_ref().map(Secret::expose), password);
            let warnings = warnings.join("\n");
            assert!(warnings.contains(words), "{warnings}");
            assert_eq!(warnings.is_empty(), words.is_empty(), "{warnings}");
        }
    }

    proptest! {
        #[test]
        fn escaped_fields_are_found(fields in proptest::array::uniform5("[a:\\\\* é]{1,6}")) {
            let escaped = fields.clone().map(|field| {
                field.replace('\\', "\\\\").replace(':', "\\:").replace('*', "\\*")
            });
            let [host, port, database, role, password] = &fields;
            let found = find(&escaped.join(":"), &[host.as_str()], port, database, role);
            prop_assert_eq!(found.as_ref(), Some(password));
        }

        #[test]
        fn no_text_breaks_it(text in "[a:\\\\*#\\r\\n]{0,40}") {
            let _ = find(&text, &["a", "localhost"], "a", "a", "a");
        }
    }
}
