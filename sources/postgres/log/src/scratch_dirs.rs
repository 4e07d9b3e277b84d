//! Scratch directories for temporary files.
//!
//! # Crash consistency
//! Files left by an earlier process are removed before the first directory is taken. Directories
//! are numbered and reused, so their number never exceeds the peak concurrency.

use holdfast_env::{Disk, Env};
use holdfast_types::{ErrorCode, Fault, Party};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The maximum depth to which subdirectories are searched for files.
const MAX_CLEANUP_DEPTH: u32 = 3;

/// The scratch directories of one process, below a directory of its own.
#[derive(Debug)]
pub struct ScratchDirs {
    env: Env,
    directory: String,
    taken: Mutex<BTreeSet<u32>>,
    emptied: OnceCell<()>,
}

impl ScratchDirs {
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// Creates scratch directories under `directory`, which nothing else may use.
    #[must_use]
    pub fn new(env: Env, directory: impl Into<String>) -> Arc<Self> {
        Arc::new(Self {
            env,
            directory: directory.into(),
            taken: Mutex::default(),
            emptied: OnceCell::new(),
        })
    }

    /// Reserves a free scratch directory.
    ///
    /// # Errors
    /// [`ErrorCode::Unavailable`] if the disk cannot be used.
    pub async fn take(self: &Arc<Self>) -> Result<ScratchDir, Fault> {
        self.emptied
            .get_or_try_init(|| async {
                let disk = Arc::clone(&self.env.disk);
                let directory = self.directory.clone();
                let emptied = self
                    .env
                    .blocking(move || {
                        disk.create_dir_all(&directory)?;
                        empty(disk.as_ref(), &directory, MAX_CLEANUP_DEPTH)
                    })
                    .await;
                emptied.map_err(|error| disk_fault(&self.directory, &error))
            })
            .await?;
        let mut taken = self.taken.lock();
        let number = (0..u32::MAX).find(|number| !taken.contains(number));
        let number = number.ok_or_else(|| {
            Fault::new(ErrorCode::ResourceExhausted, "too many scratch directories")
        })?;
        taken.insert(number);
        Ok(ScratchDir {
            directory: format!("{}/room-{number}", self.directory),
            key: Arc::new(ScratchGuard {
                number,
                scratch_dirs: Arc::clone(self),
            }),
        })
    }
}

/// Removes all files below a directory.
fn empty(disk: &dyn Disk, directory: &str, depth: u32) -> std::io::Result<()> {
    for name in disk.list(directory)? {
        let path = format!("{directory}/{name}");
        // A path that cannot be listed is a file.
        match disk.list(&path) {
            Ok(_) if depth > 0 => empty(disk, &path, depth - 1)?,
            Ok(_) => {}
            Err(_) => disk.remove(&path)?,
        }
    }
    Ok(())
}

pub(crate) fn disk_fault(path: &str, error: &std::io::Error) -> Fault {
    let code = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => ErrorCode::StorageFull,
        _ => ErrorCode::Unavailable,
    };
    Fault::new(code, format!("scratch directory {path}: {error}")).blame(Party::Worker)
}

/// Frees a scratch directory's number when it is dropped.
#[derive(Debug)]
struct ScratchGuard {
    number: u32,
    scratch_dirs: Arc<ScratchDirs>,
}

impl Drop for ScratchGuard {
    fn drop(&mut self) {
        let mut taken = self.scratch_dirs.taken.lock();
        taken.remove(&self.number);
    }
}

/// A scratch directory, reserved while a clone of this lives.
#[derive(Debug, Clone)]
pub struct ScratchDir {
    directory: String,
    key: Arc<ScratchGuard>,
}

impl ScratchDir {
    /// Returns the process's environment, including its disk.
    pub fn env(&self) -> &Env {
        &self.key.scratch_dirs.env
    }

    /// Runs blocking work on files in this directory.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let own = self.clone();
        self.env().blocking(move || work(own)).await
    }

    /// Returns a subdirectory, creating it if necessary. Blocking.
    ///
    /// # Errors
    /// [`ErrorCode::Unavailable`] if the disk cannot be used.
    pub fn part(&self, name: &str) -> Result<String, Fault> {
        let path = format!("{}/{name}", self.directory);
        let made = self.env().disk.create_dir_all(&path);
        made.map_err(|error| disk_fault(&path, &error))?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rooms_are_used_again_and_begin_empty() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_str().expect("UTF-8");
        let env = Env::system();
        let left = ["room-0/changes/run-0", "stray"].map(|name| format!("{path}/{name}"));
        let made = env.disk.create_dir_all(&format!("{path}/room-0/changes"));
        made.expect("a directory");
        for file in &left {
            env.disk.write_atomically(file, b"left").expect("a file");
        }
        let scratch_dirs = ScratchDirs::new(env.clone(), path);
        let first = scratch_dirs.take().await.expect("a room");
        for file in &left {
            assert!(!env.disk.exists(file).expect("an answer"), "{file}");
        }
        let second = scratch_dirs.take().await.expect("a room");
        let parts = [&first, &second].map(|scratch| scratch.part("x").expect("a part"));
        assert_ne!(parts[0], parts[1]);
        let kept = first.clone();
        drop(first);
        assert_eq!(
            scratch_dirs
                .take()
                .await
                .expect("a room")
                .part("x")
                .expect("one"),
            format!("{path}/room-2/x")
        );
        drop(kept);
        assert_eq!(
            scratch_dirs
                .take()
                .await
                .expect("a room")
                .part("x")
                .expect("one"),
            parts[0]
        );
    }
}
