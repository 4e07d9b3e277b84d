//! The real environment. This is the only library file in the workspace that may use the banned
//! calls.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this module wraps the banned calls"
)]

use async_trait::async_trait;
use holdfast_types::Timestamp;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::{BlockFile, Clock, Compute, Connection, Disk, Entropy, Listener, Net};

/// The machine's clocks.
#[derive(Debug)]
pub struct SystemClock {
    started: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic reading starts at zero.
    #[must_use]
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Timestamp::from_micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }
}

/// The operating system's randomness.
#[derive(Debug)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, buffer: &mut [u8]) {
        rand::Rng::fill_bytes(&mut rand::rng(), buffer);
    }
}

/// Tokio's pool of blocking threads.
#[derive(Debug)]
pub struct SystemCompute;

impl Compute for SystemCompute {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        // The task is not awaited: `Env::blocking` waits for the result that `work` sends.
        drop(tokio::task::spawn_blocking(work));
    }
}

/// The machine's network.
#[derive(Debug)]
pub struct SystemNet;

#[async_trait]
impl Net for SystemNet {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let socket = tokio::net::TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Connection::new(Box::new(socket), address.to_owned()))
    }

    async fn connect_local(&self, path: &str) -> io::Result<Connection> {
        let socket = tokio::net::UnixStream::connect(path).await?;
        Ok(Connection::new(Box::new(socket), path.to_owned()))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        raise_descriptor_limit();
        let listener = tokio::net::TcpListener::bind(address).await?;
        Ok(Box::new(SystemListener {
            address: listener.local_addr()?.to_string(),
            listener,
        }))
    }
}

/// A listener uses at most 1/N of the process's file descriptors. A process stops if it cannot open
/// its own files, and remote clients must not be able to cause that.
const LISTENER_SHARE: u64 = 3;

/// Raises the limit on open files to the hard limit, because shells and service managers set a low
/// one.
fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // On failure the limit is unchanged. A listener's share is computed from the actual limit.
        let _ = setrlimit(Resource::Nofile, limit);
    }
}

#[derive(Debug)]
struct SystemListener {
    listener: tokio::net::TcpListener,
    address: String,
}

#[async_trait]
impl Listener for SystemListener {
    fn local_address(&self) -> String {
        self.address.clone()
    }

    fn most_connections(&self) -> usize {
        let limit = getrlimit(Resource::Nofile).current;
        limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit / LISTENER_SHARE).unwrap_or(usize::MAX)
        })
    }

    async fn accept(&mut self) -> io::Result<Connection> {
        let (socket, peer) = self.listener.accept().await?;
        socket.set_nodelay(true)?;
        Ok(Connection::new(Box::new(socket), peer.to_string()))
    }
}

/// The machine's file system.
#[derive(Debug)]
pub struct SystemDisk;

/// The permissions of a new file: others cannot read it.
const FILE_MODE: u32 = 0o600;
/// The permissions of a new directory: others cannot read it.
const DIRECTORY_MODE: u32 = 0o700;

#[derive(Debug)]
struct SystemFile(fs::File);

impl BlockFile for SystemFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

/// Syncs a file's directory, to make changes to its entries durable.
fn sync_parent(path: &str) -> io::Result<()> {
    match Path::new(path).parent() {
        Some(parent) if !parent.as_os_str().is_empty() => fs::File::open(parent)?.sync_all(),
        _ => fs::File::open(".")?.sync_all(),
    }
}

/// See [`Disk::resolve`]. `path` is absolute and has no trailing slash.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let exists = |ancestor: &&Path| fs::symlink_metadata(ancestor).is_ok();
    let existing = path.ancestors().find(exists).unwrap_or(path);
    let missing = path.strip_prefix(existing).map_err(io::Error::other)?;
    if missing.iter().any(|name| name == "..") {
        return Err(io::ErrorKind::NotFound.into());
    }
    let mut resolved = fs::canonicalize(existing)?;
    resolved.extend(missing);
    Ok(resolved)
}

/// The size limit of the files that [`Disk::read`] reads whole.
const MAX_SMALL_FILE_BYTES: u64 = 16 << 20;

/// Reads a whole file of the real disk. It may be endless, like a device or a pipe.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] if it has more than `limit` bytes, or the error of reading it.
pub fn read_at_most(path: &str, limit: u64) -> io::Result<Vec<u8>> {
    let file = fs::File::open(path)?;
    // A buffer that grows would leave copies of a secret behind.
    let length = file.metadata()?.len().min(limit).saturating_add(1);
    let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or_default());
    io::Read::read_to_end(
        &mut io::Read::take(file, limit.saturating_add(1)),
        &mut bytes,
    )?;
    if bytes.len() as u64 > limit {
        let message = format!("it is longer than {limit} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

impl Disk for SystemDisk {
    fn open(&self, path: &str) -> io::Result<Arc<dyn BlockFile>> {
        let is_new = !Path::new(path).exists();
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)?;
        file.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::WouldBlock,
                format!("{path} is in use by another process"),
            ),
            fs::TryLockError::Error(error) => error,
        })?;
        if is_new {
            sync_parent(path)?;
        }
        Ok(Arc::new(SystemFile(file)))
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        Path::new(path).try_exists()
    }

    fn resolve(&self, path: &str) -> io::Result<String> {
        let path: PathBuf = std::path::absolute(path)?.components().collect();
        let resolved = resolve(&path)?.into_os_string().into_string();
        resolved.map_err(|_| io::ErrorKind::InvalidFilename.into())
    }

    fn create_dir_all(&self, path: &str) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path)
    }

    fn create_shared_dir_all(&self, path: &str) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let mut names = fs::read_dir(path)?
            .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        read_at_most(path, MAX_SMALL_FILE_BYTES)
    }

    fn write_atomically(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let draft = format!("{path}.draft");
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(FILE_MODE)
            .open(&draft)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        sync_parent(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(from, to)?;
        sync_parent(to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn available(&self, path: &str) -> io::Result<u64> {
        rustix::fs::statvfs(path)
            .map(|stat| stat.f_bavail.saturating_mul(stat.f_frsize))
            .map_err(io::Error::from)
    }
}
