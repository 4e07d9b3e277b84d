//! gRPC over [`Net`].

use futures::Stream;
use holdfast_env::{Connection, Identity, Listener, Net, Socket, is_loopback};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::Peer;

/// The maximum number of open connections per server, unless the listener's limit is lower. Further
/// ones wait in the system's backlog.
const MAX_CONNECTIONS: usize = 8192;
/// The timeout for a new connection to send the HTTP/2 preface. After that, pings keep it alive or
/// end it.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of the preface.
const PREFACE_LENGTH: usize = 24;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// The interval for polling for a free connection slot, and the backoff after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The timeouts of a channel.
#[derive(Debug, Clone, Copy)]
pub struct ChannelOptions {
    /// The timeout for connecting. Without it a lost SYN would block for ever.
    pub connect_timeout: Duration,
    /// The timeout for one unary call; `None` for channels that carry long streams.
    pub call_timeout: Option<Duration>,
    /// The interval between HTTP/2 pings, even on an idle connection.
    pub keep_alive_interval: Duration,
    /// The time after which an unanswered ping closes the connection.
    pub keep_alive_timeout: Duration,
    /// Calls carry credentials, so a connection to another machine must be encrypted.
    pub confidential: bool,
}

impl Default for ChannelOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_millis(1000),
            call_timeout: Some(Duration::from_secs(5)),
            keep_alive_interval: Duration::from_secs(2),
            keep_alive_timeout: Duration::from_secs(2),
            confidential: false,
        }
    }
}

/// Creates a channel to `host:port`. It connects on first use, and reconnects after every loss.
///
/// # Errors
/// The address is not `host:port`.
pub fn channel(
    net: Arc<dyn Net>,
    address: &str,
    options: ChannelOptions,
) -> Result<Channel, tonic::transport::Error> {
    let mut endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .http2_keep_alive_interval(options.keep_alive_interval)
        .keep_alive_timeout(options.keep_alive_timeout)
        .keep_alive_while_idle(true);
    if let Some(timeout) = options.call_timeout {
        endpoint = endpoint.timeout(timeout);
    }
    let timeout = options.connect_timeout;
    Ok(
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let net = Arc::clone(&net);
            async move {
                let address = uri.authority().map(ToString::to_string).unwrap_or_default();
                let connection = net.connect_within(&address, timeout).await?;
                let is_plaintext = *connection.identity.get() == Identity::Plaintext;
                if options.confidential && is_plaintext && !is_loopback(&connection.peer) {
                    let message =
                        "it does not offer TLS, and credentials are never sent unencrypted";
                    return Err(io::Error::other(message));
                }
                Ok::<_, io::Error>(hyper_util::rt::TokioIo::new(IncomingSocket {
                    socket: connection.socket,
                    peer: Peer {
                        address: connection.peer,
                        identity: connection.identity,
                    },
                    preface: None,
                    open: None,
                }))
            }
        })),
    )
}

/// Returns the stream of accepted sockets for a tonic server. It never ends or yields an error,
/// because tonic would then stop serving. It limits the open connections, and closes any that does
/// not start HTTP/2.
pub fn incoming(listener: Box<dyn Listener>) -> impl Stream<Item = io::Result<IncomingSocket>> {
    // Every open connection has a clone.
    let open = Arc::new(Once::new());
    futures::stream::unfold((listener, open), |(mut listener, open)| async move {
        while Arc::strong_count(&open) > MAX_CONNECTIONS.min(listener.most_connections()) {
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
        let connection = accept(listener.as_mut()).await;
        let socket = IncomingSocket {
            socket: connection.socket,
            peer: Peer {
                address: connection.peer,
                identity: connection.identity,
            },
            preface: Some(Preface {
                missing: PREFACE_LENGTH,
                until: Box::pin(tokio::time::sleep(PREFACE_TIMEOUT)),
            }),
            open: Some(Arc::clone(&open)),
        };
        Some((Ok(socket), (listener, open)))
    })
}

async fn accept(listener: &mut dyn Listener) -> Connection {
    loop {
        match listener.accept().await {
            Ok(connection) => return connection,
            Err(error) => {
                tracing::warn!(%error, address = listener.local_address(), "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The bytes of the preface that a client has yet to send, and the deadline.
struct Preface {
    missing: usize,
    until: Pin<Box<Sleep>>,
}

/// A socket adapted for tonic.
pub struct IncomingSocket {
    socket: Box<dyn Socket>,
    peer: Peer,
    /// Set on a server until the client has sent the preface.
    preface: Option<Preface>,
    /// On a server: counts among the open connections. They share one warning about TLS.
    open: Option<Arc<Once>>,
}

impl std::fmt::Debug for IncomingSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IncomingSocket")
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

impl Connected for IncomingSocket {
    type ConnectInfo = Peer;
    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for IncomingSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.socket).poll_read(context, buffer);
        let this = &mut *self;
        let Some(preface) = &mut this.preface else {
            return polled;
        };
        if preface.missing == PREFACE_LENGTH
            && buffer.filled().get(before) == Some(&TLS_HANDSHAKE)
            && let Some(warning) = &this.open
        {
            // Once only: workers try TLS on every connection before they do without.
            warning.call_once(|| {
                tracing::warn!(
                    peer = this.peer.address,
                    "a client asked for TLS, which needs the cluster key: start with --key-file"
                );
            });
        }
        let read = buffer.filled().len().saturating_sub(before);
        preface.missing = preface.missing.saturating_sub(read);
        if preface.missing == 0 {
            self.preface = None;
        } else if polled.is_pending() {
            ready!(preface.until.as_mut().poll(context));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        polled
    }
}

impl AsyncWrite for IncomingSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
}
