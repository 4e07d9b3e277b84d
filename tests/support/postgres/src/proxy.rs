//! A TCP proxy whose connections can be cut or redirected.

use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

/// The target port for connections that are never answered.
const NOWHERE: u16 = 0;

/// Forwards connections to a port on 127.0.0.1, and cuts them on request. It needs the runtime that
/// started it.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    to: Arc<AtomicU16>,
    accepting: AbortHandle,
    connections: Arc<Mutex<Vec<AbortHandle>>>,
}

impl Proxy {
    /// Starts accepting connections on 127.0.0.1.
    ///
    /// # Panics
    /// If there is no free port.
    pub async fn start(to: u16) -> Self {
        Self::start_on(Ipv4Addr::LOCALHOST, to).await
    }

    /// Starts accepting connections on one of this machine's addresses.
    ///
    /// # Panics
    /// If there is no free port.
    pub async fn start_on(address: Ipv4Addr, to: u16) -> Self {
        let listener = TcpListener::bind((address, 0)).await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let connections: Arc<Mutex<Vec<AbortHandle>>> = Arc::default();
        let to = Arc::new(AtomicU16::new(to));
        let kept = Arc::clone(&connections);
        let leads_to = Arc::clone(&to);
        let accepting = tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let to = leads_to.load(Ordering::Relaxed);
                let passing = tokio::spawn(async move {
                    if to == NOWHERE {
                        std::future::pending::<()>().await;
                    }
                    if let Ok(mut server) = TcpStream::connect(("127.0.0.1", to)).await {
                        // The connection ends when either side closes.
                        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                    }
                });
                let mut kept = kept.lock();
                kept.retain(|connection| !connection.is_finished());
                kept.push(passing.abort_handle());
            }
        });
        Self {
            port,
            to,
            accepting: accepting.abort_handle(),
            connections,
        }
    }

    /// Returns the listening port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Redirects to another port and cuts all open connections. This simulates another server
    /// taking over a host name.
    pub fn lead_to(&self, port: u16) {
        self.to.store(port, Ordering::Relaxed);
        self.cut();
    }

    /// Cuts all open connections, and leaves new ones unanswered until a target is set. This
    /// simulates a network outage.
    pub fn lead_nowhere(&self) {
        self.lead_to(NOWHERE);
    }

    /// Cuts all open connections and returns their number. New ones are still accepted.
    pub fn cut(&self) -> usize {
        let mut connections = self.connections.lock();
        let open = connections
            .drain(..)
            .filter(|connection| !connection.is_finished());
        open.map(|connection| connection.abort()).count()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.cut();
    }
}
