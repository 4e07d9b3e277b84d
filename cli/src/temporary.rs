//! Temporary directories. If a process is killed, the next process removes the directories that
//! were left behind.

use holdfast_types::Fault;
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use tempfile::TempDir;

const PREFIX: &str = "holdfast-local-";
/// The file that is locked while a directory is in use.
const LOCK: &str = "lock";

/// A directory that only its owner can read. Dropping it removes it.
#[derive(Debug)]
pub struct TemporaryDirectory {
    directory: TempDir,
    _lock: File,
}

impl TemporaryDirectory {
    /// Creates a directory in `TMPDIR`, and removes the directories that no process uses.
    pub(crate) fn create() -> Result<Self, Fault> {
        Self::create_in(&std::env::temp_dir()).map_err(|error| {
            Fault::unavailable(format!("cannot make a temporary directory: {error}"))
                .hint("set TMPDIR to a directory that can be written")
        })
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        remove_abandoned(parent);
        let directory = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        // The file gets its name only after it is locked. Another process would otherwise remove
        // the directory as abandoned.
        let lock = tempfile::NamedTempFile::new_in(&directory)?;
        try_lock(lock.as_file())?;
        let lock = lock.persist(directory.path().join(LOCK))?;
        Ok(Self {
            directory,
            _lock: lock,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Locks a file or directory until it is closed. Fails if another process has it locked.
pub(crate) fn try_lock(file: &File) -> io::Result<()> {
    Ok(flock(file, FlockOperation::NonBlockingLockExclusive)?)
}

fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_own = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry
                .metadata()
                .is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user);
        if !is_own {
            continue;
        }
        let locking = File::open(entry.path().join(LOCK)).and_then(|lock| try_lock(&lock));
        if locking.is_ok() {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directories_of_ended_processes_are_removed() {
        let parent = tempfile::tempdir().expect("a temporary file works");
        let used = TemporaryDirectory::create_in(parent.path()).expect("a temporary file works");
        let [abandoned, foreign] =
            ["holdfast-local-1", "holdfast-local-2"].map(|name| parent.path().join(name));
        fs::create_dir(&abandoned).expect("a temporary file works");
        fs::create_dir(&foreign).expect("a temporary file works");
        fs::write(abandoned.join(LOCK), "").expect("a temporary file works");
        drop(TemporaryDirectory::create_in(parent.path()).expect("a temporary file works"));
        assert!(used.path().exists() && foreign.exists() && !abandoned.exists());
    }
}
