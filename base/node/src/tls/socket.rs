//! A socket that completes its handshake on first use, and fails once its peer loses trust.

use futures::future::BoxFuture;
use holdfast_env::Socket;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Tls;

/// What must hold for a connection to stay open. HTTP/2 pings make even an idle connection check
/// it every few seconds.
pub(super) enum ConnectionLimit {
    None,
    /// No authority has lost its trust since this generation of the settings.
    Trusted(Tls, u64),
}

pub(super) struct OpenSocket {
    socket: Box<dyn Socket>,
    condition: ConnectionLimit,
    /// A byte that was already taken from the socket.
    unread: Option<u8>,
}

impl OpenSocket {
    pub(super) fn new(socket: Box<dyn Socket>, condition: ConnectionLimit) -> Self {
        Self {
            socket,
            condition,
            unread: None,
        }
    }

    /// Makes the next read return this byte.
    pub(super) fn after(self, byte: u8) -> Self {
        Self {
            unread: Some(byte),
            ..self
        }
    }

    fn check(&self) -> io::Result<()> {
        match &self.condition {
            ConnectionLimit::Trusted(tls, generation) if tls.generation() != *generation => {
                let reason = "the trusted authorities have changed";
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason))
            }
            _ => Ok(()),
        }
    }
}

pub(super) enum GuardedSocket {
    Opening(BoxFuture<'static, io::Result<OpenSocket>>),
    Open(OpenSocket),
    Failed,
}

impl GuardedSocket {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<&mut OpenSocket>> {
        if let Self::Opening(opening) = self {
            let opened = ready!(opening.as_mut().poll(context));
            *self = Self::Failed;
            *self = Self::Open(opened?);
        }
        Poll::Ready(match self {
            Self::Open(open) => open.check().map(|()| open),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for GuardedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let open = ready!(self.get_mut().poll_open(context))?;
        if let Some(byte) = open.unread.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut open.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for GuardedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let open = ready!(self.get_mut().poll_open(context))?;
        Pin::new(&mut open.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let open = ready!(self.get_mut().poll_open(context))?;
        Pin::new(&mut open.socket).poll_write_vectored(context, buffers)
    }

    /// HTTP/2 asks once, before the handshake. Without vectored writes it would copy all data.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let open = ready!(self.get_mut().poll_open(context))?;
        Pin::new(&mut open.socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Open(open) => Pin::new(&mut open.socket).poll_shutdown(context),
            _ => Poll::Ready(Ok(())),
        }
    }
}
