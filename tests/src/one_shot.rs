//! The files and command lines of backups without a cluster.

use std::path::Path;
use tempfile::TempDir;

/// A temporary directory for a collection and the state of commands.
#[derive(Debug)]
pub struct TestDirectory {
    directory: TempDir,
}

impl TestDirectory {
    /// Creates an empty one.
    ///
    /// # Panics
    /// If it cannot be created.
    #[must_use]
    pub fn create() -> Self {
        Self {
            directory: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    /// Returns the directory itself.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of an entry.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.root().join(name).to_string_lossy().into_owned()
    }

    /// Returns the address of the collection.
    #[must_use]
    pub fn collection(&self) -> String {
        format!("file://{}", self.path("backups"))
    }

    /// Returns whether an entry exists.
    #[must_use]
    pub fn exists(&self, name: &str) -> bool {
        self.root().join(name).exists()
    }
}

/// Returns the command line of a backup that keeps its state in a directory.
#[must_use]
pub fn backup_line<'a>(
    dsn: &'a str,
    into: &'a str,
    state: &'a str,
    more: &[&'a str],
) -> Vec<&'a str> {
    let line = [
        "backup",
        "--source",
        dsn,
        "INTO",
        into,
        "--state-dir",
        state,
    ];
    [&line, more].concat()
}
