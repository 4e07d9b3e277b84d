//! Diverts the rows of a `COPY … TO STDOUT` before tokio-postgres sees them. It would build a
//! message for each row, which costs more than the row itself. Everything else passes through, so
//! tokio-postgres still handles logins, errors, cancellation and the end of the statement.
//!
//! # Concurrency
//! The connection's driver fills the queue ([`RowSplitter`]), and the reader of the copy drains it
//! ([`BlockReader`]). A full queue blocks the driver, and therefore the server.
//!
//! # Memory
//! [`QUEUE`] bytes, plus the block being filled, plus one message (one row).

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use postgres_protocol::message::backend::{
    BACKEND_KEY_DATA_TAG, COPY_DATA_TAG, COPY_DONE_TAG, ERROR_RESPONSE_TAG, Header,
    READY_FOR_QUERY_TAG,
};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::io::ReadBuf;

/// The size of a block of rows, in bytes.
const BLOCK: usize = 1 << 20;

/// The queue's capacity in bytes. The server can send this much while earlier rows are being
/// packed.
const QUEUE: usize = 4 << 20;

/// The read size in bytes while rows arrive. The next constant applies otherwise.
const READ_ROWS: usize = 128 << 10;
const READ: usize = 8 << 10;

/// The maximum size of a row message. PostgreSQL sends each row as one message of at most 1 GiB.
const MAX_MESSAGE: usize = (1 << 30) + (1 << 16);

/// The size of a message's tag and length, in bytes.
const HEADER: usize = 5;

/// The destination of incoming rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum RowRoute {
    /// Pass them through as messages.
    #[default]
    Through,
    /// Add them to the queue.
    Queue,
    /// Discard them, because their reader is gone.
    Nowhere,
}

/// The state behind [`BlockQueue`].
#[derive(Debug, Default)]
struct QueueState {
    mode: RowRoute,
    queue: VecDeque<Bytes>,
    queued: usize,
    /// The total bytes received, whatever their destination.
    received: u64,
    reader: Option<Waker>,
    driver: Option<Waker>,
    /// The transaction status that the server last reported. An error makes it unknown.
    status: Option<u8>,
    /// The beginning of the key that the server sent at login, which is a pid.
    backend_key: Vec<u8>,
}

/// The `ReadyForQuery` status that means no transaction is open.
const IDLE: u8 = b'I';
/// The status of an open transaction that has not failed.
const IN_TRANSACTION: u8 = b'T';

const PID_BYTES: usize = 4;

/// One connection's queue of `COPY` rows, between its driver and their reader.
#[derive(Debug, Clone, Default)]
pub(super) struct BlockQueue(Arc<Mutex<QueueState>>);

impl BlockQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.0.lock()
    }

    /// Diverts the rows of the next `COPY` until it ends. Call this before sending the statement.
    pub(super) fn open(&self) -> BlockReader {
        let mut state = self.lock();
        state.mode = RowRoute::Queue;
        state.queue.clear();
        state.queued = 0;
        BlockReader(self.clone())
    }

    /// Returns whether no transaction was open at the end of the last statement.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().status == Some(IDLE)
    }

    /// Returns whether a usable transaction was open at the end of the last statement.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.lock().status == Some(IN_TRANSACTION)
    }

    /// Returns the pid that the server sent at login. A pooler invents one.
    pub(super) fn announced_pid(&self) -> Option<i32> {
        let pid = *self.lock().backend_key.first_chunk()?;
        Some(i32::from_be_bytes(pid))
    }

    /// Records a piece of the body of a message that describes the session.
    fn observe(&self, tag: u8, piece: &[u8]) {
        match tag {
            READY_FOR_QUERY_TAG => self.lock().status = piece.first().copied(),
            BACKEND_KEY_DATA_TAG => {
                let key = &mut self.lock().backend_key;
                key.extend(piece.iter().take(PID_BYTES));
                key.truncate(PID_BYTES);
            }
            _ => {}
        }
    }

    /// Signals that no more rows will arrive.
    fn end(&self) {
        let mut state = self.lock();
        state.mode = RowRoute::Through;
        if let Some(waker) = state.reader.take() {
            waker.wake();
        }
    }
}

