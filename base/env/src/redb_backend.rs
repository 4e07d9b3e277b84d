//! Adapts a [`BlockFile`] to redb, so that redb runs on any [`crate::Disk`], real or simulated.

use parking_lot::RwLock;
use redb::{BackendError, StorageBackend};
use std::fmt;
use std::io;
use std::sync::Arc;

use crate::BlockFile;

/// A redb backend on a [`BlockFile`].
///
/// When redb closes the backend, it releases the file and the lock from [`crate::Disk::open`], even
/// if read transactions are still alive. The same process can therefore reopen a failed database at
/// once.
pub struct RedbFile(RwLock<Option<Arc<dyn BlockFile>>>);

impl RedbFile {
    /// Wraps an open file.
    #[must_use]
    pub fn new(file: Arc<dyn BlockFile>) -> Self {
        Self(RwLock::new(Some(file)))
    }

    fn file(&self) -> io::Result<Arc<dyn BlockFile>> {
        let file = self.0.read();
        file.clone()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the database is closed"))
    }
}

impl fmt::Debug for RedbFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RedbFile").finish_non_exhaustive()
    }
}

impl StorageBackend for RedbFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file()?.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file()?.read_exact_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file()?.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file()?.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file()?.write_all_at(offset, data)?)
    }

    fn close(&self) -> Result<(), BackendError> {
        *self.0.write() = None;
        Ok(())
    }
}
