//! A process's local files. The calls are synchronous: make them inside [`crate::Env::blocking`] or
//! on a storage engine's thread.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

/// A file that is read and written in place, for storage engines. Writes are durable only after
/// [`BlockFile::sync`]. A crash may lose any subset of the unsynced writes.
pub trait BlockFile: Debug + Send + Sync {
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills the buffer from `offset`. Fails if the file is too short.
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all bytes at `offset`, growing the file if needed.
    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;

    /// Makes everything written so far durable.
    fn sync(&self) -> io::Result<()>;
}

/// A directory tree. Paths use `/`, and are absolute or relative to the working directory. Only the
/// process's user can read new files and directories, unless a method documents otherwise.
pub trait Disk: Debug + Send + Sync {
    /// Opens or creates a file for reading and writing, and locks it until the handle is dropped.
    /// Opening it from another process fails with [`io::ErrorKind::WouldBlock`].
    fn open(&self, path: &str) -> io::Result<Arc<dyn BlockFile>>;

    /// Returns whether a file or directory exists at the path.
    fn exists(&self, path: &str) -> io::Result<bool>;

    /// Returns the absolute path without symbolic links and `..`. Its last components need not
    /// exist, but a dangling link is an error. Only the real disk supports this.
    fn resolve(&self, path: &str) -> io::Result<String> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Creates a directory and its parents.
    fn create_dir_all(&self, path: &str) -> io::Result<()>;

    /// Creates a directory, and its parents, that other users may need too. The umask determines
    /// the permissions.
    fn create_shared_dir_all(&self, path: &str) -> io::Result<()> {
        self.create_dir_all(path)
    }

    /// Returns the sorted names in a directory.
    fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// Reads a whole small file. The real disk refuses one of more than 16 MiB.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// Replaces a file atomically and durably. After a crash it has either the old or the new
    /// content.
    fn write_atomically(&self, path: &str, bytes: &[u8]) -> io::Result<()>;

    /// Renames a file durably, replacing any file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. A missing file is not an error.
    fn remove(&self, path: &str) -> io::Result<()>;

    /// Returns the free space under a path, in bytes.
    fn available(&self, path: &str) -> io::Result<u64>;
}
