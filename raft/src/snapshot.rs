//! Snapshot files, named `snapshot-<term>-<index>`. A pointer in the Raft log's file refers to the
//! current one.
//!
//! # Invariants
//! The pointer refers to a complete file and holds its digest. Every read of a snapshot comes with
//! that digest.
//!
//! # Concurrency
//! Only one snapshot is created, installed or received at a time. Any number may be read.
//!
//! # Crash consistency
//! The file is durable under its name before the pointer refers to it, and older files are removed
//! after that. The next start removes any files that a crash left behind.

use holdfast_env::{BlockFile, Env};
use holdfast_types::{Digest, Hasher};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::config::SNAPSHOT_CHUNK_SIZE;
use crate::log_engine::{LogWrite, SnapshotPointer};
use crate::log_store::RaftLogEntries;
use crate::log_writer::LogWriter;
use crate::machine::{Encoder, SnapshotHeader};
use crate::record;
use crate::type_config::SnapshotMeta;

const PREFIX: &str = "snapshot-";

/// The file name prefix of a snapshot that is being received.
const INCOMING: &str = "snapshot-incoming-";

/// First bytes of a snapshot file.
const MAGIC: &[u8; 8] = b"HFSNAP01";

/// A complete, open snapshot file, which openraft passes around. It stays readable after a newer
/// one replaces it.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) pointer: SnapshotPointer,
    /// Opened once, because opening takes a lock.
    file: Arc<dyn BlockFile>,
    /// Protects a received snapshot's file from clean-up until it is renamed.
    draft: Option<Arc<DraftFile>>,
}

/// The name of a file that is in use, although no pointer refers to it.
#[derive(Debug)]
struct DraftFile {
    name: String,
    in_use: Arc<Mutex<BTreeSet<String>>>,
}

impl Drop for DraftFile {
    fn drop(&mut self) {
        lock(&self.in_use).remove(&self.name);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The snapshots in one node's directory.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    env: Env,
    data_dir: String,
    writer: LogWriter,
    log: RaftLogEntries,
    current: Mutex<Option<(SnapshotMeta, SnapshotFile)>>,
    /// Held while the current snapshot is being replaced.
    turn: tokio::sync::Mutex<()>,
    /// Files that are being received.
    drafts: Arc<Mutex<BTreeSet<String>>>,
    received: AtomicU64,
}

impl SnapshotStore {
    pub(crate) fn new(env: &Env, data_dir: &str, writer: LogWriter, log: RaftLogEntries) -> Self {
        Self {
            env: env.clone(),
            data_dir: data_dir.to_owned(),
            writer,
            log,
            current: Mutex::new(None),
            turn: tokio::sync::Mutex::new(()),
            drafts: Arc::default(),
            received: AtomicU64::new(0),
        }
    }

    /// Returns the current snapshot.
    pub(crate) fn current(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        lock(&self.current).clone()
    }

    /// Closes the current snapshot's file.
    pub(crate) fn close(&self) {
        *lock(&self.current) = None;
    }

    /// Reads a whole snapshot, checking its digest.
    pub(crate) async fn load(&self, file: &SnapshotFile) -> io::Result<(SnapshotHeader, Vec<u8>)> {
        let path = self.path(&file.pointer.name);
        let file = file.clone();
        self.env
            .blocking(move || {
                let bytes = read_verified(file.file.as_ref(), &path, &file.pointer)?;
                decode(&path, bytes)
            })
            .await
    }

