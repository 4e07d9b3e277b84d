//! The spool: disk space for log objects that wait for their store.
//!
//! It keeps the bytes that the store will get, so those of an encrypted chain are encrypted.
//!
//! # Crash consistency
//! Nothing here is durable. A file is unlinked as soon as it is open, so the system frees it when
//! its last entry is dropped or the process ends. The member keeps its log until the store has it.

use bytes::Bytes;
use holdfast_env::{BlockFile, Disk};
use holdfast_types::{ErrorCode, Fault, Party};
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};

use crate::bounds::{MIN_SPOOL_ENTRY_BYTES, SPOOL_FREE_BYTES};

/// The spool of a worker, which all its followers share. Its methods block on the disk.
#[derive(Debug)]
pub(crate) struct Spool {
    disk: Arc<dyn Disk>,
    directory: String,
    /// The capacity in bytes.
    limit: u64,
    /// The bytes that all files count for.
    used: AtomicU64,
    /// The number of the next file.
    next_file: AtomicU64,
}

/// A file of one database. Its reader and its point maker may append at the same time.
#[derive(Debug)]
pub(crate) struct SpoolFile {
    spool: Arc<Spool>,
    file: Arc<dyn BlockFile>,
    /// The offset of the next entry.
    end: AtomicU64,
    /// The file's share of the spool's used bytes.
    used: AtomicU64,
}

/// Bytes in the spool. Their space is freed with the last entry of their file.
#[derive(Debug)]
pub(crate) struct SpoolEntry {
    file: Arc<SpoolFile>,
    offset: u64,
    length: usize,
}

impl Spool {
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: String, limit: u64) -> Arc<Self> {
        Arc::new(Self {
            disk,
            directory,
            limit,
            used: AtomicU64::new(0),
            next_file: AtomicU64::new(0),
        })
    }

    /// Appends bytes to `file`, or to a new file if that one is gone.
    ///
    /// # Errors
    /// `StorageFull` if the spool or its disk is full. `Unavailable` if the disk fails.
    pub(crate) fn append(
        self: &Arc<Self>,
        file: &Weak<SpoolFile>,
        bytes: &[u8],
    ) -> Result<SpoolEntry, Fault> {
        let size = (bytes.len() as u64).max(MIN_SPOOL_ENTRY_BYTES);
        let add = |used: u64| used.checked_add(size).filter(|sum| *sum <= self.limit);
        if self.used.try_update(SeqCst, SeqCst, add).is_err() {
            return Err(Fault::new(ErrorCode::StorageFull, "the spool is full"));
        }
        match self.write(file, bytes) {
            Ok(entry) => {
                entry.file.used.fetch_add(size, SeqCst);
                Ok(entry)
            }
            Err(error) => {
                self.used.fetch_sub(size, SeqCst);
                Err(self.fault(&error))
            }
        }
    }

    fn write(self: &Arc<Self>, file: &Weak<SpoolFile>, bytes: &[u8]) -> io::Result<SpoolEntry> {
        self.disk.create_dir_all(&self.directory)?;
        if self.disk.available(&self.directory)? < SPOOL_FREE_BYTES + bytes.len() as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = file.upgrade().map_or_else(|| self.create(), Ok)?;
        let offset = file.end.fetch_add(bytes.len() as u64, SeqCst);
        file.file.write_all_at(offset, bytes)?;
        Ok(SpoolEntry {
            file,
            offset,
            length: bytes.len(),
        })
    }

    fn create(self: &Arc<Self>) -> io::Result<Arc<SpoolFile>> {
        let number = self.next_file.fetch_add(1, SeqCst);
        let path = format!("{}/spool-{number}", self.directory);
        let file = self.disk.open(&path)?;
        self.disk.remove(&path)?;
        Ok(Arc::new(SpoolFile {
            spool: Arc::clone(self),
            file,
            end: AtomicU64::new(0),
            used: AtomicU64::new(0),
        }))
    }

    fn fault(&self, error: &io::Error) -> Fault {
        let code = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorCode::StorageFull,
            _ => ErrorCode::Unavailable,
        };
        Fault::new(code, format!("the spool in {}: {error}", self.directory)).blame(Party::Worker)
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.used.fetch_sub(*self.used.get_mut(), SeqCst);
    }
}

