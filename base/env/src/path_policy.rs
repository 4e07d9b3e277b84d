//! The local paths that a request may name.

use holdfast_types::Fault;
use parking_lot::RwLock;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use crate::Disk;

type Condition = Arc<dyn Fn() -> bool + Send + Sync>;

/// What a request does with a path. Each use has its own allowed paths, so that nobody can load a
/// library from a directory just because backups may be written there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathUse {
    /// It reads and writes a collection.
    Collection,
    /// It reads a certificate, a key, a PIN or a library.
    File,
}

impl PathUse {
    /// The flag that allows a path for this use.
    #[must_use]
    pub fn flag(self) -> &'static str {
        match self {
            Self::Collection => "--external-io-allow-dir",
            Self::File => "--external-io-allow-file",
        }
    }
}

/// Confines the paths in requests. A new policy confines nothing until
/// [`PathPolicy::confine_while`] is called on it or on a clone.
#[derive(Clone, Default)]
pub struct PathPolicy {
    directories: Arc<[String]>,
    files: Arc<[String]>,
    condition: Arc<RwLock<Option<Condition>>>,
}

impl fmt::Debug for PathPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PathPolicy")
            .field("directories", &self.directories)
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl PathPolicy {
    /// Allows collections in or below `directories`, and files at or below `files`.
    #[must_use]
    pub fn new(directories: Vec<String>, files: Vec<String>) -> Self {
        Self {
            directories: directories.into(),
            files: files.into(),
            condition: Arc::default(),
        }
    }

    /// Confines paths whenever `condition` holds. Every check evaluates it again.
    pub fn confine_while(&self, condition: impl Fn() -> bool + Send + Sync + 'static) {
        let mut slot = self.condition.write();
        *slot = Some(Arc::new(condition));
    }

    /// Whether paths are confined now.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        let slot = self.condition.read();
        let condition = slot.clone();
        condition.is_some_and(|condition| condition())
    }

    /// Checks a path, which need not exist yet, and returns the path to open. Blocks on the disk.
    ///
    /// # Errors
    /// `FailedPrecondition` if the path leads outside the allowed ones. The error does not reveal
    /// what exists there.
    pub fn check(&self, disk: &dyn Disk, path: &str, usage: PathUse) -> Result<String, Fault> {
        if !self.is_confined() {
            return Ok(path.to_owned());
        }
        let (allowed, what, value) = match usage {
            PathUse::Collection => (&self.directories, "directories", "DIR"),
            PathUse::File => (&self.files, "files", "FILE"),
        };
        let is_allowed = |resolved: &String| {
            let mut roots = allowed.iter().flat_map(|root| disk.resolve(root));
            roots.any(|root| Path::new(resolved).starts_with(root))
        };
        disk.resolve(path).ok().filter(is_allowed).ok_or_else(|| {
            Fault::precondition(format!(
                "{} is outside the {what} that this process allows",
                path.escape_debug()
            ))
            .hint(format!(
                "start every process that needs this path with {} {value}, or add it to that key \
                 of its configuration file; a command with --local needs no cluster",
                usage.flag()
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SystemDisk;
    use std::os::unix::fs::symlink;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn a_path_counts_for_where_it_leads() {
        let root = tempfile::tempdir().expect("a directory");
        let at = |path: &str| format!("{}/{path}", root.path().display());
        for directory in ["backups/old", "backups-2", "private"] {
            SystemDisk.create_dir_all(&at(directory)).expect(directory);
        }
        for (link, target) in [
            ("mount", "backups"),
            ("backups/inside", "backups/old"),
            ("backups/outside", "private"),
            ("backups/dangling", "private/new"),
            ("backups/loop", "backups/loop"),
        ] {
            symlink(at(target), at(link)).expect(link);
        }
        let policy = PathPolicy::new(vec![at("mount/"), at("later")], vec![at("private/ca.pem")]);
        policy.confine_while(|| true);
        let check = |path: &str, usage| policy.check(&SystemDisk, &at(path), usage);
        for path in [
            "backups",
            "mount/new/deep",
            "backups/inside/new",
            "backups/old/../new",
            "later/new",
        ] {
            check(path, PathUse::Collection).expect(path);
        }
        for path in [
            "",
            "backups-2",
            "backups/../private",
            "backups/new/../../private",
            "backups/outside",
            "backups/outside/new",
            "backups/outside/../backups-2",
            "backups/dangling",
            "backups/dangling/",
            "backups/dangling/new",
            "backups/loop/new",
            "private/ca.pem",
        ] {
            let fault = check(path, PathUse::Collection).expect_err(path);
            assert!(fault.hint.expect(path).contains("--external-io-allow-dir"));
        }
        check("private/ca.pem", PathUse::File).expect("the allowed file");
        for path in ["private/ca.pem.key", "backups/module.so"] {
            let fault = check(path, PathUse::File).expect_err(path);
            assert!(fault.hint.expect(path).contains("--external-io-allow-file"));
        }
    }

    #[test]
    fn clones_follow_the_condition() {
        let policy = PathPolicy::default();
        let clone = policy.clone();
        let required = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&required);
        policy.confine_while(move || seen.load(Ordering::Relaxed));
        let check = |policy: &PathPolicy| policy.check(&SystemDisk, "a/../b", PathUse::File);
        assert_eq!(check(&clone).as_deref(), Ok("a/../b"));
        required.store(true, Ordering::Relaxed);
        check(&clone).expect_err("nothing is allowed");
    }
}
