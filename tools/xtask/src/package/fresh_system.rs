//! Tests packages in fresh Debian systems that run systemd. Each package has a script in
//! `packaging/tests/`, which runs the commands of `docs/guides/INSTALL.md`.

use super::{Release, VERSION, copy_all, kubernetes, only, run_command, write};
use crate::servers::{self, Software};
use crate::{Result, tree};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The Debian release for package tests and images.
pub(super) const DEBIAN: &str = "trixie";

/// The packages' dependencies, plus what the documented commands and the scripts need.
const INCLUDED: &str = "adduser,ca-certificates,man-db,postgresql,python3-venv,sudo,systemd-sysv";

/// The tools that create and run the systems.
const TOOLS: [Software; 3] = [
    ("mmdebstrap", "/usr/bin/mmdebstrap", "mmdebstrap"),
    (
        "systemd-nspawn",
        "/usr/bin/systemd-nspawn",
        "systemd-container",
    ),
    ("umoci", "/usr/bin/umoci", "umoci"),
];

/// The scripts that need a whole system.
const SCRIPTS: [&str; 4] = ["debian", "archive", "wheel", "kubernetes"];

/// Tests every package.
pub(super) fn test(release: &Release) -> Result<()> {
    servers::install_packages(&release.root, &TOOLS)?;
    let check = release.scratch("check")?;
    copy_all(&release.source("packaging/tests"), &check)?;
    let document = fs::read_to_string(release.source("docs/guides/INSTALL.md"))?;
    for (section, commands) in commands(&document) {
        write(&check.join("documented").join(section), &commands)?;
    }
    write(&check.join("pods"), &kubernetes::check(release)?)?;
    let system = system()?;
    for script in SCRIPTS {
        let run = boot(release, &system, &check, script);
        if run.is_err() {
            print!(
                "{}",
                fs::read_to_string(check.join(format!("{script}.log"))).unwrap_or_default()
            );
        }
        run.map_err(|error| format!("packaging/tests/{script}.sh failed: {error}"))?;
    }
    run_image(release, &check)
}

/// Returns the base system for all scripts, creating it on first use.
fn system() -> Result<PathBuf> {
    let system = tree::target_directory().join("fresh-system");
    if !system.exists() {
        let unfinished = system.with_extension("unfinished");
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished)?;
        }
        run_command(
            Command::new("mmdebstrap")
                .args(["--quiet", "--format=directory", "--variant=apt"])
                .args(["--include", INCLUDED])
                .arg("--aptopt=APT::Get::Assume-Yes \"true\"")
                .arg("--customize-hook=echo localhost >\"$1/etc/hostname\"")
                .arg(DEBIAN)
                .arg(&unfinished),
        )?;
        fs::rename(unfinished, &system)?;
    }
    Ok(system)
}

/// Returns a command for a container that discards its changes and has no network.
fn container(root: &Path, check: &Path) -> Command {
    let mut command = Command::new("systemd-nspawn");
    command
        .args(["--quiet", "--register=no", "--keep-unit"])
        .args(["--private-network", "--volatile=overlay", "--directory"])
        .arg(root)
        .arg(format!("--bind={}:/check", check.display()))
        .stdin(Stdio::null());
    command
}

/// Boots a system that runs a script and exits with the script's exit code.
fn boot(release: &Release, system: &Path, check: &Path, script: &str) -> Result<()> {
    let unit = check.join("check@.service");
    run_command(
        container(system, check)
            .arg(format!(
                "--bind-ro={}:/packages",
                release.directory.display()
            ))
            .arg(format!(
                "--bind-ro={}:/etc/systemd/system/check@.service",
                unit.display()
            ))
            .args(["--console=pipe", "--boot", "systemd.show_status=no"])
            .arg(format!("systemd.unit=check@{script}.service")),
    )
}

/// Unpacks the image with a different tool than the one that built it, and runs its command as its
/// user.
fn run_image(release: &Release, check: &Path) -> Result<()> {
    let layout = release.scratch("layout")?;
    run_command(
        Command::new("tar")
            .arg("--extract")
            .arg("--file")
            .arg(only(&release.directory, ".oci.tar")?)
            .arg("--directory")
            .arg(&layout),
    )?;
    let bundle = release.work().join("bundle");
    run_command(
        Command::new("umoci")
            .args(["unpack", "--image"])
            .arg(format!("{}:holdfast:{VERSION}", layout.display()))
            .arg(&bundle),
    )?;
    let configuration = fs::read_to_string(bundle.join("config.json"))?;
    let configuration: serde_json::Value = serde_json::from_str(&configuration)?;
    let process = &configuration["process"];
    let words = process["args"]
        .as_array()
        .ok_or("the image has no command to run")?;
    let words: Vec<_> = words.iter().filter_map(|word| word.as_str()).collect();
    let versions = release.clients.list_required_versions();
    run_command(
        container(&bundle.join("rootfs"), check)
            .arg(format!("--user={}", process["user"]["uid"]))
            .arg("--setenv=check=/check")
            .arg(format!("--setenv=versions={versions}"))
            .arg(format!("--setenv=command={}", words.join(" ")))
            .args(["timeout", "300", "/bin/sh", "-ex", "/check/image.sh"]),
    )
}

/// Returns the commands in a document's `sh` blocks, keyed by heading. "Fresh start" becomes
/// `fresh-start`.
fn commands(document: &str) -> BTreeMap<String, String> {
    let mut commands: BTreeMap<String, String> = BTreeMap::new();
    let mut section = String::new();
    let mut block = None;
    for line in document.lines() {
        match (block, line.strip_prefix("```")) {
            (None, Some(language)) => block = Some(language),
            (Some(_), Some(_)) => block = None,
            (Some("sh"), None) => {
                let commands = commands.entry(section.clone()).or_default();
                *commands += &format!("{line}\n");
            }
            (Some(_), None) => {}
            (None, None) => {
                if let Some(heading) = line.strip_prefix('#') {
                    let heading = heading.trim_start_matches('#').trim();
                    section = heading.to_lowercase().replace(' ', "-");
                }
            }
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_their_headings() {
        let document = "# A\n```sh\none\n```\n## B c\n```text\n# no\n```\n```sh\n# two\nthree\n```\ntext\n```sh\nfour\n```\n";
        let found = commands(document);
        let found: Vec<_> = found
            .iter()
            .map(|(section, commands)| (section.as_str(), commands.as_str()))
            .collect();
        let expected = [("a", "one\n"), ("b-c", "# two\nthree\nfour\n")];
        assert_eq!(found, expected);
    }
}
