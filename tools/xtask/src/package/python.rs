//! The Python wheel, which installs the program as a script of its environment.

use super::program::BENCH;
use super::{Release, VERSION, copy, notices, only, run_command, write};
use crate::Result;
use std::env::consts::ARCH;
use std::path::PathBuf;
use std::process::Command;

/// The tool that packs wheels. It writes their file list with digests.
const PACKER: &str = "wheel==0.48.0";

pub(super) fn build(release: &Release) -> Result<()> {
    let name = format!("holdfast-{}", version(VERSION));
    let scratch = release.scratch("wheel")?.join(&name);
    let scripts = scratch.join(format!("{name}.data/scripts"));
    for program in ["holdfast", BENCH] {
        copy(
            &release.program.with_file_name(program),
            &scripts.join(program),
        )?;
    }
    let information = scratch.join(format!("{name}.dist-info"));
    copy(
        &release.source("LICENSE"),
        &information.join("licenses/LICENSE"),
    )?;
    write(
        &information.join("licenses").join(notices::FILE),
        &notices::collect()?,
    )?;
    write(&information.join("METADATA"), &metadata())?;
    write(&information.join("WHEEL"), &tags(release.glibc))?;
    let python = environment(release, PACKER)?;
    run_command(
        release
            .tool(python)
            .args(["-m", "wheel", "pack", "--dest-dir"])
            .args([&release.directory, &scratch]),
    )
}

/// Installs the wheel, and runs its program.
pub(super) fn run(release: &Release) -> Result<()> {
    let wheel = only(&release.directory, ".whl")?;
    let python = environment(release, &wheel.to_string_lossy())?;
    run_command(Command::new(python.with_file_name("holdfast")).arg("version"))
}

/// Creates a virtual environment with `package` installed, and returns its Python.
pub(super) fn environment(release: &Release, package: &str) -> Result<PathBuf> {
    let name = package.rsplit('/').next().unwrap_or_default();
    let scratch = release.scratch("python")?.join(name);
    run_command(Command::new("python3").args(["-m", "venv"]).arg(&scratch))?;
    let python = scratch.join("bin/python");
    run_command(
        Command::new(&python)
            .args(["-m", "pip", "install", "--quiet"])
            .args(["--disable-pip-version-check", package]),
    )?;
    Ok(python)
}

fn metadata() -> String {
    format!(
        "Metadata-Version: 2.4\nName: holdfast\nVersion: {}\nSummary: Distributed backups of PostgreSQL fleets\nLicense-Expression: Apache-2.0\nLicense-File: LICENSE\nLicense-File: {}\n",
        version(VERSION),
        notices::FILE
    )
}

/// Returns the metadata that states which systems the wheel supports.
fn tags(glibc: u32) -> String {
    format!(
        "Wheel-Version: 1.0\nGenerator: cargo xtask package\nRoot-Is-Purelib: false\nTag: py3-none-manylinux_2_{glibc}_{ARCH}\n"
    )
}

/// Converts a version to Python's format, such as 1.2.0rc1.
fn version(version: &str) -> String {
    match version.split_once('-') {
        Some((release, candidate)) => release.to_owned() + &candidate.replace('.', ""),
        None => version.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_those_of_python() {
        assert_eq!(version("1.2.0"), "1.2.0");
        assert_eq!(version("1.2.0-rc.1"), "1.2.0rc1");
    }

    #[test]
    fn the_tag_has_the_glibc() {
        let line = format!("\nTag: py3-none-manylinux_2_34_{ARCH}\n");
        assert!(tags(34).ends_with(&line));
    }
}
