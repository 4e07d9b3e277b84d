//! Service files, which contain named sets of connection settings.

use holdfast_postgres::server::dsn::connection_string::Settings;
use holdfast_postgres::server::dsn::keywords;
use holdfast_types::Fault;
use std::io::ErrorKind;

use super::environment::Environment;
use super::shared_file::read_shared;

/// The system directories used by distribution packages and by PostgreSQL itself, unless
/// `PGSYSCONFDIR` names another.
const SYSTEM_DIRECTORIES: [&str; 3] = [
    "/etc/postgresql-common",
    "/etc/sysconfig/pgsql",
    "/usr/local/pgsql/etc",
];

/// Returns the settings of a service, from the first file that defines it. `file` is the file that
/// the connection string names.
pub(super) fn find(
    service: &str,
    file: Option<&str>,
    environment: &dyn Environment,
) -> Result<Settings, Fault> {
    let variable = |name: &str| environment.variable(name).filter(|value| !value.is_empty());
    let named = file
        .map(str::to_owned)
        .or_else(|| variable("PGSERVICEFILE"));
    let own = match &named {
        Some(file) => Some(file.clone()),
        None => variable("HOME").map(|home| format!("{home}/.pg_service.conf")),
    };
    let system = match variable("PGSYSCONFDIR") {
        Some(directory) => vec![directory],
        None => Vec::from(SYSTEM_DIRECTORIES.map(str::to_owned)),
    };
    let system = system
        .iter()
        .map(|directory| format!("{directory}/pg_service.conf"));
    let files: Vec<String> = own.into_iter().chain(system).collect();
    for path in &files {
        let text = match read_shared(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound && named.as_ref() != Some(path) => {
                continue;
            }
            Err(error) => {
                return Err(Fault::not_found(format!(
                    "the service file {path} cannot be read: {error}"
                )));
            }
        };
        let found = read(&text, service)
            .map_err(|fault| fault.context(format_args!("the service file {path}")))?;
        if let Some(settings) = found {
            return Ok(settings);
        }
    }
    Err(Fault::not_found(format!(
        "there is no service \"{}\" in {}",
        service.escape_debug(),
        files.join(", ")
    ))
    .hint("write it into one of these files, or name another file in PGSERVICEFILE"))
}

/// Parses the settings under `[service]`. The first value of a keyword wins. Errors give line
/// numbers but no values, which may be passwords.
fn read(text: &str, service: &str) -> Result<Option<Settings>, Fault> {
    let header = format!("[{service}]");
    let mut found: Option<Settings> = None;
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.starts_with('[') {
            if found.is_some() {
                break;
            }
            found = line.starts_with(&header).then(Settings::new);
            continue;
        }
        let Some(settings) = &mut found else {
            continue;
        };
        let in_line = |fault: Fault| fault.context(format_args!("line {}", index + 1));
        let (name, value) = line
            .split_once('=')
            .filter(|(name, _)| !line.starts_with("ldap") && !name.ends_with(char::is_whitespace))
            .ok_or_else(|| {
                in_line(Fault::invalid("this is not of the form keyword=value",
                ))
                .hint("write host=db.example, without spaces around the equals sign; LDAP lookups are not supported")
            })?;
        if name == "service" || name == "servicefile" {
            return Err(in_line(Fault::invalid("a service cannot name another one")));
        }
        if keywords::find(name).is_none() {
            return Err(in_line(keywords::unknown(name)));
        }
        settings
            .entry(name.to_owned())
            .or_insert_with(|| value.to_owned());
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::super::environment::TestEnvironment;
    use super::*;
    use holdfast_types::ErrorCode;

    fn text(settings: Option<Settings>) -> Option<String> {
        let pairs = settings?
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"));
        Some(pairs.collect::<Vec<_>>().join(" "))
    }

    /// The expected results are those of libpq 15 for the same files.
    #[test]
    fn files_are_read_as_people_save_them() {
        for (file, expected) in [
            ("[shop]\nhost=db\nport=5433\n", Some("host=db port=5433")),
            (
                "[shop]\r\nhost=db\r\n\tport=77  \r\n# x\r\n\r\n",
                Some("host=db port=77"),
            ),
            (
                "[other]\nhost=a\n[shop]\nhost=b\n[last]\nhost=c",
                Some("host=b"),
            ),
            ("[shop]\nhost=a\nhost=b\n[shop]\nuser=u", Some("host=a")),
            (
                "[shop] of the old kind\nuser= u\ndbname=",
                Some("dbname= user= u"),
            ),
            (
                "[shop]\npassword=a=b # no comment",
                Some("password=a=b # no comment"),
            ),
            ("[shop]", Some("")),
            ("host=a\n[shopping]\nthis is not read\n", None),
            ("", None),
        ] {
            let read = read(file, "shop").expect(file);
            assert_eq!(text(read).as_deref(), expected, "{file}");
        }
    }

    #[test]
    fn a_line_that_is_wrong_is_named_without_its_value() {
        for (line, why) in [
            ("canary", "line 3: this is not of the form"),
            ("password = canary", "line 3: this is not of the form"),
            ("ldap://canary/dc=x", "line 3: this is not of the form"),
            (
                "hots=canary",
                "line 3: \"hots\" is not a connection string keyword",
            ),
            ("service=canary", "line 3: a service cannot name"),
        ] {
            let fault = read(&format!("# services\n[shop]\n{line}\n"), "shop").expect_err(line);
            assert_eq!(fault.code, ErrorCode::InvalidArgument, "{line}");
            assert!(fault.message.starts_with(why), "{fault}");
            assert!(!fault.to_string().contains("canary"), "{fault}");
        }
    }

    #[test]
    fn the_first_file_that_has_a_service_counts() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
        let home = path("home");
        let system = path("system");
        let named = path("named.conf");
        std::fs::create_dir_all(&home).expect("a directory");
        std::fs::create_dir_all(&system).expect("a directory");
        let write = |path: String, text: &str| std::fs::write(path, text).expect("a file");
        write(path("home/.pg_service.conf"), "\u{feff}[a]\nhost=home\n");
        write(
            path("system/pg_service.conf"),
            "[a]\nhost=system\n[b]\nhost=system\n",
        );
        write(named.clone(), "[a]\nhost=named\n");
        let host = |service: &str, file: Option<&str>, more: &[(&str, &str)]| {
            let usual = [("HOME", home.as_str()), ("PGSYSCONFDIR", system.as_str())];
            let variables = [more, usual.as_slice()].concat();
            let environment = TestEnvironment {
                variables: &variables,
                user: None,
            };
            find(service, file, &environment).map(|settings| settings["host"].clone())
        };
        assert_eq!(host("a", None, &[]), Ok("home".to_owned()));
        assert_eq!(host("b", None, &[]), Ok("system".to_owned()));
        let variable = [("PGSERVICEFILE", named.as_str())];
        assert_eq!(host("a", None, &variable), Ok("named".to_owned()));
        assert_eq!(host("b", None, &variable), Ok("system".to_owned()));
        assert_eq!(host("a", Some(&named), &[]), Ok("named".to_owned()));
        let fault = host("c", None, &[]).expect_err("in no file");
        assert_eq!(fault.code, ErrorCode::NotFound);
        assert!(fault.message.contains(".pg_service.conf"), "{fault}");
        let missing = path("missing.conf");
        let fault = host("a", Some(&missing), &[]).expect_err("no such file");
        assert!(fault.message.contains("missing.conf"), "{fault}");
    }
}
