//! The state directory of an in-process cluster.

use holdfast_env::{BlockFile, Disk, Env};
use holdfast_types::{Digest, Fault};
use std::io;
use std::sync::Arc;

use crate::roles;
use crate::temporary::TemporaryDirectory;

/// The number of digest digits in a directory name.
const NAME_DIGITS: usize = 16;

/// The state directory of an in-process cluster.
#[derive(Debug)]
pub enum StateDirectory {
    /// A directory that is removed when the process ends.
    Temporary(TemporaryDirectory),
    /// A directory that is kept until [`StateDirectory::remove`].
    Kept {
        directory: String,
        /// A file that stays locked while this process uses the directory.
        _process: Arc<dyn BlockFile>,
    },
}

/// The file with the id of the process that uses a state directory.
const PROCESS: &str = "process";

impl StateDirectory {
    /// Creates a directory that is removed when the process ends.
    pub fn temporary() -> Result<Self, Fault> {
        TemporaryDirectory::create().map(Self::Temporary)
    }

    /// Opens the directory of a job, which the same command finds again. `given` is the path that
    /// the user specified, if any.
    pub async fn of_job(env: &Env, given: Option<String>, what: &[&str]) -> Result<Self, Fault> {
        let directory = given.unwrap_or_else(|| name_directory(what));
        let made = roles::make_directory(env, &directory).await;
        made.map_err(|fault| fault.hint("name a directory that can be written with --state-dir"))?;
        let disk = Arc::clone(&env.disk);
        let at = directory.clone();
        let process = env.blocking(move || take(disk.as_ref(), &at)).await?;
        Ok(Self::Kept {
            directory,
            _process: process,
        })
    }

    /// Returns whether a process that has ended left the state of a job.
    pub async fn is_left(env: &Env, what: &[&str]) -> bool {
        let disk = Arc::clone(&env.disk);
        let path = format!("{}/{PROCESS}", name_directory(what));
        env.blocking(move || disk.exists(&path).unwrap_or(false) && disk.open(&path).is_ok())
            .await
    }

    /// Fails if a temporary directory has too little space. A kept one waits for space instead.
    pub(super) async fn check_space(&self, env: &Env) -> Result<(), Fault> {
        let Self::Temporary(directory) = self else {
            return Ok(());
        };
        let disk = Arc::clone(&env.disk);
        let path = directory.path().to_string_lossy().into_owned();
        match env.blocking(move || disk.available(&path)).await {
            Ok(free) if free <= 2 * roles::RESERVE_ALONE => {
                let place = std::env::temp_dir();
                let message = format!(
                    "{} has only {} free",
                    place.display(),
                    holdfast_types::ByteCount(free)
                );
                let fault = Fault::new(holdfast_types::ErrorCode::StorageFull, message);
                Err(fault.hint("set TMPDIR to a directory with more space"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the path of `name` in this directory.
    pub fn path(&self, name: &str) -> String {
        match self {
            Self::Temporary(directory) => {
                directory.path().join(name).to_string_lossy().into_owned()
            }
            Self::Kept { directory, .. } => format!("{directory}/{name}"),
        }
    }

    /// Removes the directory and its contents.
    pub async fn remove(self, env: &Env) {
        let directory = match self {
            Self::Temporary(directory) => return drop(directory),
            Self::Kept { directory, .. } => directory,
        };
        let Some((parent, _)) = directory.rsplit_once('/') else {
            return;
        };
        // Move the whole directory first, because a partial state would be worse than none.
        let Ok(trash_dir) = tempfile::Builder::new()
            .prefix(".removed-")
            .tempdir_in(parent)
        else {
            return;
        };
        let disk = Arc::clone(&env.disk);
        let to = trash_dir.path().join("state");
        let to = to.to_string_lossy().into_owned();
        let _ = env.blocking(move || disk.rename(&directory, &to)).await;
        let _ = trash_dir.close();
    }
}

fn name_directory(what: &[&str]) -> String {
    let mut name = Digest::of(what.join("\n").as_bytes()).to_string();
    name.truncate(NAME_DIGITS);
    format!("{}/holdfast/{name}", state_home())
}

/// Locks a state directory for this process.
fn take(disk: &dyn Disk, directory: &str) -> Result<Arc<dyn BlockFile>, Fault> {
    let path = format!("{directory}/{PROCESS}");
    let taken = disk.open(&path).and_then(|file| {
        file.set_len(0)?;
        file.write_all_at(0, std::process::id().to_string().as_bytes())?;
        Ok(file)
    });
    taken.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            let id = disk.read(&path).ok();
            let id = id.and_then(|id| String::from_utf8(id).ok()?.parse::<u32>().ok());
            let who = id.map_or_else(|| "another process".to_owned(), |id| format!("process {id}"));
            Fault::precondition(format!("{who} is already running this job; its state is in {directory}"),
            )
            .hint("wait for it; or stop it, and run the same command to resume the job; or give another --state-dir to run a separate job")
        }
        _ => Fault::unavailable(format!("the state in {directory} cannot be written: {error}"),
        )
        .hint("give another directory with --state-dir"),
    })
}

/// Returns the user's state directory, according to the XDG base directory specification.
pub(crate) fn state_home() -> String {
    own_state_home().unwrap_or_else(|| std::env::temp_dir().to_string_lossy().into_owned())
}

/// Returns the directory of this user's state, unless the user has no home.
pub(crate) fn own_state_home() -> Option<String> {
    let absolute = |name: &str| {
        let value = std::env::var(name).ok();
        value.filter(|value| value.starts_with('/'))
    };
    absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| format!("{home}/.local/state")))
}
