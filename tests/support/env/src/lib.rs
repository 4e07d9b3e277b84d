//! An in-memory disk that loses unsynced writes when it crashes.
//!
//! # Model
//! A disk outlives the processes that use it. [`MemoryDisk`] is one *mount* of it, and clones share
//! the mount. A crash ([`MemoryDisk::crash`]) invalidates every mount and open file, so any later
//! use of them fails.
//!
//! * Writes to a [`BlockFile`] are unsynced until [`BlockFile::sync`]. In a crash, the seed decides
//!   whether each unsynced write is kept, dropped or torn. A torn write keeps only some of its
//!   512-byte sectors. Writes to a file are lost independently, not just from the end.
//! * Changes to names (create, rename, remove, [`Disk::write_atomically`]) are durable at once, as
//!   [`Disk`] requires.
//! * Files are sparse: only written pages count against the capacity. A full disk returns
//!   [`io::ErrorKind::StorageFull`] and changes nothing.

use holdfast_env::{BlockFile, Disk};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

/// The unit of allocation, in bytes.
const PAGE_SIZE: u64 = 4096;

/// The unit of atomic writes, in bytes.
const SECTOR_SIZE: u64 = 512;

/// One mount of an in-memory disk that loses unsynced writes when it crashes.
#[derive(Clone)]
pub struct MemoryDisk {
    state: Arc<Mutex<DiskState>>,
    /// The disk's crash count when it was mounted.
    incarnation: u64,
}

/// The files and directories of the disk.
struct DiskState {
    incarnation: u64,
    files: BTreeMap<String, Arc<Mutex<File>>>,
    directories: BTreeMap<String, ()>,
    capacity: u64,
    /// Pages allocated, over all files.
    used: u64,
}

/// A change that a crash may undo.
enum UnsyncedChange {
    /// A write at an offset. `old` holds the previous bytes, up to the previous end of the file.
    Write {
        offset: u64,
        old: Vec<u8>,
        new: Vec<u8>,
    },
    /// A change of length. `tail` holds the bytes that a truncation removed.
    Length { old: u64, new: u64, tail: Vec<u8> },
}

#[derive(Default)]
struct File {
    pages: BTreeMap<u64, Box<[u8]>>,
    length: u64,
    unsynced: Vec<UnsyncedChange>,
    /// The incarnation in which the file is open, and thereby locked.
    locked_in: Option<u64>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

fn not_found(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{path} does not exist"))
}

fn crashed() -> io::Error {
    io::Error::new(
        io::ErrorKind::NotConnected,
        "the disk crashed since this handle was made",
    )
}

impl Default for MemoryDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryDisk")
            .field("incarnation", &self.incarnation)
            .finish_non_exhaustive()
    }
}

impl MemoryDisk {
    /// Creates an empty disk of unlimited capacity.
    #[must_use]
    pub fn new() -> Self {
        Self::with_capacity(u64::MAX)
    }

    /// Creates an empty disk with a capacity in bytes, rounded down to whole pages.
    #[must_use]
    pub fn with_capacity(bytes: u64) -> Self {
        Self {
            state: Arc::new(Mutex::new(DiskState {
                incarnation: 0,
                files: BTreeMap::new(),
                directories: BTreeMap::new(),
                capacity: bytes / PAGE_SIZE,
                used: 0,
            })),
            incarnation: 0,
        }
    }

    /// Simulates a power failure: loses a random subset of the unsynced writes and invalidates
    /// every mount. Returns a new mount.
    #[must_use = "the old mount no longer works"]
    pub fn crash(&self, seed: u64) -> Self {
        let mut state = lock(&self.state);
        state.incarnation += 1;
        let mut rng = StdRng::seed_from_u64(seed);
        let files: Vec<_> = state.files.values().cloned().collect();
        let mut used = 0;
        for file in files {
            let mut file = lock(&file);
            file.lose_unsynced(&mut rng);
            file.locked_in = None;
            used += file.pages.len() as u64;
        }
        state.used = used;
        Self {
            state: Arc::clone(&self.state),
            incarnation: state.incarnation,
        }
    }

    /// Sets the capacity in bytes. Existing data stays, even if it exceeds the capacity.
    pub fn set_capacity(&self, bytes: u64) {
        lock(&self.state).capacity = bytes / PAGE_SIZE;
    }

    /// Returns the bytes allocated to files.
    #[must_use]
    pub fn used(&self) -> u64 {
        lock(&self.state).used * PAGE_SIZE
    }