    /// Loads the pointer's snapshot at start-up, and makes it the current one.
    pub(crate) async fn resume(
        &self,
        pointer: SnapshotPointer,
    ) -> io::Result<(SnapshotHeader, Vec<u8>)> {
        let path = self.path(&pointer.name);
        let disk = Arc::clone(&self.env.disk);
        let exists = self
            .env
            .blocking(move || {
                if disk.exists(&path)? {
                    disk.open(&path).map(Some)
                } else {
                    Ok(None)
                }
            })
            .await?;
        let Some(file) = exists else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file is missing",
            ));
        };
        let file = SnapshotFile {
            pointer,
            file,
            draft: None,
        };
        let (header, state) = self.load(&file).await?;
        self.remove_others(&file.pointer.name).await;
        self.set_current(&header, file);
        Ok((header, state))
    }

    /// Writes a new snapshot and makes it current, unless the current one is at least as new.
    /// Returns the current one.
    pub(crate) async fn create(
        &self,
        header: &SnapshotHeader,
        encoder: Encoder,
    ) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let _turn = self.turn.lock().await;
        if let Some((meta, current)) = self.current()
            && meta.last_log_id >= header.last
        {
            return Ok((meta, current));
        }
        let name = name_of(header);
        let path = self.path(&name);
        let disk = Arc::clone(&self.env.disk);
        let encoded = header.clone();
        let file = self
            .env
            .blocking(move || -> io::Result<SnapshotFile> {
                let bytes = encode(&encoded, &encoder)?;
                disk.write_atomically(&path, &bytes)?;
                let pointer = SnapshotPointer {
                    name,
                    length: bytes.len() as u64,
                    digest: Digest::of(&bytes),
                };
                let file = disk.open(&path)?;
                Ok(SnapshotFile {
                    pointer,
                    file,
                    draft: None,
                })
            })
            .await?;
        self.publish(header, file.clone()).await?;
        Ok((header.meta(), file))
    }

    /// Renames a received snapshot and makes it the current one.
    pub(crate) async fn adopt(
        &self,
        header: &SnapshotHeader,
        file: SnapshotFile,
    ) -> io::Result<()> {
        let _turn = self.turn.lock().await;
        let name = name_of(header);
        let from = self.path(&file.pointer.name);
        let to = self.path(&name);
        if from != to {
            let disk = Arc::clone(&self.env.disk);
            self.env.blocking(move || disk.rename(&from, &to)).await?;
        }
        let pointer = SnapshotPointer {
            name,
            ..file.pointer.clone()
        };
        let _draft = file.draft;
        let file = SnapshotFile {
            pointer,
            file: file.file,
            draft: None,
        };
        self.publish(header, file).await
    }

    /// Starts to receive a snapshot.
    pub(crate) async fn receive(&self) -> io::Result<IncomingSnapshot> {
        let number = self.received.fetch_add(1, Ordering::Relaxed);
        let name = format!("{INCOMING}{number}");
        let path = self.path(&name);
        lock(&self.drafts).insert(name.clone());
        let draft = Arc::new(DraftFile {
            name,
            in_use: Arc::clone(&self.drafts),
        });
        let disk = Arc::clone(&self.env.disk);
        let file = self
            .env
            .blocking(move || -> io::Result<Arc<dyn BlockFile>> {
                disk.remove(&path)?;
                disk.open(&path)
            })
            .await?;
        Ok(IncomingSnapshot {
            env: self.env.clone(),
            file,
            draft,
            length: 0,
            hasher: Hasher::new(),
        })
    }

    async fn publish(&self, header: &SnapshotHeader, file: SnapshotFile) -> io::Result<()> {
        let pointer = file.pointer.clone();
        self.writer
            .write(LogWrite::Pointer(pointer.clone()))
            .await?;
        self.set_current(header, file);
        self.log.snapshot_made();
        self.remove_others(&pointer.name).await;
        Ok(())
    }

    fn set_current(&self, header: &SnapshotHeader, file: SnapshotFile) {
        *lock(&self.current) = Some((header.meta(), file));
    }

    /// Removes every snapshot except `keep`. A failure only wastes space until the next call.
    async fn remove_others(&self, keep: &str) {
        let keep = keep.to_owned();
        let data_dir = self.data_dir.clone();
        let disk = Arc::clone(&self.env.disk);
        let drafts = Arc::clone(&self.drafts);
        let removed = self
            .env
            .blocking(move || -> io::Result<()> {
                for name in disk.list(&data_dir)? {
                    let in_use = name == keep || lock(&drafts).contains(&name);
                    if name.starts_with(PREFIX) && !in_use {
                        disk.remove(&format!("{data_dir}/{name}"))?;
                    }
                }
                Ok(())
            })
            .await;
        if let Err(error) = removed {
            tracing::warn!(dir = self.data_dir, %error, "cannot remove old raft snapshots");
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.data_dir)
    }
}

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    env: Env,
    file: Arc<dyn BlockFile>,
    draft: Arc<DraftFile>,
    length: u64,
    hasher: Hasher,
}