impl SpoolEntry {
    /// Returns the entry's file, for further entries.
    pub(crate) fn file(&self) -> Weak<SpoolFile> {
        Arc::downgrade(&self.file)
    }

    /// Reads the bytes back. Blocking.
    ///
    /// # Errors
    /// `Unavailable` if the disk fails.
    pub(crate) fn read(&self) -> Result<Bytes, Fault> {
        let mut bytes = vec![0; self.length];
        let read = self.file.file.read_exact_at(self.offset, &mut bytes);
        read.map_err(|error| self.file.spool.fault(&error))?;
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env_testing::MemoryDisk;
    use std::sync::Barrier;

    /// A file whose writes wait until two have begun.
    #[derive(Debug)]
    struct PairedWrites(Arc<dyn BlockFile>, Barrier);

    impl BlockFile for PairedWrites {
        fn len(&self) -> io::Result<u64> {
            self.0.len()
        }

        fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
            self.0.read_exact_at(offset, buffer)
        }

        fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            self.1.wait();
            self.0.write_all_at(offset, bytes)
        }

        fn set_len(&self, length: u64) -> io::Result<()> {
            self.0.set_len(length)
        }

        fn sync(&self) -> io::Result<()> {
            self.0.sync()
        }
    }

    fn spool(disk: &MemoryDisk, entries: u64) -> Arc<Spool> {
        let limit = entries * MIN_SPOOL_ENTRY_BYTES;
        Spool::new(Arc::new(disk.clone()), "work".to_owned(), limit)
    }

    #[test]
    fn entries_are_read_back_and_leave_no_file() {
        let disk = MemoryDisk::new();
        let spool = spool(&disk, 2);
        let first = spool.append(&Weak::new(), b"first").expect("space");
        let second = spool.append(&first.file(), b"second").expect("space");
        assert!(first.file().ptr_eq(&second.file()));
        assert_eq!(first.read().expect("bytes"), "first");
        assert_eq!(second.read().expect("bytes"), "second");
        assert!(disk.list("work").expect("a directory").is_empty());
    }

    #[test]
    fn two_writers_of_one_file_do_not_overwrite_each_other() {
        let spool = spool(&MemoryDisk::new(), 2);
        let mut file = spool.create().expect("a file");
        let inner = &mut Arc::get_mut(&mut file).expect("one owner").file;
        *inner = Arc::new(PairedWrites(Arc::clone(inner), Barrier::new(2)));
        let append = |bytes: &[u8]| spool.append(&Arc::downgrade(&file), bytes).expect("space");
        let (segment, point) = std::thread::scope(|scope| {
            let segment = scope.spawn(|| append(b"segment"));
            let point = append(b"point");
            (segment.join().expect("an entry"), point)
        });
        assert_eq!(segment.read().expect("bytes"), "segment");
        assert_eq!(point.read().expect("bytes"), "point");
    }

    #[test]
    fn all_files_share_the_limit_until_their_last_entry_is_dropped() {
        let spool = spool(&MemoryDisk::new(), 3);
        let first = spool.append(&Weak::new(), b"a").expect("space");
        let second = spool.append(&first.file(), b"b").expect("space");
        let other = spool.append(&Weak::new(), b"c").expect("space");
        drop(first);
        let fault = spool.append(&other.file(), b"d").expect_err("it is full");
        assert_eq!(fault.code, ErrorCode::StorageFull);
        drop(second);
        let mut large = vec![7; 2 * MIN_SPOOL_ENTRY_BYTES as usize + 1];
        spool.append(&other.file(), &large).expect_err("too large");
        large.pop();
        spool.append(&other.file(), &large).expect("space");
    }

    #[test]
    fn the_disk_keeps_free_space_and_a_failed_write_costs_none() {
        let disk = MemoryDisk::with_capacity(SPOOL_FREE_BYTES);
        let spool = spool(&disk, 1);
        let fault = spool.append(&Weak::new(), b"a").expect_err("no space");
        assert_eq!(fault.code, ErrorCode::StorageFull);
        assert!(fault.message.contains("work"), "{fault}");
        disk.set_capacity(2 * SPOOL_FREE_BYTES);
        spool.append(&Weak::new(), b"a").expect("space");
    }
}
