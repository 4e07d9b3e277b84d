//! The stream underneath a session: a socket from `env.net`, encrypted if requested.
//!
//! TLS is negotiated here, so that tokio-postgres and the replication client behave alike. They
//! need only the channel binding.

use holdfast_env::{Env, LogLimit, Socket};
use holdfast_types::Fault;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_postgres::config::{Config, SslMode, SslNegotiation};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

use super::block_queue::{BlockQueue, RowSplitter};
use super::error::unreachable;
use super::login_guard::LoginGuard;
use super::tls;
use crate::dsn::{Dsn, Host, TlsMode};

/// How long a server may take to show that it is there. A recovery waits that long for a lost one.
const PROBE_DEADLINE: Duration = Duration::from_secs(5);

/// Limits the warnings about connections that fall back to plaintext.
static FALLBACKS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// An open stream to a server, before the first message of the protocol.
pub(crate) struct ServerTransport {
    stream: Stream,
    channel: Channel,
}

impl ServerTransport {
    fn new(socket: Box<dyn Socket>, dsn: &Dsn, channel: Channel) -> Self {
        let stream = Stream {
            socket,
            splitter: RowSplitter::new(),
            end_point: None,
            guard: Some(Box::new(LoginGuard::new(dsn, &channel))),
        };
        Self { stream, channel }
    }

    /// Returns the stream and its security properties.
    pub(crate) fn into_parts(self) -> (Stream, Channel) {
        (self.stream, self.channel)
    }
}

/// The security properties of a stream.
#[derive(Clone)]
pub(crate) struct Channel {
    /// Whether TLS is in use.
    pub(crate) encrypted: bool,
    /// The server certificate's digest, if channel binding is defined for it.
    pub(crate) end_point: Option<Vec<u8>>,
}

/// Opens a stream.
///
/// # Errors
/// `Unavailable` if the server does not respond. `FailedPrecondition` if TLS is required but not
/// offered, or the certificate is not trusted.
pub(crate) async fn open(env: &Env, dsn: &Dsn) -> Result<ServerTransport, Fault> {
    let mut socket = connect(env, dsn).await?;
    let host = match &dsn.host {
        Host::Tcp(host) if dsn.tls != TlsMode::Disable => {
            dsn.certificate_name.as_ref().unwrap_or(host)
        }
        // A local socket cannot be eavesdropped on, and servers do not offer TLS there.
        Host::Tcp(_) | Host::Local(_) => return Ok(plain(socket, dsn)),
    };
    // pg_dump reads the same files, even if the server offers this session no TLS.
    tls::check_files(env, dsn).await?;
    let offered = ask_for_tls(&mut socket)
        .await
        .map_err(|error| unreachable(dsn, error.to_string()))?;
    if offered {
        let config = tls::load(env, dsn).await?;
        let (socket, end_point) = match tls::wrap(config, dsn, host, socket).await {
            // Like libpq, `prefer` tries again without TLS.
            Err(fault) if dsn.tls == TlsMode::Prefer && !fault.is_retryable() => {
                if FALLBACKS.count(env.clock.monotonic()).is_some() {
                    tracing::warn!(%fault, "sslmode=prefer continues without TLS");
                }
                return Ok(plain(connect(env, dsn).await?, dsn));
            }
            other => other?,
        };
        let channel = Channel {
            encrypted: true,
            end_point,
        };
        Ok(ServerTransport::new(socket, dsn, channel))
    } else if dsn.tls == TlsMode::Prefer {
        Ok(plain(socket, dsn))
    } else {
        Err(dsn.refuse_plaintext())
    }
}

/// Returns whether PostgreSQL or a pooler answers at an address of [`Dsn::address`]. It sends no name and no password.
pub async fn is_listening(env: &Env, address: &str) -> bool {
    let asking = async {
        let mut connection = if address.starts_with('/') {
            env.net.connect_local(address).await?
        } else {
            env.net.connect(address).await?
        };
        ask_for_tls(&mut connection.socket).await
    };
    matches!(
        tokio::time::timeout(PROBE_DEADLINE, asking).await,
        Ok(Ok(_))
    )
}

async fn connect(env: &Env, dsn: &Dsn) -> Result<Box<dyn Socket>, Fault> {
    let address = dsn.address();
    let connected = match &dsn.host {
        Host::Tcp(_) => env.net.connect(&address).await,
        Host::Local(_) => env.net.connect_local(&address).await,
    };
    let connection = connected.map_err(|error| unreachable(dsn, error.to_string()))?;
    Ok(connection.socket)
}

fn plain(socket: Box<dyn Socket>, dsn: &Dsn) -> ServerTransport {
    let channel = Channel {
        encrypted: false,
        end_point: None,
    };
    ServerTransport::new(socket, dsn, channel)
}

async fn ask_for_tls(socket: &mut Box<dyn Socket>) -> io::Result<bool> {
    let mut request = bytes::BytesMut::new();
    postgres_protocol::message::frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    socket.flush().await?;
    // Read exactly one byte, because the rest belongs to TLS. Otherwise a man in the middle could
    // inject plain text.
    match socket.read_u8().await? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the server at that address is not PostgreSQL",
        )),
    }
}

/// Configures tokio-postgres for the stream's existing TLS state, so that it negotiates nothing.
pub(super) fn announce(config: &mut Config, channel: &Channel) {
    if channel.encrypted {
        config
            .ssl_mode(SslMode::Require)
            .ssl_negotiation(SslNegotiation::Direct)
    } else {
        config.ssl_mode(SslMode::Disable)
    };
}

/// A stream that is either already encrypted or never will be.
pub(crate) struct Stream {
    socket: Box<dyn Socket>,
    splitter: RowSplitter,
    end_point: Option<Vec<u8>>,
    /// `None` after the login.
    guard: Option<Box<LoginGuard>>,
}

impl Stream {
    /// Returns a flag that the login sets if SCRAM can be bound to the channel.
    pub(super) fn watch_binding(&self) -> Arc<AtomicBool> {
        let guard = self.guard.as_ref();
        guard.map_or_else(Arc::default, |guard| Arc::clone(&guard.can_bind))
    }

    /// Returns the queue that diverts rows from the stream.
    pub(super) fn block_queue(&self) -> BlockQueue {
        self.splitter.block_queue()
    }
}

impl TlsConnect<Stream> for Channel {
    type Stream = Stream;
    type Error = Infallible;
    type Future = Ready<Result<Stream, Infallible>>;

    fn connect(self, stream: Stream) -> Self::Future {
        ready(Ok(Stream {
            end_point: self.end_point,
            ..stream
        }))
    }
}

impl TlsStream for Stream {
    fn channel_binding(&self) -> ChannelBinding {
        match &self.end_point {
            Some(digest) => ChannelBinding::tls_server_end_point(digest.clone()),
            None => ChannelBinding::none(),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            socket,
            splitter,
            guard,
            ..
        } = &mut *self;
        loop {
            if splitter.give(buffer) {
                return Poll::Ready(Ok(()));
            }
            let split = splitter.split(context)?;
            if splitter.give(buffer) {
                return Poll::Ready(Ok(()));
            }
            ready!(split);
            let mut read_buffer = ReadBuf::new(splitter.room());
            if let Err(error) = ready!(Pin::new(&mut *socket).poll_read(context, &mut read_buffer))
            {
                splitter.over();
                return Poll::Ready(Err(error));
            }
            if let Some(login) = guard
                && login.check(read_buffer.filled())?
            {
                *guard = None;
            }
            let length = read_buffer.filled().len();
            splitter.came(length);
            if length == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