    /// Flips bits of one stored byte, as a failing disk does.
    ///
    /// # Errors
    /// The file does not exist, or ends before the offset.
    pub fn corrupt(&self, path: &str, offset: u64, mask: u8) -> io::Result<()> {
        let file = lock(&self.state)
            .files
            .get(path)
            .cloned()
            .ok_or_else(|| not_found(path))?;
        let mut file = lock(&file);
        let mut byte = [0u8];
        file.read(offset, &mut byte)?;
        byte[0] ^= mask;
        file.put(offset, &byte);
        Ok(())
    }

    /// Locks the disk's state. Fails if a crash has invalidated this mount.
    fn mounted(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = lock(&self.state);
        if state.incarnation == self.incarnation {
            Ok(state)
        } else {
            Err(crashed())
        }
    }
}

impl DiskState {
    /// Reserves pages. Fails if the disk is full.
    fn allocate(&mut self, pages: u64) -> io::Result<()> {
        if pages > 0 && self.used.saturating_add(pages) > self.capacity {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "no space left on the disk in memory",
            ));
        }
        self.used += pages;
        Ok(())
    }

    fn release(&mut self, pages: u64) {
        self.used = self.used.saturating_sub(pages);
    }

    fn file(&self, path: &str) -> io::Result<Arc<Mutex<File>>> {
        self.files.get(path).cloned().ok_or_else(|| not_found(path))
    }
}

impl File {
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if offset.saturating_add(buffer.len() as u64) > self.length {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "read beyond the end of the file",
            ));
        }
        let mut done = 0;
        while done < buffer.len() {
            let (page, within, count) = chunk(offset + done as u64, buffer.len() - done);
            let target = &mut buffer[done..done + count];
            match self.pages.get(&page) {
                Some(bytes) => target.copy_from_slice(&bytes[within..within + count]),
                None => target.fill(0),
            }
            done += count;
        }
        Ok(())
    }

    /// Returns the number of pages that a write would allocate.
    fn missing_pages(&self, offset: u64, length: usize) -> u64 {
        if length == 0 {
            return 0;
        }
        let last = (offset + length as u64 - 1) / PAGE_SIZE;
        let present = self.pages.range(offset / PAGE_SIZE..=last).count() as u64;
        last - offset / PAGE_SIZE + 1 - present
    }

    /// Stores bytes and extends the file, without recording an unsynced change.
    fn put(&mut self, offset: u64, bytes: &[u8]) {
        let mut done = 0;
        while done < bytes.len() {
            let (page, within, count) = chunk(offset + done as u64, bytes.len() - done);
            let target = self
                .pages
                .entry(page)
                .or_insert_with(|| vec![0; PAGE_SIZE as usize].into_boxed_slice());
            target[within..within + count].copy_from_slice(&bytes[done..done + count]);
            done += count;
        }
        self.length = self.length.max(offset + bytes.len() as u64);
    }

    /// Sets the length, without recording an unsynced change. Truncation frees pages and zeroes the
    /// rest of the last one.
    fn resize(&mut self, length: u64) {
        if length < self.length {
            let first_gone = length.div_ceil(PAGE_SIZE);
            self.pages.split_off(&first_gone);
            if let Some(page) = self.pages.get_mut(&(length / PAGE_SIZE)) {
                page[(length % PAGE_SIZE) as usize..].fill(0);
            }
        }
        self.length = length;
    }

    /// Returns up to `length` bytes from `offset`, stopping at the end of the file.
    fn present(&self, offset: u64, length: u64) -> Vec<u8> {
        let length = length.min(self.length.saturating_sub(offset));
        let mut bytes = vec![0; length as usize];
        // Cannot fail: the range was clamped to the file's length.
        let _ = self.read(offset, &mut bytes);
        bytes
    }

    /// Undoes all unsynced changes, then reapplies a random subset.
    fn lose_unsynced(&mut self, rng: &mut StdRng) {
        let changes = std::mem::take(&mut self.unsynced);
        for change in changes.iter().rev() {
            match change {
                UnsyncedChange::Write { offset, old, new } => {
                    let end = *offset + old.len() as u64;
                    self.put(*offset, old);
                    if old.len() < new.len() {
                        self.resize(end.max(*offset));
                    }
                }
                UnsyncedChange::Length { old, tail, .. } => {
                    self.resize(*old);
                    self.put(*old - tail.len() as u64, tail);
                }
            }
        }
        for change in changes {
            match change {
                UnsyncedChange::Write { offset, new, .. } => self.redo_part(offset, &new, rng),
                UnsyncedChange::Length { new, .. } => {
                    if rng.random_bool(0.5) {
                        self.resize(new);
                    }
                }
            }
        }
    }

    fn redo_part(&mut self, offset: u64, bytes: &[u8], rng: &mut StdRng) {
        match rng.random_range(0..3u8) {
            0 => {}
            1 => self.put(offset, bytes),
            _ => {
                let mut done = 0usize;
                while done < bytes.len() {
                    let at = offset + done as u64;
                    let room = (SECTOR_SIZE - at % SECTOR_SIZE) as usize;
                    let count = room.min(bytes.len() - done);
                    if rng.random_bool(0.5) {
                        self.put(at, &bytes[done..done + count]);
                    }
                    done += count;
                }
            }
        }
    }
}

