//! Provides the PostgreSQL of `cargo test` without root: one that is installed, or else Debian's
//! packages, unpacked below `target/`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;
use crate::package::output;
use crate::step::succeeds;
use crate::unpacker::Unpacker;

/// Where `tests/support/postgres/` looks first.
const DEBIAN: &str = "/usr/lib/postgresql/15/bin";
/// Where it looks next, in `bin`.
const PROVIDED: &str = "target/servers/postgres";
/// The programs that the tests need in one directory.
const PROGRAMS: [&str; 6] = ["postgres", "initdb", "psql", "pg_dump", "pgbench", "dropdb"];
/// The supported major versions.
pub(crate) const VERSIONS: std::ops::RangeInclusive<u32> = 14..=19;

const MISSING: &str = "the tests need PostgreSQL 14 to 19: the server, psql, pg_dump and pgbench. \
    Install them, and put their directory on the PATH. Without root, conda-forge's package \
    `postgresql` will do";

/// Makes sure that the tests find a PostgreSQL.
///
/// # Errors
/// If none is installed and none can be fetched. The message says what to install.
pub(crate) fn provide(root: &Path) -> Result<()> {
    let directory = root.join(PROVIDED);
    let provided = directory.join("bin");
    let mut usual = [Path::new(DEBIAN), &provided].into_iter();
    if let Some(binaries) = usual.find(|binaries| is_usable(binaries)) {
        println!("the tests use {}", binaries.display());
        return Ok(());
    }
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    if let Some(installed) = list_candidates().find(|binaries| is_usable(binaries)) {
        println!("the tests use {}", installed.display());
        return Ok(symlink(std::path::absolute(installed)?, &provided)?);
    }
    if !succeeds(root, "apt-get --version") {
        return Err(MISSING.into());
    }
    println!("PostgreSQL is not installed. Its packages are unpacked into {PROVIDED}.");
    unpack_packages(&directory).map_err(|error| format!("{error}\n{MISSING}").into())
}

/// Returns the directories where PostgreSQL may be installed.
fn list_candidates() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path: Vec<PathBuf> = std::env::split_paths(&path).collect();
    let by_version = VERSIONS.rev().flat_map(|major| {
        [
            format!("/usr/lib/postgresql/{major}/bin"),
            format!("/usr/pgsql-{major}/bin"),
        ]
    });
    on_path.into_iter().chain(by_version.map(PathBuf::from))
}

/// Returns whether a directory has all programs, in a supported version that starts.
fn is_usable(binaries: &Path) -> bool {
    let version = || output(Command::new(binaries.join("postgres")).arg("--version")).ok();
    PROGRAMS.iter().all(|name| binaries.join(name).exists())
        && version()
            .and_then(|text| parse_major(&text))
            .is_some_and(|major| VERSIONS.contains(&major))
}

/// Reads the major version from the output of `postgres --version`.
fn parse_major(text: &str) -> Option<u32> {
    let (_, version) = text.split_once("(PostgreSQL) ")?;
    version
        .split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}

/// Unpacks the distribution's PostgreSQL into `directory`.
fn unpack_packages(directory: &Path) -> Result<()> {
    let unpacker = Unpacker::begin(directory)?;
    let major: u32 = unpacker
        .describe_dependencies("postgresql")?
        .split_whitespace()
        .find_map(|word| word.strip_prefix("postgresql-")?.parse().ok())
        .ok_or("the distribution has no PostgreSQL")?;
    unpacker.unpack(
        &format!("postgresql-{major} postgresql-client-{major}"),
        &format!("usr/lib/postgresql/{major}/bin"),
    )?;
    if !is_usable(&directory.join("bin")) {
        return Err(format!("the distribution's PostgreSQL {major} cannot be used").into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_major_version_is_read_from_releases_and_betas() {
        let debian = "postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)";
        assert_eq!(parse_major(debian), Some(15));
        assert_eq!(parse_major("postgres (PostgreSQL) 19beta1\n"), Some(19));
        assert_eq!(parse_major("sh: postgres: not found"), None);
    }

    #[test]
    fn a_directory_without_the_programs_is_not_usable() {
        assert!(!is_usable(Path::new(env!("CARGO_MANIFEST_DIR"))));
    }
}
