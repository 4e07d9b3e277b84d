//! openraft's log storage.
//!
//! # Purpose
//! Stores one node's log entries, vote and marks, using [`LogEngine`] (the file) and [`Tail`] (the
//! in-memory state).
//!
//! # Invariants
//! The log has no gap. [`Tail`] matches the file as it will be once every queued write is done. An
//! entry is served only if its checksum and index are correct.
//!
//! # Concurrency
//! openraft writes from one task, while replication and the state machine read concurrently. Writes
//! are queued in order, and the [`LogWriter`]'s task makes them durable in groups.
//!
//! # Crash consistency
//! A vote is durable before `save_vote` returns, and an entry before its callback is called. Each
//! group is atomic. A crash may lose a purge or truncation. That is safe, because nothing queued
//! after it was acknowledged either.

use futures::{Stream, StreamExt, stream};
use holdfast_env::Env;
use holdfast_types::Fault;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use crate::config::{LogSyncs, MAX_APPEND_SIZE};
use crate::log_engine::{LogEngine, LogWrite, SnapshotPointer, encode_entry, missing};
use crate::log_tail::Tail;
use crate::log_writer::LogWriter;
use crate::type_config::{Entry, LogId, TypeConfig, Vote};

/// The log's file in a node's directory.
const FILE: &str = "raft.redb";

/// The maximum number of attempts at a read while the log changes concurrently.
const READ_ATTEMPTS: usize = 4;

/// Reads the log. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct RaftLogEntries {
    engine: Arc<LogEngine>,
    tail: Arc<Mutex<Tail>>,
    env: Env,
}

/// Writes the log.
#[derive(Debug)]
pub(crate) struct LogStore {
    reader: RaftLogEntries,
    writer: LogWriter,
    /// The sequence number of the last append, from 1.
    sequence: u64,
}

impl LogStore {
    /// Opens the log in a directory, checking every record.
    ///
    /// # Errors
    /// `Corrupted`, with the location of the damage.
    pub(crate) async fn open(
        env: &Env,
        data_dir: &str,
        cache: usize,
        syncs: LogSyncs,
    ) -> Result<(Self, Option<SnapshotPointer>), Fault> {
        let path = format!("{data_dir}/{FILE}");
        let disk = Arc::clone(&env.disk);
        let (engine, loaded) = env
            .blocking(move || LogEngine::open(disk.as_ref(), &path, cache, syncs))
            .await?;
        let pointer = loaded.pointer.clone();
        let tail = Arc::new(Mutex::new(Tail::resume(&loaded)));
        let engine = Arc::new(engine);
        let writer = LogWriter::start(Arc::clone(&engine), Arc::clone(&tail), env.clone());
        let reader = RaftLogEntries {
            engine,
            tail,
            env: env.clone(),
        };
        let store = Self {
            reader,
            writer,
            sequence: 0,
        };
        Ok((store, pointer))
    }

    /// Returns the write queue, which the snapshot store shares.
    pub(crate) fn writer(&self) -> LogWriter {
        self.writer.clone()
    }

    /// Returns a reader, which also tracks the log's size.
    pub(crate) fn reader(&self) -> RaftLogEntries {
        self.reader.clone()
    }
}

impl RaftLogEntries {
    /// Returns the bytes of entries appended since the last snapshot.
    pub(crate) fn bytes_since_snapshot(&self) -> u64 {
        self.tail().bytes_since_snapshot
    }

    /// Resets that byte count after a snapshot.
    pub(crate) fn snapshot_made(&self) {
        self.tail().bytes_since_snapshot = 0;
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    /// Reads the log's entries in `[start, end)`, at most `limit` bytes unless the first entry
    /// alone is larger.
    async fn read(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let mut lost = start;
        for _ in 0..READ_ATTEMPTS {
            let plan = self.tail().plan(start, end, limit);
            if plan.from_disk == 0 {
                return Ok(plan.from_memory);
            }
            let engine = Arc::clone(&self.engine);
            let first = plan.start;
            let count = plan.from_disk;
            let mut entries = self
                .env
                .blocking(move || engine.read(first, count, limit))
                .await?;
            let complete = entries.len() as u64 == count;
            if complete && limit == usize::MAX {
                entries.extend(plan.from_memory);
            }
            if complete || (limit != usize::MAX && !entries.is_empty()) {
                return Ok(entries);
            }
            // Either the log was cut during this read, which the next plan will reflect, or an
            // entry is missing.
            lost = first + entries.len() as u64;
        }
        Err(missing(self.engine.path(), lost))
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for RaftLogEntries {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX).await
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // Read in pieces, because after a restart the whole log may need to be applied.
        let (start, end) = bounds(&range);
        let reader = self.clone();
        stream::unfold(Some(start), move |next| {
            let reader = reader.clone();
            async move {
                let start = next.filter(|start| *start < end)?;
                match reader.read(start, end, MAX_APPEND_SIZE).await {
                    Ok(entries) => {
                        let next = entries.last().map(|entry| entry.log_id.index + 1);
                        Some((entries.into_iter().map(Ok).collect::<Vec<_>>(), next))
                    }
                    Err(error) => Some((vec![Err(error)], None)),
                }
            }
        })
        .flat_map(stream::iter)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, MAX_APPEND_SIZE).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.tail().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = RaftLogEntries;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let tail = self.reader.tail();
        Ok(LogState {
            last_purged_log_id: tail.purged,
            last_log_id: tail.last,
        })
    }

    async fn get_log_reader(&mut self) -> RaftLogEntries {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.writer.write(LogWrite::Vote(*vote)).await?;
        self.reader.tail().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.reader.tail().committed = committed;
        self.writer.queue(LogWrite::Committed(committed)).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.reader.tail().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.sequence += 1;
        let mut records = Vec::new();
        {
            let mut tail = self.reader.tail();
            for entry in entries {
                let (index, record) = encode_entry(&entry)?;
                tail.push(entry, record.len(), self.sequence);
                records.push((index, record));
            }
        }
        self.writer.append(records, self.sequence, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.reader.tail().truncate_after(last);
        let next = last.map_or(0, |id| id.index + 1);
        self.writer.queue(LogWrite::Truncate(next)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.reader.tail().purge(upto);
        self.writer.queue(LogWrite::Purge(upto)).await
    }
}
