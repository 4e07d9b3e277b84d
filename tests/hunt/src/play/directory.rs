//! The directory of a play, which goes away with its cluster however the hunt ends.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::Result;

/// The file that has the process id of the cluster while that runs.
pub(super) const PID_FILE: &str = "cluster.pid";

/// The same for the command that keeps a standby.
pub(crate) const KEEPER_PID_FILE: &str = "keeper.pid";

/// Waits for its input to close, and then cleans up.
const GUARD: &str =
    r#"cat; for file in "$1"/*.pid; do kill -s KILL -- "-$(cat "$file")"; done; rm -rf "$1""#;

#[derive(Debug)]
pub(super) struct PlayDirectory {
    path: PathBuf,
    guard: Child,
}

impl PlayDirectory {
    pub(super) fn create() -> Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("holdfast-hunt-")
            .tempdir()?;
        let mut guard = Command::new("sh");
        guard.args(["-c", GUARD, "guard"]).arg(directory.path());
        // In a process group of its own, it outlives Ctrl-C.
        guard
            .process_group(0)
            .stdin(Stdio::piped())
            .stderr(Stdio::null());
        Ok(Self {
            guard: guard.spawn()?,
            path: directory.keep(),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for PlayDirectory {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _ = self.guard.wait();
    }
}
