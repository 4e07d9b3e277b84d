//! A member's redb database: opening, transactions, and recovery from I/O errors.
//!
//! # Crash consistency
//! Every commit is durable when it returns. redb writes the new state and syncs, then makes it
//! current and syncs again. After any I/O error, including a full disk, redb rejects all further
//! work. The engine then reopens the file, which restores the last durable commit.

use holdfast_env::{BlockFile, Disk, RedbFile};
use holdfast_types::{ByteCount, ErrorCode, Fault};
use parking_lot::RwLock;
use redb::{Database, ReadTransaction, ReadableDatabase, WriteTransaction};
use std::fmt;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};

/// The options for opening a store.
#[derive(Debug, Clone, Copy)]
pub struct StoreOptions {
    /// The size of the page cache.
    pub cache: ByteCount,
    /// The free disk space below which writes fail with `StorageFull`. The reserve keeps reads,
    /// hold releases and garbage collection working.
    pub reserve: ByteCount,
    /// Whether to verify every page's checksum on open, and reject the file on any mismatch.
    /// Otherwise this happens only after an unclean stop.
    pub check_integrity: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            cache: ByteCount(64 * 1024 * 1024),
            reserve: ByteCount(16 * 1024 * 1024),
            check_integrity: false,
        }
    }
}

/// The database of one member.
pub(crate) struct Engine {
    disk: Arc<dyn Disk>,
    path: String,
    cache_bytes: usize,
    check_integrity: bool,
    /// `None` if reopening after an I/O error has failed.
    database: RwLock<Option<Database>>,
    /// The file, used to read its length. The database owns the file and its lock.
    file: RwLock<Option<Weak<dyn BlockFile>>>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl Engine {
    /// Opens the file, creating it if necessary.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        path: String,
        options: &StoreOptions,
    ) -> Result<Self, Fault> {
        let engine = Self {
            disk,
            path,
            cache_bytes: usize::try_from(options.cache.0).unwrap_or(usize::MAX),
            check_integrity: options.check_integrity,
            database: RwLock::new(None),
            file: RwLock::new(None),
        };
        engine.reopen()?;
        Ok(engine)
    }

    /// Begins a read transaction on the last durable commit.
    pub(crate) fn read(&self) -> Result<ReadTransaction, Fault> {
        self.with_database(|database| database.begin_read().map_err(Into::into))
    }

    /// Begins a write transaction. The caller must ensure that only one runs at a time.
    pub(crate) fn write(&self) -> Result<WriteTransaction, Fault> {
        self.with_database(|database| {
            let mut transaction = database.begin_write()?;
            // With one-phase commit, a damaged last commit would look like an interrupted one, and
            // be discarded silently.
            transaction.set_two_phase_commit(true);
            Ok(transaction)
        })
    }

    /// Drops the database, which may be unusable after an I/O error, and opens it again.
    pub(crate) fn reopen(&self) -> Result<(), Fault> {
        let mut slot = self.database.write();
        // Drop the old handle first, because it holds the file lock.
        *slot = None;
        *slot = Some(self.open_database()?);
        Ok(())
    }

    /// Returns the file's size in bytes.
    pub(crate) fn stored_bytes(&self) -> Result<u64, Fault> {
        let file = self.file.read().as_ref().and_then(Weak::upgrade);
        match file {
            Some(file) => file
                .len()
                .map_err(|error| self.fault(redb::Error::Io(error))),
            None => Err(self.fault(redb::Error::DatabaseClosed)),
        }
    }

    /// Returns the free disk space in bytes.
    pub(crate) fn available(&self) -> Result<u64, Fault> {
        let directory = self.path.rsplit_once('/').map_or(".", |(parent, _)| parent);
        self.disk
            .available(directory)
            .map_err(|error| self.fault(redb::Error::Io(error)))
    }

    /// Converts a database error for callers.
    pub(crate) fn fault(&self, error: impl Into<redb::Error>) -> Fault {
        fault(&self.path, &error.into())
    }

    fn with_database<T>(
        &self,
        work: impl Fn(&Database) -> Result<T, redb::Error>,
    ) -> Result<T, Fault> {
        {
            let slot = self.database.read();
            if let Some(database) = slot.as_ref() {
                match work(database) {
                    Err(redb::Error::PreviousIo | redb::Error::DatabaseClosed) => {}
                    other => return other.map_err(|error| self.fault(error)),
                }
            }
        }
        self.reopen()?;
        let slot = self.database.read();
        match slot.as_ref() {
            Some(database) => work(database).map_err(|error| self.fault(error)),
            None => Err(self.fault(redb::Error::DatabaseClosed)),
        }
    }

    fn open_database(&self) -> Result<Database, Fault> {
        let file = self
            .disk
            .open(&self.path)
            .map_err(|error| self.fault(redb::Error::Io(error)))?;
        *self.file.write() = Some(Arc::downgrade(&file));
        // redb may panic on a file that was modified externally.
        std::panic::catch_unwind(AssertUnwindSafe(|| {
            redb::Builder::new()
                .set_cache_size(self.cache_bytes)
                .set_check_integrity_on_open(self.check_integrity)
                .create_with_backend(RedbFile::new(file))
        }))
        .unwrap_or_else(|_| {
            let broken = "the database cannot be opened".to_owned();
            Err(redb::DatabaseError::Storage(redb::StorageError::Corrupted(
                broken,
            )))
        })
        .map_err(|error| self.fault(error))
    }
}

/// Builds the error for malformed stored data.
pub(crate) fn corrupted(what: &str) -> Fault {
    Fault::corrupted(format!("the member's store holds a malformed {what}"))
        .hint("restore the member from a backup")
}

fn fault(path: &str, error: &redb::Error) -> Fault {
    match error {
        redb::Error::Io(error) => match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Fault::new(
                ErrorCode::StorageFull,
                format!("the disk of the member's store {path} is full"),
            )
            .hint("free or add disk space; nothing that was acknowledged is lost"),
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Fault::corrupted(format!("the member's store {path} is damaged: {error}"))
                    .hint("restore the member from a backup")
            }
            io::ErrorKind::WouldBlock => Fault::unavailable(format!(
                "the member's store {path} is in use by another process"
            )),
            _ => Fault::unavailable(format!(
                "the member's store {path} cannot be read or written: {error}"
            )),
        },
        redb::Error::Corrupted(_) => {
            Fault::corrupted(format!("the member's store {path} is damaged: {error}"))
                .hint("restore the member from a backup")
        }
        redb::Error::PreviousIo | redb::Error::DatabaseClosed => Fault::unavailable(format!(
            "the member's store {path} is being reopened after an I/O error"
        )),
        other => Fault::internal(format!("the member's store {path}: {other}")),
    }
}
