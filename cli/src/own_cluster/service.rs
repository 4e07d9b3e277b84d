//! The process as a service of systemd: of the system for root, and otherwise of the user.

use holdfast_types::{Digest, Fault};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::files::{
    CONFIG, ENVIRONMENT, SERVICE, default_directory, list_allowed_directories, path_in,
};
use crate::programs::find_holdfast;

/// The digits that tell the services of several directories apart.
const NAME_DIGITS: usize = 8;

/// How often a user's manager is tried, and the pause between two attempts.
const MANAGER_ATTEMPTS: u32 = 20;
const MANAGER_PAUSE: Duration = Duration::from_millis(250);

/// The way out if no service can be installed.
const WITHOUT_SERVICE: &str =
    "use --no-service, and have the machine run `holdfast protect` at boot";

/// A unit in systemd's own directory. One that is only linked there cannot be read at boot if it
/// lies on another file system.
pub(crate) struct Service {
    file: PathBuf,
    name: String,
}

impl Service {
    /// Returns whether systemd manages this machine.
    pub(crate) fn is_possible() -> bool {
        Path::new("/run/systemd/system").exists()
    }

    /// Makes sure that a service of this user can be installed, and starts at boot. A user's services
    /// otherwise run only while that user is logged in.
    pub(crate) async fn prepare() -> Result<(), Fault> {
        find_unit_directory().ok_or_else(no_home)?;
        if is_root() {
            return run_systemctl(&["daemon-reload"]).map_err(install_error);
        }
        let user = rustix::process::geteuid().as_raw().to_string();
        if let Err(reason) = run(Command::new("loginctl").arg("enable-linger")) {
            let asking = ["show-user", &user, "--property=Linger", "--value"];
            if !run(Command::new("loginctl").args(asking)).is_ok_and(|answer| answer == "yes") {
                let message = format!("this user's services cannot start at boot: {reason}");
                return Err(Fault::precondition(message).hint(format!(
                    "run `sudo loginctl enable-linger {user}`, and this command again; or {WITHOUT_SERVICE}"
                )));
            }
        }
        // Lingering starts the user's manager, which takes a moment.
        for _ in 1..MANAGER_ATTEMPTS {
            if run_systemctl(&["daemon-reload"]).is_ok() {
                return Ok(());
            }
            tokio::time::sleep(MANAGER_PAUSE).await;
        }
        run_systemctl(&["daemon-reload"]).map_err(install_error)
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

    /// Installs and enables a cluster's service, without starting it. [`Self::prepare`] comes first.
    pub(super) fn install(directory: &str) -> Result<Self, Fault> {
        let service = Self::named(name_service(directory)).ok_or_else(no_home)?;
        let unit = write_unit(directory)?;
        let made = service.file.parent().map_or(Ok(()), fs::create_dir_all);
        made.and_then(|()| fs::write(&service.file, unit))
            .map_err(|error| install_error(format!("{}: {error}", service.file.display())))?;
        if let Err(reason) = run_systemctl(&["enable", &service.name]) {
            let _ = fs::remove_file(&service.file);
            return Err(install_error(reason));
        }
        Ok(service)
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
    let mut command = Command::new("systemctl");
    if !is_root() {
        // After `su` or `sudo`, the variable is missing or names another user's manager.
        let runtime = format!("/run/user/{}", rustix::process::geteuid().as_raw());
        command.arg("--user").env("XDG_RUNTIME_DIR", runtime);
    }
    run(command.args(words)).map(drop)
}

fn install_error(reason: String) -> Fault {
    Fault::precondition(format!("cannot install the service: {reason}")).hint(WITHOUT_SERVICE)
}

fn no_home() -> Fault {
    install_error("this user has no home".to_owned())
}

/// Runs a program. Returns its output, or the reason why it has failed.
fn run(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(format!(
        "{program}: {}",
        reason.lines().next().unwrap_or("it failed")
    ))
}
