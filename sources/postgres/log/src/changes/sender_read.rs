//! Reads a window from a WAL sender, if its changes exceed the server's `temp_file_limit`.
//!
//! A read through SQL keeps its whole result in temporary files, and no shorter window can split a
//! transaction. A WAL sender needs no such files. This read confirms no position. So it does not move
//! the slot, and the server never counts it as a synchronous standby.

use bytes::Bytes;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::replication::{LogStream, StreamEvent};
use holdfast_postgres_server::session::Session;
use holdfast_types::{ErrorCode, Fault};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Interval, MissedTickBehavior};

use super::reader::{DECODE_DEADLINE, WindowRequest};
use super::stored_messages::begun_by;

/// The number of messages that wait for the reader.
const QUEUED_MESSAGES: usize = 16;

/// The interval at which both connections show that they are alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(400);

/// The plugin's output, and its position.
type Output = (WalPosition, Bytes);

/// The output of a slot up to the end of a window. As with SQL, it starts at the slot's position.
/// With `test_decoding`, it may also have the first transaction after the window.
#[derive(Debug)]
pub(super) struct SenderRead {
    outputs: mpsc::Receiver<Output>,
    /// `None` after the end.
    relay: Option<JoinHandle<Result<(), Fault>>>,
}

impl SenderRead {
    /// Starts reading. `session` is kept alive meanwhile, because it may hold a lock for the read.
    pub(super) async fn start(session: &Session, request: &WindowRequest) -> Result<Self, Fault> {
        // The session answers only after its failed read has released the slot.
        session.send_heartbeat().await?;
        let sender = session.connect_sender().await?;
        let publication = request.publications.first().map(String::as_str);
        let starting = LogStream::start(
            sender,
            session.info(),
            &request.slot,
            publication,
            WalPosition::ZERO,
        );
        let mut ticks = tokio::time::interval(KEEP_ALIVE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let relay = WindowRelay {
            stream: starting.await?,
            session: session.share(),
            ticks,
            end: request.window.end,
            is_text: publication.is_none(),
        };
        let (queue, outputs) = mpsc::channel(QUEUED_MESSAGES);
        Ok(Self {
            outputs,
            relay: Some(tokio::spawn(relay.run(queue))),
        })
    }

    /// Returns the next output, or `None` at the end. The slot is then free.
    pub(super) async fn next(&mut self) -> Result<Option<Output>, Fault> {
        let Ok(output) = tokio::time::timeout(DECODE_DEADLINE, self.outputs.recv()).await else {
            let message = format!("the server sent no changes for {DECODE_DEADLINE:?}");
            return Err(Fault::new(ErrorCode::DeadlineExceeded, message));
        };
        if output.is_none()
            && let Some(relay) = self.relay.take()
        {
            let ended = relay.await;
            ended.map_err(|_| Fault::internal("the read of the change stream was aborted"))??;
        }
        Ok(output)
    }
}

impl Drop for SenderRead {
    fn drop(&mut self) {
        if let Some(relay) = &self.relay {
            relay.abort();
        }
    }
}

/// Passes the output on in a task of its own, so that the server hears from it while the reader
/// waits for a store.
struct WindowRelay {
    stream: LogStream,
    session: Session,
    ticks: Interval,
    end: WalPosition,
    is_text: bool,
}

impl WindowRelay {
    async fn run(mut self, queue: mpsc::Sender<Output>) -> Result<(), Fault> {
        // Both plugins begin the output of BEGIN with `B`, and that of COMMIT with `C`.
        let mut is_in_transaction = false;
        loop {
            let (position, output) = match self.receive().await? {
                StreamEvent::Message(position, output) => (position, output),
                StreamEvent::Progress(sent) | StreamEvent::Ping(sent) => {
                    if sent >= self.end && !is_in_transaction {
                        break;
                    }
                    continue;
                }
            };
            if output.starts_with(b"B") {
                if self.is_after_window(position, &output)? {
                    break;
                }
                is_in_transaction = true;
            }
            let is_commit = output.starts_with(b"C");
            self.pass_on(&queue, (position, output)).await?;
            if is_commit {
                is_in_transaction = false;
                if position >= self.end {
                    break;
                }
            }
        }
        self.stream.close().await;
        Ok(())
    }

    /// Returns whether the transaction that begins here certainly commits after the window.
    fn is_after_window(&self, position: WalPosition, begin: &Bytes) -> Result<bool, Fault> {
        if self.is_text {
            return Ok(position >= self.end);
        }
        Ok(begun_by(begin)?.is_some_and(|transaction| transaction.commit >= self.end))
    }

    async fn receive(&mut self) -> Result<StreamEvent, Fault> {
        loop {
            tokio::select! {
                biased;
                _ = self.ticks.tick() => {}
                event = self.stream.next() => return event,
            }
            self.keep_alive().await?;
        }
    }

    async fn pass_on(&mut self, queue: &mpsc::Sender<Output>, output: Output) -> Result<(), Fault> {
        let mut sending = pin!(queue.send(output));
        loop {
            tokio::select! {
                biased;
                sent = &mut sending => return sent.map_err(|_| Fault::internal("the reader of the change stream is gone")),
                _ = self.ticks.tick() => {}
            }
            self.keep_alive().await?;
        }
    }

    /// Also notices a shutdown of the server, which would wait for the WAL sender.
    async fn keep_alive(&mut self) -> Result<(), Fault> {
        self.session.send_heartbeat().await?;
        self.stream.ping().await?;
        self.ticks.reset();
        Ok(())
    }
}
