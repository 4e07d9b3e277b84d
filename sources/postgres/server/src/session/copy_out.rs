//! Streams the data of a `COPY … TO STDOUT`.

use bytes::Bytes;
use futures::Stream;
use holdfast_types::{ErrorCode, Fault};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;
use tokio_postgres::CopyOutStream;

use super::block_queue::BlockReader;
use super::{Canceller, StatementGuard, fault};

/// A stream of chunks as the server sends them. A `COPY` of rows has one row per chunk. The header
/// comes with the first chunk, and the trailer is the last chunk. With
/// [`super::Session::copy_out_blocks`], a chunk contains many rows.
///
/// Dropping the stream early cancels the statement. The session must outlive the stream.
pub struct CopyOut {
    stream: Pin<Box<CopyOutStream>>,
    /// The source of the rows, if they bypass the stream.
    block_queue: Option<BlockReader>,
    running: Option<StatementGuard>,
    canceller: Canceller,
    /// The timer that runs while no data arrives.
    stall: Option<Pin<Box<Sleep>>>,
    stall_deadline: Duration,
    /// The connection's received byte count when the stall began.
    received: u64,
}

impl CopyOut {
    pub(super) fn new(
        stream: CopyOutStream,
        block_queue: Option<BlockReader>,
        running: StatementGuard,
        canceller: Canceller,
        stall_deadline: Duration,
    ) -> Self {
        Self {
            stream: Box::pin(stream),
            block_queue,
            running: Some(running),
            canceller,
            stall: None,
            stall_deadline,
            received: 0,
        }
    }
}

impl Stream for CopyOut {
    type Item = Result<Bytes, Fault>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.running.is_none() {
            return Poll::Ready(None);
        }
        match self
            .block_queue
            .as_mut()
            .map(|block_queue| block_queue.poll_next(context))
        {
            Some(Poll::Ready(Some(rows))) => {
                self.stall = None;
                return Poll::Ready(Some(Ok(rows)));
            }
            Some(Poll::Pending) => return self.wait(context),
            // The stream reports how the copy ended.
            Some(Poll::Ready(None)) | None => {}
        }
        let next = match self.stream.as_mut().poll_next(context) {
            Poll::Ready(next) => next,
            Poll::Pending => return self.wait(context),
        };
        self.stall = None;
        if !matches!(next, Some(Ok(_)))
            && let Some(running) = self.running.take()
        {
            running.ended();
        }
        Poll::Ready(next.map(|chunk| chunk.map_err(|error| fault(&error))))
    }
}

impl CopyOut {
    /// Waits for more data, until the stall deadline.
    fn wait(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Fault>>> {
        let deadline = self.stall_deadline;
        loop {
            let received = self.block_queue.as_ref().map_or(0, BlockReader::received);
            if self.stall.is_none() {
                self.received = received;
            }
            let stall = self
                .stall
                .get_or_insert_with(|| Box::pin(tokio::time::sleep(deadline)));
            if stall.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            self.stall = None;
            // A block may fill slowly, so the copy has stalled only if nothing at all was received.
            if received == self.received {
                break;
            }
        }
        Poll::Ready(Some(Err(Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("the server sent nothing for {deadline:?}"),
        ))))
    }
}

impl Drop for CopyOut {
    fn drop(&mut self) {
        if self.running.is_some() {
            self.canceller.cancel_in_background();
        }
    }
}

impl fmt::Debug for CopyOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyOut")
            .field("ended", &self.running.is_none())
            .finish_non_exhaustive()
    }
}
