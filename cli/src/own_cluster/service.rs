//! The process as a service of systemd: of the system for root, and otherwise of the user.

use holdfast_types::{Digest, Fault};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::files::{
    CONFIG, ENVIRONMENT, SERVICE, default_directory, list_allowed_directories, path_in,
};
use crate::programs::find_holdfast;

/// The digits that tell the services of several directories apart.
const NAME_DIGITS: usize = 8;

/// A unit in systemd's own directory. One that is only linked there cannot be read at boot if it
/// lies on another file system.
pub(crate) struct Service {
    file: PathBuf,
    name: String,
}

impl Service {
    /// Returns whether systemd manages this machine.
    pub(crate) fn is_possible() -> bool {
        Path::new("/run/systemd/system").exists() && find_unit_directory().is_some()
    }

    /// Returns the service of the cluster in `directory`, if the service is installed.
    pub(super) fn find(directory: &str) -> Option<Self> {
        let own = Self::named(name_service(directory)).filter(|service| service.file.exists());
        // Release 0.3.0 had users link the unit in the cluster's directory.
        let is_linked = |service: &Self| {
            fs::read_link(&service.file)
                .is_ok_and(|target| target == Path::new(&path_in(directory, SERVICE)))
        };
        own.or_else(|| Self::named(SERVICE.to_owned()).filter(is_linked))
    }

    fn named(name: String) -> Option<Self> {
        let file = find_unit_directory()?.join(&name);
        Some(Self { file, name })
    }

    /// Installs and enables a cluster's service, without starting it.
    pub(super) fn install(directory: &str) -> Result<Self, Fault> {
        let failed = |reason: String| {
            Fault::precondition(format!("cannot install the service: {reason}"))
                .hint("leave --service out, and have your own supervisor run `holdfast protect`")
        };
        let service = Self::named(name_service(directory))
            .ok_or_else(|| failed("this user has no home".to_owned()))?;
        run_systemctl(&["daemon-reload"]).map_err(failed)?;
        let unit = write_unit(directory)?;
        let made = service.file.parent().map_or(Ok(()), fs::create_dir_all);
        made.and_then(|()| fs::write(&service.file, unit))
            .map_err(|error| failed(format!("{}: {error}", service.file.display())))?;
        if let Err(reason) = run_systemctl(&["enable", &service.name]) {
            let _ = fs::remove_file(&service.file);
            return Err(failed(reason));
        }
        Ok(service)
    }

    /// Has a user's services start at boot, and not at the first login.
    pub(super) fn start_at_boot() -> Result<(), String> {
        if is_root() {
            return Ok(());
        }
        run(Command::new("loginctl").arg("enable-linger"))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the command that shows its log.
    pub(super) fn describe_log(&self) -> String {
        let scope = if is_root() { "" } else { " --user" };
        format!("`journalctl{scope} -u {}`", self.name)
    }

    /// Runs `systemctl` with a verb, such as `start`.
    pub(super) fn control(&self, verb: &str) -> Result<(), Fault> {
        run_systemctl(&[verb, &self.name]).map_err(|reason| {
            Fault::precondition(format!("cannot {verb} {}: {reason}", self.name))
                .hint(format!("see {}", self.describe_log()))
        })
    }

    /// Stops the service, and removes its unit.
    pub(super) fn remove(self) -> Result<(), Fault> {
        self.control("stop")?;
        self.control("disable")?;
        match fs::remove_file(&self.file) {
            // Disabling removes a link.
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Fault::precondition(
                format!("cannot remove {}: {error}", self.file.display()),
            )),
            _ => run_systemctl(&["daemon-reload"]).map_err(Fault::precondition),
        }
    }
}

/// Returns the text of a cluster's unit.
pub(super) fn write_unit(directory: &str) -> Result<String, Fault> {
    let literal = |text: &str| text.replace('%', "%%");
    let quote = |text: &str| {
        format!(
            "\"{}\"",
            literal(text).replace('\\', "\\\\").replace('"', "\\\"")
        )
    };
    let program = find_holdfast()?.to_string_lossy().into_owned();
    let mut places = vec![directory.to_owned(), program.clone()];
    places.extend(list_allowed_directories(directory));
    let mounts = places
        .iter()
        .map(|place| quote(place))
        .collect::<Vec<_>>()
        .join(" ");
    let target = if is_root() { "multi-user" } else { "default" };
    Ok(format!(
        "[Unit]\n\
         Description=Holdfast, backups of PostgreSQL\n\
         Wants=network-online.target\n\
         After=network-online.target\n\
         RequiresMountsFor={mounts}\n\
         StartLimitIntervalSec=0\n\
         \n\
         [Service]\n\
         Type=notify\n\
         TimeoutStartSec=5min\n\
         WorkingDirectory={}\n\
         EnvironmentFile={}\n\
         ExecStart={} start --config {}\n\
         Restart=on-failure\n\
         RestartSec=2\n\
         KillMode=mixed\n\
         LimitNOFILE=65536\n\
         \n\
         [Install]\n\
         WantedBy={target}.target\n",
        literal(directory),
        literal(&path_in(directory, ENVIRONMENT)),
        quote(&program),
        quote(&path_in(directory, CONFIG)).replace('$', "$$"),
    ))
}

fn name_service(directory: &str) -> String {
    if directory == default_directory() {
        return "holdfast-protect.service".to_owned();
    }
    let mut digits = Digest::of(directory.as_bytes()).to_string();
    digits.truncate(NAME_DIGITS);
    format!("holdfast-protect-{digits}.service")
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn find_unit_directory() -> Option<PathBuf> {
    if is_root() {
        return Some(PathBuf::from("/etc/systemd/system"));
    }
    Some(Path::new(&crate::profile::config_home()?).join("systemd/user"))
}

fn run_systemctl(words: &[&str]) -> Result<(), String> {
    let scope = (!is_root()).then_some("--user");
    run(Command::new("systemctl").args(scope).args(words))
}

/// Runs a program. Returns the reason if it fails.
fn run(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(format!(
        "{program}: {}",
        reason.lines().next().unwrap_or("it failed")
    ))
}