/// The rows of one `COPY`, in blocks of whole messages.
#[derive(Debug)]
pub(super) struct BlockReader(BlockQueue);

impl BlockReader {
    /// Polls for the next block. After `None`, the end of the underlying stream gives the outcome.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let mut state = self.0.lock();
        if let Some(block) = state.queue.pop_front() {
            state.queued = state.queued.saturating_sub(block.len());
            if state.queued < QUEUE
                && let Some(waker) = state.driver.take()
            {
                waker.wake();
            }
            return Poll::Ready(Some(block));
        }
        if state.mode == RowRoute::Through {
            return Poll::Ready(None);
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// Returns the bytes that the connection has received so far. The count grows even while a
    /// block is being filled.
    pub(super) fn received(&self) -> u64 {
        self.0.lock().received
    }
}

impl Drop for BlockReader {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.queue.clear();
        state.queued = 0;
        if state.mode == RowRoute::Queue {
            state.mode = RowRoute::Nowhere;
        }
        if let Some(waker) = state.driver.take() {
            waker.wake();
        }
    }
}

/// Separates rows from the server's other messages.
#[derive(Debug)]
pub(super) struct RowSplitter {
    block_queue: BlockQueue,
    input: Box<[u8]>,
    start: usize,
    end: usize,
    /// The remaining bytes of the current message. The next field is their destination.
    left: usize,
    to: RowRoute,
    /// The current message's tag.
    tag: u8,
    /// The last observed destination of rows.
    rows_to: RowRoute,
    through: BytesMut,
    block: BytesMut,
    /// Whether the queue was full at the last check.
    is_full: bool,
}

impl RowSplitter {
    pub(super) fn new() -> Self {
        Self {
            block_queue: BlockQueue::default(),
            input: Box::default(),
            start: 0,
            end: 0,
            left: 0,
            to: RowRoute::Through,
            tag: 0,
            rows_to: RowRoute::Through,
            through: BytesMut::new(),
            block: BytesMut::new(),
            is_full: false,
        }
    }

    pub(super) fn block_queue(&self) -> BlockQueue {
        self.block_queue.clone()
    }

    /// Copies pass-through bytes into `buffer`. Returns `false` if there are none.
    pub(super) fn give(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let length = self.through.len().min(buffer.remaining());
        if length == 0 {
            return false;
        }
        buffer.put_slice(&self.through.split_to(length));
        true
    }

    /// Returns the buffer for the next bytes from the server.
    pub(super) fn room(&mut self) -> &mut [u8] {
        let read_size = match self.block_queue.lock().mode {
            RowRoute::Through => READ,
            RowRoute::Queue | RowRoute::Nowhere => READ_ROWS,
        };
        // The remainder is shorter than a header, because anything longer was already split.
        self.input.copy_within(self.start..self.end, 0);
        self.end = self.end.saturating_sub(self.start);
        self.start = 0;
        if self.input.len() < read_size {
            let mut larger = vec![0; read_size];
            for (to, from) in larger.iter_mut().zip(&self.input) {
                *to = *from;
            }
            self.input = larger.into_boxed_slice();
        }
        self.input.get_mut(self.end..).unwrap_or_default()
    }

    /// Records that `length` bytes were read into [`RowSplitter::room`]. Zero means the connection has
    /// ended.
    pub(super) fn came(&mut self, length: usize) {
        self.end = self.end.saturating_add(length).min(self.input.len());
        match length {
            0 => self.over(),
            _ => self.block_queue.lock().received += length as u64,
        }
    }

    /// Flushes the current block and ends the stream of rows.
    pub(super) fn over(&mut self) {
        self.flush();
        self.block_queue.end();
        self.rows_to = RowRoute::Through;
    }

