//! Connecting and listening with TLS.

use async_trait::async_trait;
use holdfast_env::{
    Connection, Identity, Listener, LogLimit, Net, PeerIdentity, Socket, is_loopback,
};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::authority::NODE_HOST;
use super::errors::{explain, is_first_contact, is_not_tls, tls_error};
use super::socket::{ConnectionLimit, GuardedSocket, OpenSocket};
use super::{Tls, settings};

/// The first byte of every TLS connection. HTTP/2 without TLS begins with `P`.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The time that a client has for its handshake, and for connecting if the caller sets no other.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The round trips of a handshake, until the server's first bytes. Connecting takes one more.
const ROUND_TRIPS: u32 = 2;
/// The bytes that are read from a socket at once. rustls alone asks for 4 KiB per system call.
const READ_BUFFER: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct TlsNet {
    tls: Tls,
    /// Whether a server on loopback that has no TLS is used without it.
    accepts_keyless: bool,
    /// The ALPN name of what its listeners serve, if that is not gRPC.
    protocol: Option<&'static [u8]>,
}

impl TlsNet {
    pub(super) fn new(tls: Tls) -> Self {
        Self {
            tls,
            accepts_keyless: false,
            protocol: None,
        }
    }

    pub(super) fn serving(tls: Tls, protocol: &'static [u8]) -> Self {
        Self {
            protocol: Some(protocol),
            ..Self::new(tls)
        }
    }

    pub(super) fn accepting_keyless(tls: Tls) -> Self {
        Self {
            accepts_keyless: true,
            ..Self::new(tls)
        }
    }

    async fn handshake(&self, socket: Box<dyn Socket>, address: &str) -> io::Result<OpenSocket> {
        let (settings, generation) = self.tls.settings();
        // The name tells a server with several certificates which one this client can verify.
        let host = if settings.trusts_files {
            address.rsplit_once(':').map_or(address, |(host, _)| host)
        } else {
            NODE_HOST
        };
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let connector = TlsConnector::from(Arc::clone(&settings.client));
        let socket = BufReader::with_capacity(READ_BUFFER, socket);
        let mut stream = connector.connect(name, socket).await?;
        // A server refuses a client's certificate only after the client's handshake has ended. An
        // HTTP/2 server sends its settings at once, so waiting for them shows the refusal here.
        stream.fill_buf().await?;
        let condition = ConnectionLimit::Trusted(self.tls.clone(), generation);
        Ok(OpenSocket::new(Box::new(stream), condition))
    }
}

#[async_trait]
impl Net for TlsNet {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        self.connect_within(address, HANDSHAKE_TIMEOUT).await
    }

    async fn connect_within(&self, address: &str, round_trip: Duration) -> io::Result<Connection> {
        let net = &self.tls.0.env.net;
        let Connection { socket, peer, .. } = net.connect_within(address, round_trip).await?;
        let handshake = self.handshake(socket, address);
        let error = match tokio::time::timeout(ROUND_TRIPS * round_trip, handshake).await? {
            Ok(open) => {
                let connection = Connection::new(Box::new(GuardedSocket::Open(open)), peer);
                connection.identity.set(Identity::Node);
                return Ok(connection);
            }
            Err(error) => error,
        };
        match tls_error(&error) {
            Some(error) if self.accepts_keyless && is_not_tls(error) && is_loopback(address) => {
                net.connect_within(address, round_trip).await
            }
            Some(error) => Err(io::Error::other(explain(
                error,
                address,
                &self.tls.0.options,
            ))),
            None => Err(error),
        }
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(TlsListener {
            inner: self.tls.0.env.net.listen(address).await?,
            tls: self.tls.clone(),
            failures: Arc::default(),
            protocol: self.protocol,
        }))
    }
}

#[derive(Debug)]
struct TlsListener {
    inner: Box<dyn Listener>,
    tls: Tls,
    failures: Arc<LogLimit>,
    protocol: Option<&'static [u8]>,
}

#[async_trait]
impl Listener for TlsListener {
    fn local_address(&self) -> String {
        self.inner.local_address()
    }

    fn most_connections(&self) -> usize {
        self.inner.most_connections()
    }

    async fn accept(&mut self) -> io::Result<Connection> {
        let mut connection = self.inner.accept().await?;
        let tls = self.tls.clone();
        let failures = Arc::clone(&self.failures);
        let socket = connection.socket;
        let peer = connection.peer.clone();
        let identity = connection.identity.clone();
        let protocol = self.protocol;
        connection.socket = Box::new(GuardedSocket::Opening(Box::pin(async move {
            let opening = open(&tls, socket, &identity, protocol);
            let opened = tokio::time::timeout(HANDSHAKE_TIMEOUT, opening).await?;
            if let Some(error) = opened.as_ref().err().and_then(tls_error)
                && !is_first_contact(error)
                && let Some(times) = failures.count(tls.0.env.clock.monotonic())
            {
                let fault = explain(error, &peer, &tls.0.options);
                tracing::warn!(%fault, times, "a TLS handshake failed");
            }
            opened
        })));
        Ok(connection)
    }
}

/// Finds out whether a client speaks TLS, and if so, completes the handshake.
async fn open(
    tls: &Tls,
    mut socket: Box<dyn Socket>,
    identity: &PeerIdentity,
    protocol: Option<&[u8]>,
) -> io::Result<OpenSocket> {
    let first = socket.read_u8().await?;
    if first != HANDSHAKE_RECORD {
        identity.set(Identity::Plaintext);
        return Ok(OpenSocket::new(socket, ConnectionLimit::None).after(first));
    }
    let (settings, generation) = tls.settings();
    let mut config = settings.server.clone().ok_or(io::ErrorKind::Unsupported)?;
    if let Some(protocol) = protocol {
        Arc::make_mut(&mut config).alpn_protocols = vec![protocol.to_vec()];
    }
    let socket = BufReader::with_capacity(READ_BUFFER, socket);
    let mut fed = Ok(0);
    let accepting = TlsAcceptor::from(config).accept_with(socket, |connection| {
        fed = connection.read_tls(&mut [first].as_slice());
    });
    fed?;
    let stream = accepting.await?;
    let chain = stream.get_ref().1.peer_certificates();
    identity.set(settings::identity(chain.and_then(<[_]>::first)));
    let condition = ConnectionLimit::Trusted(tls.clone(), generation);
    Ok(OpenSocket::new(Box::new(stream), condition))
}
