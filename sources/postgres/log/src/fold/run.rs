//! Sorted runs in files.

use holdfast_env::{BlockFile, Disk};
use holdfast_postgres_server::layout::Oid;
use holdfast_types::{ErrorCode, Fault, Party};
use std::io;
use std::sync::Arc;

use super::record::{FoldEntry, HEAD, LENGTH, Op, Version, decode, decode_head, encode};

/// The size of the write buffer, in bytes.
const WRITE_BUFFER: usize = 1 << 20;

/// The size of each run's read-ahead buffer during a merge, in bytes.
const READ_BUFFER: usize = 256 << 10;

/// A completely written sorted run. Dropping it removes its file.
#[derive(Debug)]
pub(crate) struct SortedRun {
    disk: Arc<dyn Disk>,
    path: String,
    file: Arc<dyn BlockFile>,
    length: u64,
    entries: u64,
    /// Whether an entry has an origin.
    has_origins: bool,
}

impl Drop for SortedRun {
    fn drop(&mut self) {
        // If this fails, the directory's owner removes the file with the directory.
        let _ = self.disk.remove(&self.path);
    }
}

impl SortedRun {
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    pub(super) fn entries(&self) -> u64 {
        self.entries
    }

    pub(super) fn has_origins(&self) -> bool {
        self.has_origins
    }

    pub(super) fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }
}

/// Writes a run. Dropping an unfinished writer removes the file.
#[derive(Debug)]
pub(super) struct RunWriter {
    run: SortedRun,
    buffer: Vec<u8>,
}

impl RunWriter {
    /// Begins a run in a new file.
    pub(super) fn create(disk: Arc<dyn Disk>, path: String) -> Result<Self, Fault> {
        let open = || {
            let file = disk.open(&path)?;
            file.set_len(0)?;
            Ok(file)
        };
        let file = open().map_err(|error| disk_fault(&path, &error))?;
        Ok(Self {
            run: SortedRun {
                disk,
                path,
                file,
                length: 0,
                entries: 0,
                has_origins: false,
            },
            buffer: Vec::new(),
        })
    }

    /// Adds an entry, which must sort after the previous one. A long row bypasses the buffer.
    pub(super) fn push(&mut self, version: &Version, op: &Op) -> Result<(), Fault> {
        let row = encode(version, op, &mut self.buffer);
        self.run.entries += 1;
        self.run.has_origins |= matches!(
            op,
            Op::Put {
                origin: Some(_),
                ..
            }
        );
        if row.len() < WRITE_BUFFER {
            self.buffer.extend_from_slice(row);
            if self.buffer.len() < WRITE_BUFFER {
                return Ok(());
            }
            return self.flush();
        }
        self.flush()?;
        self.write(row)
    }

    /// Finishes the run. It is not synced, because it does not outlive the process.
    pub(super) fn finish(mut self) -> Result<SortedRun, Fault> {
        self.flush()?;
        Ok(self.run)
    }

    fn flush(&mut self) -> Result<(), Fault> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let written = self.write(&buffer);
        buffer.clear();
        self.buffer = buffer;
        written
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.run
            .file
            .write_all_at(self.run.length, bytes)
            .map_err(|error| disk_fault(&self.run.path, &error))?;
        self.run.length += bytes.len() as u64;
        Ok(())
    }
}

/// Reads a run, starting at an offset.
#[derive(Debug)]
pub(super) struct RunReader {
    run: Arc<SortedRun>,
    /// The file offset of the next read.
    offset: u64,
    buffer: Vec<u8>,
    /// The number of buffered bytes already consumed.
    used: usize,
    read_ahead: usize,
}

impl RunReader {
    /// Creates a reader at `offset`, which must be the start of an entry.
    pub(super) fn new(run: Arc<SortedRun>, offset: u64) -> Self {
        Self {
            run,
            offset,
            buffer: Vec::new(),
            used: 0,
            read_ahead: READ_BUFFER,
        }
    }

