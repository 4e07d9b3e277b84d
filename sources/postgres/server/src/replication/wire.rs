//! Sends and receives protocol messages over a stream.

use bytes::{Buf, BytesMut};
use fallible_iterator::FallibleIterator;
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::error::SqlState;

use crate::dsn::Dsn;
use crate::session::{Channel, ServerError, Stream, find_refusal, open, server_fault};

/// The maximum message length, in bytes. The commands used here return one short row.
const LONGEST_MESSAGE: usize = 1 << 20;

/// The maximum message length while changes are streamed. The server's own limit is 1 GiB.
const LONGEST_CHANGE: usize = (1 << 30) + LONGEST_MESSAGE;

/// The free space of the receive buffer before each read while changes are streamed, in bytes.
const STREAM_BUFFER: usize = 64 << 10;

/// The tag of `CopyBothResponse`, which the protocol library does not know.
const COPY_BOTH: u8 = b'W';

/// The key that identifies a backend in a cancel request.
#[derive(Clone, Copy, Default)]
pub(super) struct BackendKey {
    pub(super) pid: i32,
    pub(super) secret: i32,
}

/// Asks the server to cancel a backend's current statement.
pub(super) async fn cancel(env: &Env, dsn: &Dsn, key: BackendKey) -> Result<(), Fault> {
    let mut wire = Wire::open(env, dsn).await?;
    wire.send(|buffer| {
        frontend::cancel_request(key.pid, key.secret, buffer);
        Ok(())
    })
    .await?;
    // The server closes the connection once it has received the request.
    wire.fill().await.or(Ok(()))
}

/// A stream of messages. Cancelling a call other than [`Wire::receive`] leaves it in an unknown
/// state, so drop it in that case.
pub(super) struct Wire {
    stream: Stream,
    pub(super) channel: Channel,
    input: BytesMut,
    output: BytesMut,
    is_streaming: bool,
}

/// Prepares a stream's buffer for a read, and frees what a huge row has left of it.
fn make_room(input: &mut BytesMut) {
    input.reserve(STREAM_BUFFER);
    if input.is_empty() && input.capacity() > LONGEST_MESSAGE {
        *input = BytesMut::with_capacity(STREAM_BUFFER);
    }
}

impl Wire {
    pub(super) async fn open(env: &Env, dsn: &Dsn) -> Result<Self, Fault> {
        let (stream, channel) = open(env, dsn).await?.into_parts();
        Ok(Self {
            stream,
            channel,
            input: BytesMut::new(),
            output: BytesMut::new(),
            is_streaming: false,
        })
    }

    /// Sends the bytes that `write` produces.
    pub(super) async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> std::io::Result<()>,
    ) -> Result<(), Fault> {
        self.output.clear();
        write(&mut self.output).map_err(|error| malformed(&error))?;
        self.stream
            .write_all(&self.output)
            .await
            .map_err(|error| connection_error(&error))?;
        self.stream
            .flush()
            .await
            .map_err(|error| connection_error(&error))
    }

    /// Receives the next message, skipping notices and parameter updates. A server error becomes an
    /// `Err`.
    pub(super) async fn receive(&mut self) -> Result<Message, Fault> {
        loop {
            let message = Message::parse(&mut self.input).map_err(|error| malformed(&error))?;
            match message {
                Some(Message::ErrorResponse(body)) => return Err(server_error(body.fields())),
                Some(Message::NoticeResponse(_) | Message::ParameterStatus(_)) => {}
                Some(message) => return Ok(message),
                None => self.fill().await?,
            }
        }
    }

    async fn fill(&mut self) -> Result<(), Fault> {
        let longest = if self.is_streaming {
            LONGEST_CHANGE
        } else {
            LONGEST_MESSAGE
        };
        if self.is_streaming {
            make_room(&mut self.input);
        }
        if self.input.len() > longest {
            return Err(Fault::internal(
                "the server sent a message that is too long",
            ));
        }
        match self.stream.read_buf(&mut self.input).await {
            Ok(0) => Err(Fault::unavailable("the server closed the connection")),
            Ok(_) => Ok(()),
            Err(error) => Err(find_refusal(&error).unwrap_or_else(|| connection_error(&error))),
        }
    }

    /// Runs a command that starts a stream in both directions.
    pub(super) async fn start_stream(&mut self, sql: &str) -> Result<(), Fault> {
        self.send(|buffer| frontend::query(sql, buffer)).await?;
        loop {
            if let Some([COPY_BOTH, length @ ..]) = self.input.first_chunk::<5>().copied() {
                let total = 1 + u32::from_be_bytes(length) as usize;
                if self.input.len() >= total {
                    self.input.advance(total);
                    self.is_streaming = true;
                    return Ok(());
                }
                self.fill().await?;
                continue;
            }
            match Message::parse(&mut self.input).map_err(|error| malformed(&error))? {
                Some(Message::ErrorResponse(body)) => return Err(server_error(body.fields())),
                Some(_) => {}
                None => self.fill().await?,
            }
        }
    }

    /// Runs a command. Returns the fields of its last row as text, or nothing if it returns no row.
    pub(super) async fn command(&mut self, sql: &str) -> Result<Vec<Option<String>>, Fault> {
        self.send(|buffer| frontend::query(sql, buffer)).await?;
        let mut row = Vec::new();
        let mut failure = None;
        loop {
            match self.receive().await {
                Ok(Message::DataRow(body)) => {
                    row.clear();
                    let buffer = body.buffer();
                    let mut ranges = body.ranges();
                    while let Some(range) = ranges.next().map_err(|error| malformed(&error))? {
                        let field = range.and_then(|range| buffer.get(range));
                        row.push(field.map(|bytes| String::from_utf8_lossy(bytes).into_owned()));
                    }
                }
                Ok(Message::ReadyForQuery(_)) => break,
                Ok(_) => {}
                // After a command error, wait until the server is ready again. After a connection
                // error it never will be.
                Err(fault) if failure.is_none() && fault.code != ErrorCode::Unavailable => {
                    failure = Some(fault);
                }
                Err(fault) => return Err(failure.unwrap_or(fault)),
            }
        }
        failure.map_or(Ok(row), Err)
    }
}

fn server_error(mut fields: ErrorFields<'_>) -> Fault {
    let mut state = String::new();
    let mut message = String::new();
    let mut routine = None;
    while let Ok(Some(field)) = fields.next() {
        let text = || String::from_utf8_lossy(field.value_bytes()).into_owned();
        match field.type_() {
            b'C' => state = text(),
            b'M' => message = text(),
            b'R' => routine = Some(text()),
            _ => {}
        }
    }
    let state = SqlState::from_code(&state);
    server_fault(ServerError { state, routine }, &message)
}

pub(super) fn malformed(error: &std::io::Error) -> Fault {
    Fault::internal(format!("replication protocol violation: {error}"))
}

fn connection_error(error: &std::io::Error) -> Fault {
    Fault::unavailable(format!("the connection to the server was lost: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_of_a_huge_row_is_freed_once_the_row_is_read() {
        let mut input = BytesMut::zeroed(8 * LONGEST_MESSAGE);
        make_room(&mut input);
        assert_eq!(input.split().len(), 8 * LONGEST_MESSAGE);
        make_room(&mut input);
        assert!(!input.try_reclaim(LONGEST_MESSAGE));
    }
}