/// Returns the page of an offset, the position in that page, and how many of `length` bytes fit
/// there.
fn chunk(offset: u64, length: usize) -> (u64, usize, usize) {
    let within = (offset % PAGE_SIZE) as usize;
    let room = PAGE_SIZE as usize - within;
    (offset / PAGE_SIZE, within, room.min(length))
}

/// An open file of a [`MemoryDisk`].
struct Handle {
    disk: MemoryDisk,
    file: Arc<Mutex<File>>,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut file = lock(&self.file);
        if file.locked_in == Some(self.disk.incarnation) {
            file.locked_in = None;
        }
    }
}

impl BlockFile for Handle {
    fn len(&self) -> io::Result<u64> {
        let _mounted = self.disk.mounted()?;
        Ok(lock(&self.file).length)
    }

    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let _mounted = self.disk.mounted()?;
        lock(&self.file).read(offset, buffer)
    }

    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.mounted()?;
        let mut file = lock(&self.file);
        state.allocate(file.missing_pages(offset, bytes.len()))?;
        // Treat a gap before the write as part of it, so that an undo also restores the length.
        let start = offset.min(file.length);
        let old = file.present(start, offset + bytes.len() as u64 - start);
        let mut new = vec![0; (offset - start) as usize];
        new.extend_from_slice(bytes);
        file.put(offset, bytes);
        file.unsynced.push(UnsyncedChange::Write {
            offset: start,
            old,
            new,
        });
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.disk.mounted()?;
        let mut file = lock(&self.file);
        let old = file.length;
        let tail = file.present(length, old.saturating_sub(length));
        let before = file.pages.len() as u64;
        file.resize(length);
        state.release(before - file.pages.len() as u64);
        file.unsynced.push(UnsyncedChange::Length {
            old,
            new: length,
            tail,
        });
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let _mounted = self.disk.mounted()?;
        lock(&self.file).unsynced.clear();
        Ok(())
    }
}

impl Disk for MemoryDisk {
    fn open(&self, path: &str) -> io::Result<Arc<dyn BlockFile>> {
        let mut state = self.mounted()?;
        let file = Arc::clone(state.files.entry(path.to_owned()).or_default());
        {
            let mut file = lock(&file);
            if file.locked_in == Some(self.incarnation) {
                return Err(io::Error::new(
                    io::ErrorKind::WouldBlock,
                    format!("{path} is in use by another process"),
                ));
            }
            file.locked_in = Some(self.incarnation);
        }
        Ok(Arc::new(Handle {
            disk: self.clone(),
            file,
        }))
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        let state = self.mounted()?;
        let below = format!("{}/", path.trim_end_matches('/'));
        Ok(state.files.contains_key(path)
            || state.directories.contains_key(path.trim_end_matches('/'))
            || state.files.keys().any(|name| name.starts_with(&below)))
    }

    fn create_dir_all(&self, path: &str) -> io::Result<()> {
        let mut state = self.mounted()?;
        let path = path.trim_end_matches('/');
        for (at, _) in path.match_indices('/').filter(|(at, _)| *at > 0) {
            state.directories.insert(path[..at].to_owned(), ());
        }
        state.directories.insert(path.to_owned(), ());
        Ok(())
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let state = self.mounted()?;
        let path = path.trim_end_matches('/');
        let below = format!("{path}/");
        let mut names: Vec<String> = state
            .files
            .keys()
            .chain(state.directories.keys())
            .filter_map(|name| name.strip_prefix(&below))
            .filter_map(|rest| rest.split('/').next())
            .map(str::to_owned)
            .collect();
        if names.is_empty() && !state.directories.contains_key(path) {
            return Err(not_found(path));
        }
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let state = self.mounted()?;
        let file = state.file(path)?;
        let file = lock(&file);
        Ok(file.present(0, file.length))
    }