    pub(super) fn with_read_ahead(self, read_ahead: usize) -> Self {
        Self { read_ahead, ..self }
    }

    /// Continues at `offset`, which must be the start of an entry.
    pub(super) fn move_to(&mut self, offset: u64) {
        let ahead = self
            .offset
            .checked_sub(offset)
            .and_then(|ahead| usize::try_from(ahead).ok());
        if let Some(used) = ahead.and_then(|ahead| self.buffer.len().checked_sub(ahead)) {
            self.used = used;
        } else {
            self.buffer.clear();
            self.offset = offset;
            self.used = 0;
        }
    }

    /// Returns the offset of the next entry.
    pub(super) fn position(&self) -> u64 {
        self.offset - (self.buffer.len() - self.used) as u64
    }

    /// Returns the next entry.
    pub(super) fn next(&mut self) -> Result<Option<FoldEntry>, Fault> {
        if self.position() >= self.run.length {
            return Ok(None);
        }
        let total = self.peek_length()?;
        let entry = decode(self.peek(total)?.get(LENGTH..).unwrap_or_default())?;
        self.used += total;
        Ok(Some(entry))
    }

    /// Returns the relation and the key of the next entry, and stays before it.
    pub(super) fn peek_key(&mut self) -> Result<Option<(Oid, &[u8])>, Fault> {
        if self.position() >= self.run.length {
            return Ok(None);
        }
        let head = decode_head(self.peek(HEAD)?);
        let (relation, length) = head.ok_or_else(|| changed(&self.run.path))?;
        let bytes = self.peek(HEAD.saturating_add(length))?;
        Ok(Some((relation, bytes.get(HEAD..).unwrap_or_default())))
    }

    /// Passes over the next entry without reading its row.
    pub(super) fn skip(&mut self) -> Result<(), Fault> {
        let length = self.peek_length()? as u64;
        self.move_to(self.position().saturating_add(length));
        Ok(())
    }

    /// Returns the size of the next entry, in bytes.
    fn peek_length(&mut self) -> Result<usize, Fault> {
        let length = self.peek(LENGTH)?.first_chunk::<LENGTH>().copied();
        let length = length
            .map(u64::from_be_bytes)
            .and_then(|length| usize::try_from(length).ok());
        let total = length.and_then(|length| length.checked_add(LENGTH));
        total.ok_or_else(|| changed(&self.run.path))
    }

    /// Returns the next `length` bytes without consuming them.
    fn peek(&mut self, length: usize) -> Result<&[u8], Fault> {
        if self.buffer.len() - self.used < length {
            let left = self.run.length - self.offset;
            self.buffer.drain(..self.used);
            self.used = 0;
            self.buffer.shrink_to(self.read_ahead);
            let start = self.buffer.len();
            let read_length = (length - start).max(self.read_ahead.saturating_sub(start));
            let read_length = usize::try_from(left).unwrap_or(usize::MAX).min(read_length);
            if start + read_length < length {
                return Err(changed(&self.run.path));
            }
            self.buffer.resize(start + read_length, 0);
            let piece = self.buffer.get_mut(start..).unwrap_or_default();
            self.run
                .file
                .read_exact_at(self.offset, piece)
                .map_err(|error| disk_fault(&self.run.path, &error))?;
            self.offset += read_length as u64;
        }
        Ok(self
            .buffer
            .get(self.used..self.used + length)
            .unwrap_or_default())
    }
}

fn changed(path: &str) -> Fault {
    Fault::corrupted(format!("{path} was modified externally"))
}

pub(super) fn disk_fault(path: &str, error: &io::Error) -> Fault {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorCode::StorageFull,
        _ => ErrorCode::Unavailable,
    };
    Fault::new(code, format!("{path}: {error}"))
        .hint(
            "processing the changes needs about as much free space on the worker's disk as their \
             size",
        )
        .blame(Party::Worker)
}
