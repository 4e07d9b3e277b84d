//! Finds a pg_dump that is not older than the server.

use super::process::Program;
use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::session::enforce_login_methods;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The directories where distributions install each major version: the parent of the version
/// directories, and the path within each.
const VERSIONED: [(&str, &str); 5] = [
    (DEBIAN, "bin"),
    ("/usr/local/lib/postgresql", "bin"),
    ("/opt/homebrew/opt", "bin"),
    ("/usr/local/opt", "bin"),
    ("/Library/PostgreSQL", "bin"),
];

/// Other directories that may contain pg_dump.
const PLAIN: [&str; 4] = [
    "/usr/bin",
    "/usr/local/bin",
    "/usr/local/pgsql/bin",
    "/opt/bin",
];

/// The parent of Debian's directories, such as `/usr/lib/postgresql/16/bin`.
const DEBIAN: &str = "/usr/lib/postgresql";

/// The parent of the Red Hat family's directories, such as `/usr/pgsql-16/bin`, and the prefix of
/// their names.
const RED_HAT: (&str, &str) = ("/usr", "pgsql-");

/// How long a program may take to print its version.
const VERSION_DEADLINE: Duration = Duration::from_secs(10);

/// A pg_dump that is compatible with the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpTool {
    pub path: String,
    /// Its major version.
    pub major: u32,
}

/// The first version whose libpq knows `require_auth`.
const CHECKS_LOGINS_SINCE: u32 = 16;

impl DumpTool {
    /// Returns the settings with which this program may log in now.
    ///
    /// # Errors
    /// There is no password, or the server asks for it in a way that `dsn` forbids.
    pub async fn prepare_login(&self, env: &Env, dsn: &Dsn) -> Result<Dsn, Fault> {
        let dsn = dsn.with_fresh_password(env).await?;
        if self.major >= CHECKS_LOGINS_SINCE {
            return Ok(dsn);
        }
        Box::pin(enforce_login_methods(env, dsn)).await
    }

    /// Returns the first pg_dump of the server's major version, or else of the next newer one.
    ///
    /// Searches `preferred` (an optional directory from the settings), the distributions'
    /// directories, and then `PATH`. `PATH` comes last because Debian puts a wrapper script there,
    /// which takes longer to start than a small dump takes to run.
    ///
    /// # Errors
    /// `Unsupported`, with the versions found and how to install the missing one.
    pub async fn find(
        env: &Env,
        server_major: u32,
        preferred: Option<&str>,
    ) -> Result<Self, Fault> {
        choose(
            &find_versions(env, "pg_dump", server_major, preferred).await,
            server_major,
        )
    }
}

/// Returns the path of one of PostgreSQL's programs, of the major version `major` or else the next
/// newer one. It searches as [`DumpTool::find`] does.
pub async fn find_postgres_program(
    env: &Env,
    name: &str,
    major: u32,
    preferred: Option<&str>,
) -> Option<String> {
    let found = find_versions(env, name, major, preferred).await;
    found.range(major..).next().map(|(_, path)| path.clone())
}

/// Returns a program's paths by major version. The search ends at `server_major`.
async fn find_versions(
    env: &Env,
    name: &str,
    server_major: u32,
    preferred: Option<&str>,
) -> BTreeMap<u32, String> {
    let mut found = BTreeMap::new();
    for directory in directories(env, preferred).await {
        let path = format!("{directory}/{name}");
        let disk = env.disk.clone();
        let probed = path.clone();
        let exists = env
            .blocking(move || disk.exists(&probed).unwrap_or(false))
            .await;
        if !exists {
            continue;
        }
        let major = match packaged_version(&directory) {
            Some(major) => Some(major),
            None => version_of(&path).await,
        };
        if let Some(major) = major {
            // The first directory wins, so the operator's choice takes precedence.
            found.entry(major).or_insert(path);
            if major == server_major {
                break;
            }
        }
    }
    found
}

fn choose(found: &BTreeMap<u32, String>, server_major: u32) -> Result<DumpTool, Fault> {
    if let Some((major, path)) = found.range(server_major..).next() {
        return Ok(DumpTool {
            path: path.clone(),
            major: *major,
        });
    }
    let listed = found
        .iter()
        .map(|(major, path)| format!("{path} ({major})"))
        .collect::<Vec<_>>();
    let seen = if listed.is_empty() {
        "none was found".to_owned()
    } else {
        format!("found: {}", listed.join(", "))
    };
    Err(Fault::unsupported(format!("no pg_dump of version {server_major} or newer for this server; {seen}"),
    )
    .hint(format!(
        "install postgresql-client-{server_major} where the worker runs, or name its directory with --pg-tools DIR (HOLDFAST_PG_TOOLS)"
    )))
}

