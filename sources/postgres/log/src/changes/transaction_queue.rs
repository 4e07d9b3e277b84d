//! Holds the messages of a transaction back until its commit is known, in bounded memory.

use bytes::{Bytes, BytesMut};
use holdfast_env::BlockFile;
use holdfast_types::Fault;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::stored_messages::{frame, unframe};
use crate::scratch_dirs::{ScratchDir, ScratchDirs, disk_fault};

/// The bytes of an open transaction that stay in memory, and that are read from its file at once.
const CHUNK_BYTES: usize = 4 << 20;

/// A queue of messages, in their stored form.
#[derive(Debug)]
pub(super) struct TransactionQueue {
    scratch_dirs: Arc<ScratchDirs>,
    /// The earlier messages of the open transaction.
    spilled: Option<Spill>,
    /// The later messages of the open transaction, which are still in memory.
    open: BytesMut,
    committed: VecDeque<QueueChunk>,
    /// The start of the committed messages.
    front: BytesMut,
}

#[derive(Debug)]
enum QueueChunk {
    Memory(BytesMut),
    File(Spill),
}

/// Messages in a file. Dropping this removes it.
#[derive(Debug)]
struct Spill {
    file: Arc<dyn BlockFile>,
    path: String,
    unread: Range<u64>,
    scratch: ScratchDir,
}

impl TransactionQueue {
    pub(super) fn new(scratch_dirs: Arc<ScratchDirs>) -> Self {
        Self {
            scratch_dirs,
            spilled: None,
            open: BytesMut::new(),
            committed: VecDeque::new(),
            front: BytesMut::new(),
        }
    }

    /// Drops all messages.
    pub(super) fn clear(&mut self) {
        *self = Self::new(Arc::clone(&self.scratch_dirs));
    }

    /// Adds a message to the open transaction.
    pub(super) fn push(&mut self, message: &[u8]) {
        frame(message, &mut self.open);
    }

    /// Releases the open transaction, between its first and its last message.
    pub(super) fn commit(&mut self, begin: &[u8], commit: &[u8]) {
        let mut start = BytesMut::new();
        frame(begin, &mut start);
        frame(commit, &mut self.open);
        self.committed.push_back(QueueChunk::Memory(start));
        self.committed
            .extend(self.spilled.take().map(QueueChunk::File));
        self.committed
            .push_back(QueueChunk::Memory(std::mem::take(&mut self.open)));
    }

    /// Moves the open transaction to a file, if it has become large.
    pub(super) async fn bound_memory(&mut self) -> Result<(), Fault> {
        if self.open.len() < CHUNK_BYTES {
            return Ok(());
        }
        let spill = match &mut self.spilled {
            Some(spill) => spill,
            none => none.insert(Spill::create(self.scratch_dirs.take().await?).await?),
        };
        spill.append(std::mem::take(&mut self.open)).await
    }

    /// Returns the next message of a committed transaction, if there is one.
    pub(super) async fn pop(&mut self) -> Result<Option<Bytes>, Fault> {
        loop {
            if let Some(message) = unframe(&mut self.front) {
                return Ok(Some(message));
            }
            match self.committed.pop_front() {
                None => {
                    // It is empty, but may have the buffer of a large transaction.
                    self.front = BytesMut::new();
                    return Ok(None);
                }
                // A chunk in memory starts with a message.
                Some(QueueChunk::Memory(messages)) => self.front = messages,
                Some(QueueChunk::File(mut spill)) => {
                    self.front.extend_from_slice(&spill.read().await?);
                    if !spill.unread.is_empty() {
                        self.committed.push_front(QueueChunk::File(spill));
                    }
                }
            }
        }
    }
}

impl Spill {
    async fn create(scratch: ScratchDir) -> Result<Self, Fault> {
        let env = scratch.env().clone();
        let creating = move || {
            let path = format!("{}/messages", scratch.part("transaction")?);
            let file = scratch.env().disk.open(&path);
            Ok(Self {
                file: file.map_err(|error| disk_fault(&path, &error))?,
                path,
                unread: 0..0,
                scratch,
            })
        };
        env.blocking(creating).await
    }

    async fn append(&mut self, bytes: BytesMut) -> Result<(), Fault> {
        let file = Arc::clone(&self.file);
        let offset = self.unread.end;
        self.unread.end += bytes.len() as u64;
        let writing = self
            .scratch
            .env()
            .blocking(move || file.write_all_at(offset, &bytes));
        writing
            .await
            .map_err(|error| disk_fault(&self.path, &error))
    }

    async fn read(&mut self) -> Result<Vec<u8>, Fault> {
        let file = Arc::clone(&self.file);
        let offset = self.unread.start;
        let left = usize::try_from(self.unread.end - offset).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(CHUNK_BYTES)];
        self.unread.start += bytes.len() as u64;
        let reading = move || file.read_exact_at(offset, &mut bytes).map(|()| bytes);
        let read = self.scratch.env().blocking(reading).await;
        read.map_err(|error| disk_fault(&self.path, &error))
    }
}

impl Drop for Spill {
    fn drop(&mut self) {
        // If this fails, the file is overwritten, or removed when the process starts again.
        let _ = self.scratch.env().disk.remove(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::Env;

    #[tokio::test]
    async fn a_large_transaction_leaves_no_buffer_behind() {
        let mut queue = TransactionQueue::new(ScratchDirs::new(Env::system(), "unused"));
        queue.push(&vec![0; CHUNK_BYTES / 2]);
        queue.commit(b"B", b"C");
        let mut messages = 0;
        while queue.pop().await.expect("it is in memory").is_some() {
            messages += 1;
        }
        assert_eq!(messages, 3);
        assert!(!queue.open.try_reclaim(1) && !queue.front.try_reclaim(1));
    }
}