    /// Splits the received bytes. Returns `Pending` while the queue is full.
    ///
    /// # Errors
    /// `InvalidData` if the bytes violate the protocol, or a row is too long.
    pub(super) fn split(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.rows_to = self.block_queue.lock().mode;
        loop {
            if self.left == 0 && self.rows_to == RowRoute::Queue && !self.is_full {
                self.take_rows();
            }
            let input = self.input.get(self.start..self.end).unwrap_or_default();
            if self.left > 0 {
                if input.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                let piece = input.get(..self.left).unwrap_or(input);
                self.block_queue.observe(self.tag, piece);
                match self.to {
                    RowRoute::Through => self.through.extend_from_slice(piece),
                    RowRoute::Queue => self.block.extend_from_slice(piece),
                    RowRoute::Nowhere => {}
                }
                self.start += piece.len();
                self.left -= piece.len();
                continue;
            }
            let header = match Header::parse(input) {
                Ok(Some(header)) => header,
                Ok(None) => return Poll::Ready(Ok(())),
                Err(error) => return Poll::Ready(Err(error)),
            };
            if self.is_full && !self.has_queue_space(context) {
                return Poll::Pending;
            }
            if let Err(error) = self.begin(header) {
                return Poll::Ready(Err(error));
            }
        }
    }

    /// Takes the complete rows that fit into the block. This fast path covers most rows.
    fn take_rows(&mut self) {
        let mut rest = self.input.get(self.start..self.end).unwrap_or_default();
        while let Some((&[COPY_DATA_TAG, ref length @ ..], after)) =
            rest.split_first_chunk::<HEADER>()
        {
            let length = u32::from_be_bytes(*length) as usize;
            let body = length
                .checked_sub(4)
                .and_then(|body| after.split_at_checked(body));
            let Some((row, next)) = body else {
                break;
            };
            if row.len() > self.block.capacity() - self.block.len() {
                break;
            }
            self.block.extend_from_slice(row);
            rest = next;
        }
        self.start = self.end - rest.len();
    }

    /// Begins a message.
    fn begin(&mut self, header: Header) -> io::Result<()> {
        let length = usize::try_from(header.len()).unwrap_or_default();
        let body = length.saturating_sub(4);
        self.tag = header.tag();
        if header.tag() == ERROR_RESPONSE_TAG {
            // The caller sees the error before the server reports whether a transaction remains
            // open.
            self.block_queue.lock().status = None;
        }
        self.to = match header.tag() {
            COPY_DATA_TAG => self.rows_to,
            COPY_DONE_TAG | ERROR_RESPONSE_TAG if self.rows_to != RowRoute::Through => {
                self.over();
                RowRoute::Through
            }
            _ => RowRoute::Through,
        };
        match self.to {
            RowRoute::Through => {
                let header = self.input.get(self.start..).unwrap_or_default();
                let header = header.get(..HEADER).unwrap_or(header);
                self.through.extend_from_slice(header);
            }
            RowRoute::Queue if body > MAX_MESSAGE => {
                let error = "the server sent a row that exceeds the size limit";
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            RowRoute::Queue if self.block.capacity() - self.block.len() < body => {
                self.flush();
                self.block.reserve(body.max(BLOCK));
            }
            RowRoute::Queue | RowRoute::Nowhere => {}
        }
        self.start += HEADER;
        self.left = body;
        Ok(())
    }

    /// Returns whether the queue has space. If not, the reader wakes the driver when it does.
    fn has_queue_space(&mut self, context: &mut Context<'_>) -> bool {
        let mut state = self.block_queue.lock();
        self.is_full = state.queued >= QUEUE && state.mode == RowRoute::Queue;
        if self.is_full {
            state.driver = Some(context.waker().clone());
        }
        !self.is_full
    }

    /// Passes the block to the reader.
    fn flush(&mut self) {
        let block = std::mem::take(&mut self.block).freeze();
        let mut state = self.block_queue.lock();
        if block.is_empty() || state.mode != RowRoute::Queue {
            return;
        }
        state.queued += block.len();
        self.is_full = state.queued >= QUEUE;
        state.queue.push_back(block);
        if let Some(waker) = state.reader.take() {
            waker.wake();
        }
    }
}

impl Drop for RowSplitter {
    /// Ends the stream of rows when the connection is dropped.
    fn drop(&mut self) {
        self.block_queue.end();
    }
}
