//! The contents that the Debian package and the archive share.

use super::program::BENCH;
use super::{Release, copy, notices, output, run_command, write};
use crate::Result;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Where each shell looks for completions, below a prefix such as `/usr`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/holdfast"),
    ("fish", "share/fish/vendor_completions.d/holdfast.fish"),
    ("zsh", "share/zsh/site-functions/_holdfast"),
];

/// Installs the programs, their notices, manual pages and completions under a prefix.
pub(super) fn install(release: &Release, prefix: &Path) -> Result<()> {
    copy(&release.program, &prefix.join("bin/holdfast"))?;
    copy(
        &release.program.with_file_name(BENCH),
        &prefix.join("bin").join(BENCH),
    )?;
    let documents = prefix.join("share/doc/holdfast");
    write(&documents.join(notices::FILE), &notices::collect()?)?;
    let program = || Command::new(&release.program);
    run_command(program().arg("man").arg(prefix.join("share/man/man1")))?;
    for (shell, path) in COMPLETIONS {
        let script = output(program().args(["completions", shell]))?;
        write(&prefix.join(path), &script)?;
    }
    Ok(())
}

/// Returns the file names and contents of the service unit and of its template for other
/// configuration files.
pub(super) fn units(release: &Release) -> Result<[(&'static str, String); 2]> {
    let unit = fs::read_to_string(release.source("packaging/systemd/holdfast.service"))?;
    let instance = unit.replace("/holdfast.toml", "/%i.toml");
    Ok([("holdfast.service", unit), ("holdfast@.service", instance)])
}
