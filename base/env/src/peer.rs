//! Who is at the other end of a connection.

use std::sync::{Arc, OnceLock};

/// Whether an address (`host:port`) leads only to this machine.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    match address.parse::<std::net::SocketAddr>() {
        Ok(address) => address.ip().to_canonical().is_loopback(),
        Err(_) => matches!(address.rsplit_once(':'), Some(("localhost", _))),
    }
}

/// Like [`is_loopback`], for a host as a URL has it: without a port, and IPv6 in brackets.
#[must_use]
pub fn is_loopback_host(host: &str) -> bool {
    is_loopback(&format!("{host}:0"))
}

/// What the other end of a connection has proved about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    /// Nothing: the connection is not encrypted.
    Plaintext,
    /// Nothing: the connection is encrypted, but the peer showed no certificate.
    Anonymous,
    /// It is a process of the cluster, or holds the cluster key.
    Node,
    /// It has the client certificate of this user.
    User(String),
}

/// The [`Identity`] of a connection's peer. Clones share it.
///
/// A listener returns a connection before its handshake, so that a slow client holds nobody up.
/// The identity is set before the first byte can be read.
#[derive(Debug, Clone, Default)]
pub struct PeerIdentity(Arc<OnceLock<Identity>>);

impl PeerIdentity {
    /// Returns the identity. It is [`Identity::Plaintext`] unless a handshake has set another.
    #[must_use]
    pub fn get(&self) -> &Identity {
        self.0.get().unwrap_or(&Identity::Plaintext)
    }

    /// Records the result of the handshake. Only the first call has an effect.
    pub fn set(&self, identity: Identity) {
        self.0.get_or_init(|| identity);
    }
}
