//! Records the traffic to a server.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// The bytes of each direction of each connection.
type Streams = Arc<Mutex<Vec<Vec<u8>>>>;

/// A relay in front of a server, which records all that passes.
pub(crate) struct Relay {
    pub(crate) address: String,
    /// Where the server listens.
    pub(crate) behind: String,
    pub(crate) streams: Streams,
}

impl Relay {
    pub(crate) async fn start(behind: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let relay = Self {
            address: listener.local_addr().expect("an address").to_string(),
            behind,
            streams: Streams::default(),
        };
        let behind = relay.behind.clone();
        let streams = Arc::clone(&relay.streams);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&behind).await else {
                    continue;
                };
                let client = client.into_split();
                let server = server.into_split();
                tokio::spawn(record(client.0, server.1, Arc::clone(&streams)));
                tokio::spawn(record(server.0, client.1, Arc::clone(&streams)));
            }
        });
        relay
    }

    pub(crate) fn saw(&self, text: &str) -> bool {
        let streams = self.streams.lock();
        (streams.iter()).any(|bytes| memchr::memmem::find(bytes, text.as_bytes()).is_some())
    }
}

async fn record(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, streams: Streams) {
    let index = {
        let mut streams = streams.lock();
        streams.push(Vec::new());
        streams.len() - 1
    };
    let mut buffer = vec![0; 16 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        streams.lock()[index].extend(&buffer[..length]);
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}