async fn directories(env: &Env, preferred: Option<&str>) -> Vec<String> {
    let mut list: Vec<String> = preferred.map(str::to_owned).into_iter().collect();
    let disk = env.disk.clone();
    let found = env
        .blocking(move || {
            let mut found = Vec::new();
            for (parent, below) in VERSIONED {
                for name in disk.list(parent).unwrap_or_default() {
                    found.push(format!("{parent}/{name}/{below}"));
                }
            }
            let (parent, prefix) = RED_HAT;
            for name in disk.list(parent).unwrap_or_default() {
                if name.starts_with(prefix) {
                    found.push(format!("{parent}/{name}/bin"));
                }
            }
            found
        })
        .await;
    list.extend(found);
    if let Some(path) = std::env::var_os("PATH") {
        list.extend(
            std::env::split_paths(&path)
                .filter(|directory| directory.is_absolute())
                .map(|directory| directory.to_string_lossy().into_owned()),
        );
    }
    list.extend(PLAIN.map(str::to_owned));
    without_duplicates(list)
}

/// Removes duplicates, so that no program is asked for its version twice.
fn without_duplicates(list: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut distinct = Vec::new();
    for directory in list {
        if seen.insert(directory.clone()) {
            distinct.push(directory);
        }
    }
    distinct
}

/// Returns the major version in the name of a directory of Debian's or Red Hat's packages. This
/// avoids starting the pg_dump of every installed version.
fn packaged_version(directory: &str) -> Option<u32> {
    let (parent, name) = directory.strip_suffix("/bin")?.rsplit_once('/')?;
    let (_, prefix) = [(DEBIAN, ""), RED_HAT]
        .into_iter()
        .find(|(of, _)| *of == parent)?;
    let number = name.strip_prefix(prefix)?;
    number.parse().ok()
}

async fn version_of(path: &str) -> Option<u32> {
    let asked = Program::new(path).arg("--version").output(1024);
    let answer = tokio::time::timeout(VERSION_DEADLINE, asked).await;
    let text = String::from_utf8(answer.ok()?.ok()?).ok()?;
    parse_version(&text)
}

/// Parses the major version from `pg_dump (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)`, or from a
/// beta such as `19beta1`.
fn parse_version(text: &str) -> Option<u32> {
    let (_, rest) = text.split_once(" (PostgreSQL) ")?;
    let digits = rest
        .find(|letter: char| !letter.is_ascii_digit())
        .map_or(rest, |end| rest.get(..end).unwrap_or_default());
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    fn tools(majors: &[u32]) -> BTreeMap<u32, String> {
        majors
            .iter()
            .map(|major| (*major, format!("/{major}/pg_dump")))
            .collect()
    }

    #[test]
    fn the_same_major_version_is_preferred_and_an_older_one_refused() {
        let major = |found: &[u32], server| choose(&tools(found), server).map(|tool| tool.major);
        assert_eq!(major(&[14, 15, 16, 18], 15), Ok(15));
        assert_eq!(major(&[14, 16, 18], 15), Ok(16));
        let fault = major(&[13, 14], 15).expect_err("too old");
        assert!(fault.message.contains("/14/pg_dump (14)"), "{fault}");
        assert_eq!(fault.code, ErrorCode::Unsupported);
        // A version newer than this program is accepted. Its archive format decides whether it can
        // be read.
        assert_eq!(major(&[14, 31], 30), Ok(31));
        assert!(major(&[], 15).is_err());
    }

    #[test]
    fn directories_are_asked_once_in_their_order() {
        let list = ["/b", "/a", "/b", "/c", "/a"].map(str::to_owned);
        assert_eq!(without_duplicates(list.to_vec()), ["/b", "/a", "/c"]);
    }

    #[tokio::test]
    async fn scripts_on_the_path_come_after_the_programs() {
        let list = directories(&Env::system(), Some("/named")).await;
        assert_eq!(list.first().map(String::as_str), Some("/named"));
        let place = |directory: &str| list.iter().position(|listed| listed == directory);
        let plain = place("/usr/bin").expect("listed");
        for version in 14..=18 {
            let program = place(&format!("/usr/lib/postgresql/{version}/bin"));
            assert!(program.is_none_or(|program| program < plain), "{version}");
        }
    }

    #[test]
    fn only_the_directories_of_packages_tell_the_version() {
        for (directory, major) in [
            ("/usr/lib/postgresql/15/bin", Some(15)),
            ("/usr/pgsql-18/bin", Some(18)),
            ("/usr/lib/postgresql/9.6/bin", None),
            ("/usr/lib/postgresql/current/bin", None),
            ("/opt/postgresql/15/bin", None),
        ] {
            assert_eq!(packaged_version(directory), major, "{directory}");
        }
    }

    #[test]
    fn versions_are_read_as_distributions_print_them() {
        for (text, major) in [
            (
                "pg_dump (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)\n",
                Some(15),
            ),
            ("pg_dump (PostgreSQL) 18.6", Some(18)),
            ("pg_dump (PostgreSQL) 19beta1", Some(19)),
            ("pg_dump: command not found", None),
        ] {
            assert_eq!(parse_version(text), major, "{text}");
        }
    }
}
