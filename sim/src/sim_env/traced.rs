//! Records every write to a socket as an event, if the trace is echoed. The bytes that processes
//! exchange are the finest proof that two runs are the same. They are recorded before encryption,
//! because TLS takes its session keys from the operating system's randomness.

use async_trait::async_trait;
use holdfast_env::{Connection, Listener, Net, Socket};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::trace;

/// A network or a listener whose connections are traced.
#[derive(Debug)]
pub(super) struct Traced<T> {
    pub(super) host: String,
    pub(super) inner: T,
}

impl<T> Traced<T> {
    fn wrap(&self, connection: Connection) -> Connection {
        let socket = Box::new(TracedSocket {
            stream: connection.socket,
            host: self.host.clone(),
            peer: connection.peer.clone(),
        });
        Connection {
            socket,
            ..connection
        }
    }
}

#[async_trait]
impl Net for Traced<Arc<dyn Net>> {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        Ok(self.wrap(self.inner.connect(address).await?))
    }

    async fn connect_within(&self, address: &str, round_trip: Duration) -> io::Result<Connection> {
        Ok(self.wrap(self.inner.connect_within(address, round_trip).await?))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Traced {
            host: self.host.clone(),
            inner: self.inner.listen(address).await?,
        }))
    }
}

#[async_trait]
impl Listener for Traced<Box<dyn Listener>> {
    fn local_address(&self) -> String {
        self.inner.local_address()
    }

    async fn accept(&mut self) -> io::Result<Connection> {
        let connection = self.inner.accept().await?;
        Ok(self.wrap(connection))
    }
}

struct TracedSocket {
    stream: Box<dyn Socket>,
    host: String,
    peer: String,
}

impl AsyncRead for TracedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for TracedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        if let Ok(count) = written
            && trace::is_echoed()
        {
            trace::event(
                &self.host,
                format_args!(
                    "sent {count} bytes {:016x} to {}",
                    trace::fingerprint(&bytes[..count]),
                    self.peer
                ),
            );
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
