//! Sockets.

use async_trait::async_trait;
use std::fmt::Debug;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::PeerIdentity;

/// A bidirectional byte stream.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// An open stream to a peer.
pub struct Connection {
    /// The stream.
    pub socket: Box<dyn Socket>,
    /// The peer's address, for logs and errors.
    pub peer: String,
    /// What the peer has proved about itself. A server that completed a TLS handshake is a node.
    pub identity: PeerIdentity,
}

impl Connection {
    /// A connection whose peer has proved nothing.
    #[must_use]
    pub fn new(socket: Box<dyn Socket>, peer: String) -> Self {
        Self {
            socket,
            peer,
            identity: PeerIdentity::default(),
        }
    }
}

impl Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

/// Opens and accepts streams. Addresses are `host:port`.
#[async_trait]
pub trait Net: Debug + Send + Sync {
    /// Opens a stream. The caller must set a deadline, because a lost packet can block this for
    /// ever.
    async fn connect(&self, address: &str) -> io::Result<Connection>;

    /// Opens a stream, and waits at most `round_trip` for each exchange that this takes.
    async fn connect_within(&self, address: &str, round_trip: Duration) -> io::Result<Connection> {
        tokio::time::timeout(round_trip, self.connect(address)).await?
    }

    /// Opens a stream to a Unix socket. Returns `Unsupported` where there are none, as in the
    /// simulator.
    async fn connect_local(&self, path: &str) -> io::Result<Connection> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Listens on an address; port 0 takes a free one.
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>>;
}

/// A listening socket.
#[async_trait]
pub trait Listener: Debug + Send + Sync {
    /// Returns the bound address, with the actual port.
    fn local_address(&self) -> String;

    /// Returns how many accepted connections can be open while the process can still open its own
    /// files. The value may change.
    fn most_connections(&self) -> usize {
        usize::MAX
    }

    /// Waits for the next stream. Cancel-safe.
    async fn accept(&mut self) -> io::Result<Connection>;
}