impl IncomingSnapshot {
    /// Returns the bytes received so far.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Appends the next bytes.
    pub(crate) async fn write(&mut self, bytes: bytes::Bytes) -> io::Result<()> {
        self.hasher.update(&bytes);
        let file = Arc::clone(&self.file);
        let offset = self.length;
        self.length += bytes.len() as u64;
        self.env
            .blocking(move || file.write_all_at(offset, &bytes))
            .await
    }

    /// Makes the file durable.
    pub(crate) async fn finish(self) -> io::Result<SnapshotFile> {
        let file = Arc::clone(&self.file);
        self.env.blocking(move || file.sync()).await?;
        Ok(SnapshotFile {
            pointer: SnapshotPointer {
                name: self.draft.name.clone(),
                length: self.length,
                digest: self.hasher.finish(),
            },
            file: self.file,
            draft: Some(self.draft),
        })
    }
}

impl SnapshotFile {
    /// Reads the chunk at an offset; empty at the end.
    pub(crate) async fn chunk(&self, env: &Env, offset: u64) -> io::Result<bytes::Bytes> {
        let rest = self.pointer.length.saturating_sub(offset);
        let length =
            usize::try_from(rest).map_or(SNAPSHOT_CHUNK_SIZE, |rest| rest.min(SNAPSHOT_CHUNK_SIZE));
        let file = Arc::clone(&self.file);
        env.blocking(move || {
            let mut chunk = vec![0; length];
            file.read_exact_at(offset, &mut chunk)?;
            Ok(chunk.into())
        })
        .await
    }
}

fn name_of(header: &SnapshotHeader) -> String {
    match header.last {
        Some(id) => format!("{PREFIX}{:020}-{:020}", id.leader_id.term, id.index),
        None => format!("{PREFIX}empty"),
    }
}

fn encode(header: &SnapshotHeader, encoder: &Encoder) -> io::Result<Vec<u8>> {
    let header = record::encode(MAGIC, header)?;
    let length = u32::try_from(header.len()).map_err(io::Error::other)?;
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&header);
    encoder(&mut bytes)?;
    Ok(bytes)
}

/// Splits a snapshot into header and state, without allocating a copy of the state.
fn decode(path: &str, mut bytes: Vec<u8>) -> io::Result<(SnapshotHeader, Vec<u8>)> {
    let damaged = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{path} is not a raft snapshot that this release can read"),
        )
    };
    let rest = bytes.strip_prefix(MAGIC).ok_or_else(damaged)?;
    let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(damaged)?;
    let length = u32::from_le_bytes(*length) as usize;
    let header = rest.get(..length).ok_or_else(damaged)?;
    let header = record::decode(MAGIC, header, || format!("the header of {path}"))?;
    bytes.drain(..MAGIC.len() + 4 + length);
    Ok((header, bytes))
}

fn read_verified(
    file: &dyn BlockFile,
    path: &str,
    pointer: &SnapshotPointer,
) -> io::Result<Vec<u8>> {
    let damaged = |how: String| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{path} is damaged: {how}"),
        )
    };
    let found = file.len()?;
    if found != pointer.length {
        return Err(damaged(format!(
            "it has {found} bytes instead of {}",
            pointer.length
        )));
    }
    let length = usize::try_from(found).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    let mut offset = 0;
    for chunk in bytes.chunks_mut(SNAPSHOT_CHUNK_SIZE) {
        file.read_exact_at(offset, chunk)?;
        offset += chunk.len() as u64;
    }
    if Digest::of(&bytes) == pointer.digest {
        Ok(bytes)
    } else {
        Err(damaged("its digest does not match".to_owned()))
    }
}
