//! Provides the PostgreSQL of `cargo test` without root: one that is installed, or else Debian's
//! packages, unpacked below `target/`.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;
use crate::package::{output, run_command};
use crate::step::succeeds;

/// Where `tests/support/postgres/` looks first.
const DEBIAN: &str = "/usr/lib/postgresql/15/bin";
/// Where it looks next, in `bin`.
const PROVIDED: &str = "target/servers/postgres";
/// The programs that the tests need in one directory.
const PROGRAMS: [&str; 6] = ["postgres", "initdb", "psql", "pg_dump", "pgbench", "dropdb"];
/// The supported major versions.
const VERSIONS: std::ops::RangeInclusive<u32> = 14..=19;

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

/// Downloads the distribution's PostgreSQL and the libraries that this machine lacks, and unpacks
/// them into `directory`. apt verifies them as usual.
fn unpack_packages(directory: &Path) -> Result<()> {
    let apt = directory.join("apt");
    let files = directory.join("files");
    for partial in ["lists/partial", "archives/partial"] {
        fs::create_dir_all(apt.join(partial))?;
    }
    let private_apt = |program: &str, arguments: &str| {
        let mut command = Command::new(program);
        command
            .arg(format!("-oDir::State::Lists={}/lists", apt.display()))
            .arg(format!("-oDir::Cache={}", apt.display()))
            .args(["-oDebug::NoLocking=1", "-q"])
            .args(arguments.split(' '));
        command
    };
    run_command(&mut private_apt("apt-get", "update"))?;
    let needs = output(&mut private_apt("apt-cache", "depends postgresql"))?;
    let major: u32 = needs
        .split_whitespace()
        .find_map(|word| word.strip_prefix("postgresql-")?.parse().ok())
        .ok_or("the distribution has no PostgreSQL")?;
    let download = format!(
        "install --download-only --reinstall --no-install-recommends -y postgresql-{major} postgresql-client-{major}"
    );
    run_command(&mut private_apt("apt-get", &download))?;
    for entry in fs::read_dir(apt.join("archives"))? {
        let package = entry?.path();
        if package.extension().is_some_and(|ending| ending == "deb") {
            output(Command::new("dpkg-deb").arg("-x").args([&package, &files]))?;
        }
    }
    fs::remove_dir_all(&apt)?;
    write_launchers(directory, major)?;
    if !is_usable(&directory.join("bin")) {
        return Err(format!("the distribution's PostgreSQL {major} cannot be used").into());
    }
    Ok(())
}

/// Writes a script for each unpacked program that starts it with the unpacked libraries. Holdfast
/// gives `pg_dump` a clean environment, so a variable would not reach it.
fn write_launchers(directory: &Path, major: u32) -> Result<()> {
    let files = directory.join("files");
    let staged = directory.join("staged");
    let libraries = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
    let programs = format!("usr/lib/postgresql/{major}/bin");
    let quoted = files.to_string_lossy().replace('\'', r"'\''");
    fs::create_dir(&staged)?;
    for entry in fs::read_dir(files.join(&programs))? {
        let name = entry?.file_name();
        let script = format!(
            "#!/bin/sh\nfiles='{quoted}'\n\
             LD_LIBRARY_PATH=\"$files/usr/{libraries}:$files/{libraries}\" exec \"$files/{programs}/{}\" \"$@\"\n",
            name.display()
        );
        fs::write(staged.join(&name), script)?;
        fs::set_permissions(staged.join(&name), fs::Permissions::from_mode(0o755))?;
    }
    Ok(fs::rename(staged, directory.join("bin"))?)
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