    fn write_atomically(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.mounted()?;
        let mut file = File::default();
        state.allocate(file.missing_pages(0, bytes.len()))?;
        file.put(0, bytes);
        let old = state
            .files
            .insert(path.to_owned(), Arc::new(Mutex::new(file)));
        if let Some(old) = old {
            state.release(lock(&old).pages.len() as u64);
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.mounted()?;
        let file = state.files.remove(from).ok_or_else(|| not_found(from))?;
        if let Some(old) = state.files.insert(to.to_owned(), file) {
            state.release(lock(&old).pages.len() as u64);
        }
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.mounted()?;
        if let Some(file) = state.files.remove(path) {
            state.release(lock(&file).pages.len() as u64);
        }
        Ok(())
    }

    fn available(&self, _path: &str) -> io::Result<u64> {
        let state = self.mounted()?;
        Ok(state
            .capacity
            .saturating_sub(state.used)
            .saturating_mul(PAGE_SIZE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_synced_survives_and_the_rest_may_not() {
        let mut lost = 0;
        for seed in 0..64 {
            let disk = MemoryDisk::new();
            let file = disk.open("a/f").expect("open");
            file.write_all_at(0, &[1; 10_000]).expect("write");
            file.sync().expect("sync");
            file.write_all_at(5_000, &[2; 10_000]).expect("write");
            file.set_len(20_000).expect("grow");
            let disk = disk.crash(seed);
            let bytes = disk.read("a/f").expect("read");
            assert_eq!(bytes[..5_000], [1; 5_000], "synced bytes are intact");
            assert!(bytes.len() >= 10_000);
            assert!(
                bytes[5_000..10_000]
                    .iter()
                    .all(|byte| [1, 2].contains(byte))
            );
            lost += usize::from(bytes.len() < 15_000 || bytes[5_000..15_000] != [2; 10_000]);
        }
        assert!(
            (10..64).contains(&lost),
            "some crashes lose something: {lost}"
        );
    }

    #[test]
    fn a_cut_that_is_lost_brings_the_bytes_back() {
        let mut seen = [0u32; 2];
        for seed in 0..32 {
            let disk = MemoryDisk::new();
            let file = disk.open("f").expect("open");
            file.write_all_at(0, &[7; 9_000]).expect("write");
            file.sync().expect("sync");
            file.set_len(100).expect("cut");
            let bytes = disk.crash(seed).read("f").expect("read");
            assert!(bytes.iter().all(|byte| *byte == 7));
            match bytes.len() {
                100 => seen[0] += 1,
                9_000 => seen[1] += 1,
                other => panic!("a cut is done or not, not {other}"),
            }
        }
        assert!(seen.iter().all(|count| *count > 0));
    }

    #[test]
    fn handles_and_mounts_from_before_a_crash_are_fenced() {
        let disk = MemoryDisk::new();
        let zombie = disk.open("f").expect("open");
        assert_eq!(
            disk.open("f").expect_err("locked").kind(),
            io::ErrorKind::WouldBlock
        );
        let fresh = disk.crash(1);
        let file = fresh.open("f").expect("the lock went with the crash");
        assert!(zombie.write_all_at(0, b"late").is_err());
        assert!(zombie.sync().is_err());
        assert!(disk.open("g").is_err());
        drop(zombie);
        assert_eq!(
            fresh.open("f").expect_err("still locked").kind(),
            io::ErrorKind::WouldBlock
        );
        drop(file);
        assert!(fresh.open("f").is_ok());
    }

    #[test]
    fn a_full_disk_refuses_and_keeps_what_it_has() {
        let disk = MemoryDisk::with_capacity(3 * PAGE_SIZE);
        let file = disk.open("f").expect("open");
        file.write_all_at(0, &[1; 8_000]).expect("two pages");
        let error = file.write_all_at(8_000, &[2; 8_000]).expect_err("full");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(disk.read("f").expect("read"), vec![1; 8_000]);
        assert!(disk.write_atomically("g", &[3; 8_000]).is_err());
        file.set_len(10).expect("cut");
        assert_eq!(disk.available("").expect("available"), 2 * PAGE_SIZE);
        disk.write_atomically("g", &[3; 8_000]).expect("fits now");
        disk.remove("g").expect("remove");
        assert_eq!(disk.used(), PAGE_SIZE);
    }

    #[test]
    fn names_are_listed_and_renamed() {
        let disk = MemoryDisk::new();
        disk.create_dir_all("d/e").expect("mkdir");
        disk.write_atomically("d/x", b"1").expect("write");
        disk.write_atomically("d/y.draft", b"2").expect("write");
        disk.rename("d/y.draft", "d/x").expect("rename");
        assert_eq!(disk.list("d").expect("list"), ["e", "x"]);
        assert_eq!(disk.read("d/x").expect("read"), b"2");
        assert!(disk.exists("d/e").expect("exists") && !disk.exists("d/y").expect("exists"));
        assert!(disk.list("nowhere").is_err());
    }
}
