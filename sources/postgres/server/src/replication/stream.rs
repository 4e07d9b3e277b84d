//! Streams the changes of a logical slot.

use crate::plugin::TEST_DECODING_OPTIONS;
use bytes::{Buf, BufMut, Bytes};
use holdfast_types::{ErrorCode, Fault};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;

use super::{COMMAND_DEADLINE, ReplicationSession};

use crate::identifier::{literal, quote};
use crate::layout::WalPosition;
use crate::session::{ServerInfo, data_settings};

/// The bytes before the message in `XLogData`: two positions and a time.
const DATA_HEADER: usize = 24;

/// The length of a standby status update, including the length field.
const STATUS_LENGTH: u32 = 38;

/// One item of a stream.
#[derive(Debug)]
pub enum StreamEvent {
    /// The plugin's output, and the position of the change or of the end of the commit.
    Message(WalPosition, Bytes),
    /// The server has sent every transaction that committed before this position.
    Progress(WalPosition),
    /// Like `Progress`, and the server ends the stream unless it soon hears from the client.
    Ping(WalPosition),
}

/// A slot that is being streamed. No other session can read or advance the slot meanwhile.
#[derive(Debug)]
pub struct LogStream {
    session: ReplicationSession,
    /// The process that holds the slot.
    pid: i32,
    /// The position that the server may discard its log up to. Zero confirms nothing.
    confirmed: WalPosition,
}

impl LogStream {
    /// Starts streaming the transactions that commit at or after `start`. Their values have the
    /// same form as in a data session. If the slot has passed `start`, the server silently starts
    /// later, so the caller must check the slot afterwards. Only `pgoutput` has a publication.
    ///
    /// # Errors
    /// A server error, such as `Unavailable` while the slot is in use.
    pub async fn start(
        mut session: ReplicationSession,
        server: &ServerInfo,
        slot: &str,
        publication: Option<&str>,
        start: WalPosition,
    ) -> Result<Self, Fault> {
        let sql = format!(
            "{} SELECT pg_catalog.pg_backend_pid()",
            data_settings(server)
        );
        let row = session.command(COMMAND_DEADLINE, &sql).await?;
        let pid = row.first().and_then(|pid| pid.as_deref()?.parse().ok());
        let options = match publication {
            Some(name) => format!(
                "proto_version '1', publication_names {}, binary 'true'",
                literal(&quote(name))
            ),
            None => TEST_DECODING_OPTIONS
                .map(|(name, value)| format!("\"{name}\" '{value}'"))
                .join(", "),
        };
        let sql = format!(
            "START_REPLICATION SLOT {} LOGICAL {start} ({options})",
            quote(slot)
        );
        let starting = tokio::time::timeout(COMMAND_DEADLINE, session.wire.start_stream(&sql));
        starting.await.map_err(|_| silent())??;
        Ok(Self {
            session,
            pid: pid.unwrap_or_default(),
            confirmed: WalPosition::ZERO,
        })
    }

    /// Returns the process that holds the slot.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Receives the next item. Cancel-safe.
    ///
    /// # Errors
    /// A server error, or `Unavailable` if the stream ends.
    pub async fn next(&mut self) -> Result<StreamEvent, Fault> {
        let Message::CopyData(body) = self.session.wire.receive().await? else {
            let message = "the server ended the stream of changes";
            return Err(Fault::unavailable(message));
        };
        let mut data = body.into_bytes();
        match data.try_get_u8() {
            Ok(b'w') if data.len() > DATA_HEADER => {
                let output = data.split_off(DATA_HEADER);
                Ok(StreamEvent::Message(WalPosition(data.get_u64()), output))
            }
            // A position, a time, and whether to reply.
            Ok(b'k') if data.get(16) == Some(&1) => {
                Ok(StreamEvent::Ping(WalPosition(data.get_u64())))
            }
            Ok(b'k') if data.len() >= 8 => Ok(StreamEvent::Progress(WalPosition(data.get_u64()))),
            _ => Err(Fault::internal(
                "the stream of changes has a message of an unknown kind",
            )),
        }
    }

    /// Shows the server that the client is alive, and asks for its progress.
    ///
    /// # Errors
    /// `Unavailable` if the connection is lost.
    pub async fn ping(&mut self) -> Result<(), Fault> {
        self.send_status(true).await
    }

    /// Shows the server that the client is alive.
    ///
    /// # Errors
    /// `Unavailable` if the connection is lost.
    pub async fn keep_alive(&mut self) -> Result<(), Fault> {
        self.send_status(false).await
    }

    /// Lets the server discard its log before `upto`.
    ///
    /// # Errors
    /// `Unavailable` if the connection is lost.
    pub async fn confirm(&mut self, upto: WalPosition) -> Result<(), Fault> {
        self.confirmed = self.confirmed.max(upto);
        self.send_status(false).await
    }

    /// Ends the stream, and waits a while for the server to close the connection. The slot is then free.
    pub async fn close(mut self) {
        let wire = &mut self.session.wire;
        let closing = async {
            let terminating = wire.send(|buffer| {
                frontend::terminate(buffer);
                Ok(())
            });
            let mut is_open = terminating.await.is_ok();
            while is_open {
                is_open = wire.receive().await.is_ok();
            }
        };
        let _ = tokio::time::timeout(COMMAND_DEADLINE, closing).await;
    }

    async fn send_status(&mut self, wants_reply: bool) -> Result<(), Fault> {
        let position = self.confirmed.0;
        let sending = self.session.wire.send(|buffer| {
            buffer.put_u8(b'd');
            buffer.put_u32(STATUS_LENGTH);
            buffer.put_u8(b'r');
            // Written, flushed and applied. The time is only for display.
            for field in [position, position, position, 0] {
                buffer.put_u64(field);
            }
            buffer.put_u8(u8::from(wants_reply));
            Ok(())
        });
        let sent = tokio::time::timeout(COMMAND_DEADLINE, sending).await;
        sent.map_err(|_| silent())?
    }
}

fn silent() -> Fault {
    let message = format!("the WAL sender did not respond within {COMMAND_DEADLINE:?}");
    Fault::new(ErrorCode::DeadlineExceeded, message)
}
