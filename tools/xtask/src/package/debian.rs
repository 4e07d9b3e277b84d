//! Builds the Debian package with Debhelper. It derives dependencies from the program's symbols,
//! and generates scripts that handle services as Debian's own packages do.

use super::{Release, VERSION, contents, copy, copy_all, only, output, run_command, write};
use crate::Result;
use std::fs;
use std::process::Command;

pub(super) fn build(release: &Release) -> Result<()> {
    let scratch = release.scratch("debian/holdfast")?;
    contents::install(release, &scratch.join("tree"))?;
    copy(
        &release.source("packaging/holdfast.toml"),
        &scratch.join("holdfast.toml"),
    )?;
    let debian = scratch.join("debian");
    copy_all(&release.source("packaging/debian"), &debian)?;
    for (name, unit) in contents::units(release)? {
        write(&debian.join(name), &unit)?;
    }
    let date = format!("--date=@{}", release.date);
    let date = output(Command::new("date").args(["--rfc-email", "--utc", &date]))?;
    write(&debian.join("changelog"), &changelog(VERSION, date.trim()))?;
    run_command(
        release
            .tool(debian.join("rules"))
            .arg("binary")
            .current_dir(&scratch)
            .env("PACKAGES", &release.directory),
    )?;
    let package = only(&release.directory, ".deb")?;
    let name = package.file_name().unwrap_or_default().to_string_lossy();
    Ok(fs::rename(
        &package,
        package.with_file_name(name_asset(&name)),
    )?)
}

/// GitHub replaces a `~` in the name of a release's file, and `SHA256SUMS` would then miss it.
fn name_asset(name: &str) -> String {
    name.replace('~', "-")
}

/// Unpacks the package, and runs its program.
pub(super) fn run(release: &Release) -> Result<()> {
    let scratch = release.scratch("unpacked")?;
    let package = only(&release.directory, ".deb")?;
    run_command(Command::new("dpkg-deb").arg("--info").arg(&package))?;
    run_command(
        Command::new("dpkg-deb")
            .arg("--extract")
            .args([&package, &scratch]),
    )?;
    let program = || Command::new(scratch.join("usr/bin/holdfast"));
    run_command(program().arg("version"))?;
    run_command(program().args(["bench", "copy", "--size-mib", "1"]))
}

/// Returns a changelog with only this version. Debian sorts a version with a `~` suffix before the
/// plain version.
fn changelog(version: &str, date: &str) -> String {
    let version = version.replacen('-', "~", 1);
    format!(
        "holdfast ({version}) stable; urgency=medium\n\n  * Release {version}.\n\n -- The Holdfast developers <maintainers@holdfast.invalid>  {date}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_comes_before_its_release() {
        let date = "Tue, 14 Nov 2023 22:13:20 +0000";
        assert!(changelog("1.2.0", date).starts_with("holdfast (1.2.0) stable;"));
        let candidate = changelog("1.2.0-rc.1", date);
        assert!(candidate.starts_with("holdfast (1.2.0~rc.1) stable;"));
        assert_eq!(
            name_asset("holdfast_1.2.0~rc.1_amd64.deb"),
            "holdfast_1.2.0-rc.1_amd64.deb"
        );
        assert!(candidate.ends_with(&format!(">  {date}\n")));
    }
}
