//! Encodes and decodes protocol messages.
//!
//! The message types come from `pgwire`. Its decoder trusts the lengths inside a message, panics if
//! they are wrong, and accepts messages of up to a gigabyte. This module therefore frames and
//! limits messages itself, and treats a decoder panic as a protocol violation.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::{Buf, BytesMut};
use pgwire::messages::cancel::CancelRequest;
use pgwire::messages::startup::{GssEncRequest, SslRequest};
use pgwire::messages::{
    DecodeContext, PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion,
    SslNegotiationMetaMessage,
};
use tokio_util::codec::{Decoder, Encoder};

use crate::error::{SqlError, state};

/// The maximum message length, which limits a statement and its parameters.
pub(super) const MAX_MESSAGE: usize = 1 << 20;
/// The maximum message length before login.
const MAX_STARTUP: usize = 10_000;
/// The minimum startup message length: a length and a code.
const MIN_STARTUP: usize = 8;
/// The first byte of a TLS handshake. A length that began with it would be far too large.
const HANDSHAKE: u8 = 0x16;

/// Why no message could be read.
#[derive(Debug)]
pub(super) enum WireError {
    /// The connection is broken.
    Io,
    /// The client started with a TLS handshake without requesting it, as with libpq's
    /// `sslnegotiation=direct`.
    Handshake,
    /// The client violated the protocol or a limit. It receives this error.
    Broken(SqlError),
}

impl From<io::Error> for WireError {
    fn from(_: io::Error) -> Self {
        Self::Io
    }
}

/// The codec of one connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionCodec {
    /// Whether the startup message has arrived. Later messages have a type byte.
    pub(super) is_started: bool,
    /// Whether the client has logged in. Until then, messages must be short.
    pub(super) is_admitted: bool,
}

fn protocol_error(message: &str) -> WireError {
    WireError::Broken(SqlError::new(state::PROTOCOL_VIOLATION, message))
}

impl Decoder for ConnectionCodec {
    type Item = PgWireFrontendMessage;
    type Error = WireError;

    fn decode(&mut self, source: &mut BytesMut) -> Result<Option<Self::Item>, WireError> {
        if !self.is_started && source.first() == Some(&HANDSHAKE) {
            return Err(WireError::Handshake);
        }
        let type_length = usize::from(self.is_started);
        let Some(mut header) = source.get(type_length..type_length + 4) else {
            return Ok(None);
        };
        let shortest = if self.is_started { 4 } else { MIN_STARTUP };
        let longest = if self.is_admitted {
            MAX_MESSAGE
        } else {
            MAX_STARTUP
        };
        let length = usize::try_from(header.get_i32()).unwrap_or(usize::MAX);
        if length < shortest {
            return Err(protocol_error("invalid message length"));
        }
        if length > longest {
            let error = SqlError::new(
                state::PROGRAM_LIMIT_EXCEEDED,
                format!("a message may have at most {longest} bytes"),
            );
            return Err(WireError::Broken(if self.is_admitted {
                error.hint("name all tables of a schema together, as database.schema.*, and exclude others by patterns")
            } else {
                error
            }));
        }
        let whole = type_length + length;
        if source.len() < whole {
            source.reserve(whole - source.len());
            return Ok(None);
        }
        read(source.split_to(whole), self.is_started).map(Some)
    }
}

/// Reads exactly one message.
fn read(mut message: BytesMut, is_started: bool) -> Result<PgWireFrontendMessage, WireError> {
    let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
    context.awaiting_frontend_ssl = false;
    context.awaiting_frontend_startup = !is_started;
    if !is_started {
        if SslRequest::is_ssl_request_packet(&message) {
            let request = SslNegotiationMetaMessage::PostgresSsl(SslRequest::new());
            return Ok(PgWireFrontendMessage::SslNegotiation(request));
        }
        if GssEncRequest::is_gss_enc_request_packet(&message) {
            let request = SslNegotiationMetaMessage::PostgresGss(GssEncRequest::new());
            return Ok(PgWireFrontendMessage::SslNegotiation(request));
        }
        // Newer protocol versions have longer keys, but this server never issues those.
        if CancelRequest::is_cancel_request_packet(&message) && message.len() != 16 {
            return Err(protocol_error("invalid length of cancel request packet"));
        }
    }
    let decoding = AssertUnwindSafe(|| PgWireFrontendMessage::decode(&mut message, &context));
    match catch_unwind(decoding) {
        Ok(Ok(Some(message))) => Ok(message),
        Ok(Ok(None)) | Err(_) => Err(protocol_error("invalid message format")),
        Ok(Err(error)) => Err(protocol_error(&error.to_string())),
    }
}

impl Encoder<PgWireBackendMessage> for ConnectionCodec {
    type Error = WireError;

    fn encode(
        &mut self,
        message: PgWireBackendMessage,
        target: &mut BytesMut,
    ) -> Result<(), WireError> {
        // Encoding fails only for a message that exceeds a protocol limit. The connection is then
        // unusable.
        message.encode(target).map_err(|_| WireError::Io)
    }
}
