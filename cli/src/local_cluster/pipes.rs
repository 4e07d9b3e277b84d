//! Connects the worker of a one-shot command to its coordinator in memory. The command thus opens
//! no port that another user of the machine could call.

use async_trait::async_trait;
use holdfast_env::{Connection, Env, Listener, Net};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

/// The coordinator's address. No real host has it (RFC 2606).
pub(super) const ADDRESS: &str = "this-process.invalid:1";
/// The bytes in flight in each direction.
const BUFFER: usize = 256 << 10;
/// The connections that may wait to be accepted.
const BACKLOG: usize = 16;

/// Returns an environment in which one listener can be opened at [`ADDRESS`]. Connections to other
/// addresses use the real network.
pub(super) fn with_pipes(env: &Env) -> Env {
    let (connections, accepted) = mpsc::channel(BACKLOG);
    let net = Arc::new(PipeNet {
        outside: Arc::clone(&env.net),
        connections,
        listener: Mutex::new(Some(PipeListener(accepted))),
    });
    Env { net, ..env.clone() }
}

#[derive(Debug)]
struct PipeNet {
    outside: Arc<dyn Net>,
    connections: mpsc::Sender<DuplexStream>,
    listener: Mutex<Option<PipeListener>>,
}

#[async_trait]
impl Net for PipeNet {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        if address != ADDRESS {
            return self.outside.connect(address).await;
        }
        let (near, far) = tokio::io::duplex(BUFFER);
        let sent = self.connections.send(far).await;
        sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Connection::new(Box::new(near), ADDRESS.to_owned()))
    }

    async fn connect_local(&self, path: &str) -> io::Result<Connection> {
        self.outside.connect_local(path).await
    }

    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        let mut listener = self.listener.lock();
        Ok(Box::new(listener.take().ok_or(io::ErrorKind::AddrInUse)?))
    }
}

#[derive(Debug)]
struct PipeListener(mpsc::Receiver<DuplexStream>);

#[async_trait]
impl Listener for PipeListener {
    fn local_address(&self) -> String {
        ADDRESS.to_owned()
    }

    async fn accept(&mut self) -> io::Result<Connection> {
        let socket = self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        Ok(Connection::new(Box::new(socket), ADDRESS.to_owned()))
    }
}
