//! Reads and writes protocol messages on a session's socket.

use std::sync::Arc;

use futures::{SinkExt, StreamExt};
use holdfast_env::Socket;
use pgwire::error::ErrorInfo;
use pgwire::messages::response::{
    CommandComplete, EmptyQueryResponse, NoticeResponse, ReadyForQuery, TransactionStatus,
};
use pgwire::messages::startup::ParameterStatus;
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};
use tokio::io::AsyncReadExt;
use tokio_util::codec::Framed;

use super::certificate::{PROTOCOL, ServerCertificate};
use super::codec::{ConnectionCodec, WireError};
use crate::error::{SqlError, state};
use crate::exec::Notice;

/// The severity of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorSeverity {
    /// The statement failed.
    Error,
    /// The session ends.
    Fatal,
}

/// A client connection.
pub(super) struct Wire {
    framed: Framed<Box<dyn Socket>, ConnectionCodec>,
    /// The TLS identity, if the connection is encrypted.
    identity: Option<ServerCertificate>,
    /// What the client proved in the TLS handshake.
    client: holdfast_env::Identity,
}

/// The connection is no longer usable.
#[derive(Debug)]
pub(super) struct ConnectionLost;

/// The result of sending a message.
pub(super) type SendResult = Result<(), ConnectionLost>;

impl Wire {
    pub(super) fn new(socket: Box<dyn Socket>) -> Self {
        Self {
            framed: Framed::new(socket, ConnectionCodec::default()),
            identity: None,
            client: holdfast_env::Identity::Plaintext,
        }
    }

    /// Returns the TLS identity, or `None` if the connection is not encrypted.
    pub(super) fn identity(&self) -> Option<&ServerCertificate> {
        self.identity.as_ref()
    }

    /// What the client proved in the TLS handshake.
    pub(super) fn client(&self) -> &holdfast_env::Identity {
        &self.client
    }

    /// Encrypts the connection after the client's TLS request was accepted.
    pub(super) async fn encrypt(&mut self, identity: ServerCertificate) -> Result<(), WireError> {
        // A man in the middle may have injected any cleartext that followed the request.
        if !self.framed.read_buffer().is_empty() {
            return Err(WireError::Broken(SqlError::new(
                state::PROTOCOL_VIOLATION,
                "received unencrypted data after SSL request",
            )));
        }
        let clear = self.take();
        self.handshake(clear, identity).await.map(drop)
    }

    /// Encrypts a connection whose client started directly with the handshake. The client must name
    /// this protocol through ALPN, because nothing else identifies it.
    pub(super) async fn encrypt_at_once(
        &mut self,
        identity: ServerCertificate,
    ) -> Result<(), WireError> {
        let read = self.framed.read_buffer_mut().split().freeze();
        let (reader, writer) = tokio::io::split(self.take());
        let clear = tokio::io::join(std::io::Cursor::new(read).chain(reader), writer);
        if self.handshake(Box::new(clear), identity).await? {
            Ok(())
        } else {
            Err(WireError::Broken(SqlError::new(
                state::PROTOCOL_VIOLATION,
                "received direct SSL connection request without ALPN protocol negotiation extension",
            )))
        }
    }

    /// Performs the TLS handshake. Returns whether the client named the protocol.
    async fn handshake(
        &mut self,
        clear: Box<dyn Socket>,
        identity: ServerCertificate,
    ) -> Result<bool, WireError> {
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(&identity.config));
        let accepted = Box::pin(acceptor.accept(clear)).await.map_err(|error| {
            tracing::debug!(%error, "a TLS handshake for SQL failed");
            WireError::Io
        })?;
        let is_named = accepted.get_ref().1.alpn_protocol() == Some(PROTOCOL);
        self.client = holdfast_node::client_identity(accepted.get_ref().1);
        let encrypted: Box<dyn Socket> = Box::new(accepted);
        self.framed = Framed::new(encrypted, ConnectionCodec::default());
        self.identity = Some(identity);
        Ok(is_named)
    }

    fn take(&mut self) -> Box<dyn Socket> {
        let nothing: Box<dyn Socket> = Box::new(tokio::io::empty());
        let framed = Framed::new(nothing, ConnectionCodec::default());
        std::mem::replace(&mut self.framed, framed).into_inner()
    }

    /// Records that the startup message has arrived. Later messages have a type byte.
    pub(super) fn started(&mut self) {
        self.framed.codec_mut().is_started = true;
    }

    /// Records that the client has logged in, which allows long messages.
    pub(super) fn admitted(&mut self) {
        self.framed.codec_mut().is_admitted = true;
    }

    /// Returns the next message, or `None` at the end of the stream. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Result<PgWireFrontendMessage, WireError>> {
        self.framed.next().await
    }

    /// Buffers a message, and sends the buffer if it is full.
    pub(super) async fn feed(&mut self, message: PgWireBackendMessage) -> SendResult {
        self.framed.feed(message).await.map_err(|_| ConnectionLost)
    }

    /// Sends the buffered messages.
    pub(super) async fn flush(&mut self) -> SendResult {
        self.framed.flush().await.map_err(|_| ConnectionLost)
    }

    pub(super) async fn error(&mut self, severity: ErrorSeverity, error: SqlError) -> SendResult {
        let severity = match severity {
            ErrorSeverity::Error => "ERROR",
            ErrorSeverity::Fatal => "FATAL",
        };
        let mut info = ErrorInfo::new(severity.to_owned(), error.state.to_owned(), error.message);
        info.severity_nonlocalized = Some(severity.to_owned());
        info.detail = error.detail;
        info.hint = error.hint;
        info.position = error.position.map(|position| position.to_string());
        self.feed(PgWireBackendMessage::ErrorResponse(info.into()))
            .await
    }

    /// Sends the error that ends a session.
    pub(super) async fn fatal(&mut self, error: SqlError) {
        // Ignore failures, because the client may already be gone.
        if self.error(ErrorSeverity::Fatal, error).await.is_ok() {
            let _ = self.flush().await;
        }
    }

    pub(super) async fn notice(&mut self, notice: Notice) -> SendResult {
        let severity = "NOTICE".to_owned();
        let mut info = ErrorInfo::new(severity.clone(), "00000".to_owned(), notice.message);
        info.severity_nonlocalized = Some(severity);
        info.hint = notice.hint;
        let response = NoticeResponse::from(info);
        self.feed(PgWireBackendMessage::NoticeResponse(response))
            .await
    }

    pub(super) async fn parameter(&mut self, name: &str, value: String) -> SendResult {
        let status = ParameterStatus::new(name.to_owned(), value);
        self.feed(PgWireBackendMessage::ParameterStatus(status))
            .await
    }

    pub(super) async fn complete(&mut self, tag: String) -> SendResult {
        let complete = CommandComplete::new(tag);
        self.feed(PgWireBackendMessage::CommandComplete(complete))
            .await
    }

    pub(super) async fn empty(&mut self) -> SendResult {
        self.feed(PgWireBackendMessage::EmptyQueryResponse(
            EmptyQueryResponse::new(),
        ))
        .await
    }

    /// Sends `ReadyForQuery` and flushes.
    pub(super) async fn ready(&mut self, status: TransactionStatus) -> SendResult {
        let ready = ReadyForQuery::new(status);
        self.feed(PgWireBackendMessage::ReadyForQuery(ready))
            .await?;
        self.flush().await
    }
}
