//! The profile that `holdfast login` writes: a cluster's address and authority, and a token.

use holdfast_env::{Env, decode_text};
use holdfast_types::{ErrorCode, Fault, Secret, Timestamp};
use serde::{Deserialize, Serialize, Serializer};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::{roles, typed_line};

/// The content of the file, which is JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Profile {
    /// The only addresses that the token is sent to.
    pub(crate) coordinators: Vec<String>,
    /// The token's user and expiry, for messages.
    pub(crate) user: String,
    pub(crate) expires: String,
    #[serde(serialize_with = "expose")]
    pub(crate) token: Secret,
    /// The cluster's certificate authority in PEM format. Only loopback works without one.
    pub(crate) authority: Option<String>,
    /// The cluster's directory, if `holdfast protect` started it on this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) directory: Option<String>,
}

fn expose<S: Serializer>(secret: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(secret.expose())
}

/// Returns the directory of this user's configuration files.
pub(crate) fn config_home() -> Option<String> {
    let absolute = |name: &str| {
        std::env::var(name)
            .ok()
            .filter(|path| path.starts_with('/'))
    };
    absolute("XDG_CONFIG_HOME").or_else(|| absolute("HOME").map(|home| format!("{home}/.config")))
}

impl Profile {
    /// Returns the file's path. `None` if there is no home directory, or HOLDFAST_PROFILE is empty.
    pub(crate) fn path() -> Option<String> {
        if let Ok(path) = std::env::var("HOLDFAST_PROFILE") {
            return (!path.is_empty()).then_some(path);
        }
        Some(format!("{}/holdfast/profile.json", config_home()?))
    }

    /// Reads the file. One that this user cannot see counts as absent: HOME may be somebody else's.
    pub(crate) fn read(path: &str) -> Result<Option<Self>, Fault> {
        let unusable = |reason: &str| {
            let message = format!("cannot use the profile {path}: {reason}");
            Fault::invalid(message).hint("remove it, and log in again")
        };
        let read = holdfast_env::read_at_most(path, crate::text_file::MAX_TEXT_FILE_BYTES);
        let read = read.and_then(|bytes| Ok((bytes, std::fs::metadata(path)?)));
        let (bytes, metadata) = match read {
            Ok(read) => read,
            Err(error) => {
                use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
                return match error.kind() {
                    NotFound | NotADirectory | PermissionDenied => Ok(None),
                    _ => Err(unusable(&error.to_string())),
                };
            }
        };
        if metadata.permissions().mode() & 0o077 != 0 {
            let command = typed_line::quoted(["chmod", "600", path]);
            return Err(unusable("other users have access to it").hint(format!("run `{command}`")));
        }
        let text = Secret::new(decode_text(path, bytes)?);
        // The parser's message could quote the token.
        serde_json::from_str(text.expose())
            .map(Some)
            .map_err(|_| unusable("it is damaged"))
    }

    /// Replaces the file with one that only this user can read.
    pub(crate) async fn write(&self, env: &Env, path: &str) -> Result<(), Fault> {
        let failed = |reason: String| {
            let message = format!("cannot write the profile {path}: {reason}");
            Fault::unavailable(message).hint("name another file in HOLDFAST_PROFILE")
        };
        if let Some(directory) = Path::new(path).parent().and_then(Path::to_str) {
            roles::make_directory(env, directory).await?;
        }
        let text = Secret::new(
            serde_json::to_string_pretty(self).map_err(|error| failed(error.to_string()))?,
        );
        let written = env.disk.write_atomically(path, text.expose().as_bytes());
        written.map_err(|error| failed(error.to_string()))
    }

    /// Fails with the way out if the token has expired. A cluster would only say that it is wrong.
    pub(crate) fn check_expiry(&self, env: &Env) -> Result<(), Fault> {
        if !self
            .expires
            .parse::<Timestamp>()
            .is_ok_and(|at| at <= env.clock.now())
        {
            return Ok(());
        }
        let message = format!("the login of {} expired at {}", self.user, self.expires);
        let command = typed_line::command(["login", &self.user]);
        Err(Fault::new(ErrorCode::Unauthenticated, message).hint(format!("run `{command}`")))
    }

    /// Whether the profile applies to a command that names these coordinators, or none.
    pub(crate) fn covers(&self, named: &[String]) -> bool {
        named
            .iter()
            .all(|address| self.coordinators.contains(address))
    }
}
