//! Serves a store on its own address.

use holdfast_env::Env;
use holdfast_proto::{NodesOnly, incoming};
use holdfast_types::Fault;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::Server;

use crate::service::service;
use crate::store::MvccStore;

/// The deadline for answering a call or starting a stream. It exceeds the deadlines of this crate's
/// clients.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval between keep-alive pings, and their timeout. This ends the streams of clients that
/// have gone.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The maximum number of concurrent calls on one connection.
const MAX_CALLS_PER_CONNECTION: u32 = 256;

/// The flow control window of one stream, in bytes. With HTTP/2's default of 64 KiB, a load waits
/// for every window update.
const STREAM_WINDOW: u32 = 2 * 1024 * 1024;

/// The flow control window of one connection, in bytes.
const CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;

/// The interval between rounds of garbage collection.
const GC_INTERVAL: Duration = Duration::from_secs(60);

/// How long calls in flight may take when the server shuts down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A running server for a store. Dropping it stops accepting connections, and calls in flight end
/// on their own.
#[derive(Debug)]
pub struct ServeHandle {
    address: String,
    stop: Option<oneshot::Sender<()>>,
    server: JoinHandle<Result<(), tonic::transport::Error>>,
    collector: JoinHandle<()>,
}

/// The clients that a member serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Those with the cluster key, over TLS.
    KeyHolders,
    /// Also those without TLS.
    Everybody,
}

/// Serves a store on an address (`host:port`, port 0 takes a free one), and collects its garbage
/// from time to time.
///
/// # Errors
/// The address cannot be listened on.
pub async fn serve(
    env: &Env,
    listen: &str,
    store: MvccStore,
    admission: Admission,
) -> Result<ServeHandle, Fault> {
    let listener = env.net.listen(listen).await.map_err(|error| {
        Fault::unavailable(format!("cannot listen on {listen}: {error}"))
            .hint("choose another address, or port 0 for a free one")
    })?;
    let address = listener.local_address();
    let (stop, stopped) = oneshot::channel::<()>();
    let nodes = NodesOnly::new(env.clock.clone());
    let clients = match admission {
        Admission::KeyHolders => nodes,
        Admission::Everybody => nodes.or_plaintext(),
    };
    let server = Server::builder()
        .timeout(CALL_TIMEOUT)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .max_concurrent_streams(MAX_CALLS_PER_CONNECTION)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .add_service(clients.guard(service(store.clone())));
    let server = tokio::spawn(async move {
        let signal = async move {
            // An error means that the handle was dropped, which also aborts this task.
            let _ = stopped.await;
        };
        server
            .serve_with_incoming_shutdown(incoming(listener), signal)
            .await
    });
    Ok(ServeHandle {
        address,
        stop: Some(stop),
        server,
        collector: tokio::spawn(collect_garbage(store)),
    })
}

async fn collect_garbage(store: MvccStore) {
    loop {
        tokio::time::sleep(GC_INTERVAL).await;
        match store.collect_garbage(None).await {
            Ok(step) => tracing::debug!(removed = step.removed, "collected garbage"),
            Err(fault) => tracing::warn!(%fault, "garbage collection failed"),
        }
    }
}

impl ServeHandle {
    /// Returns the listening address, with the actual port.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Stops accepting connections, briefly waits for calls in flight, and stops the server.
    pub async fn shutdown(mut self) {
        self.collector.abort();
        if let Some(stop) = self.stop.take() {
            // This fails only if the server has already ended.
            let _ = stop.send(());
        }
        let ended = tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut self.server).await;
        if let Ok(Ok(Err(error))) = ended {
            tracing::warn!(%error, address = self.address, "the member's server failed");
        }
    }
}

impl Drop for ServeHandle {
    fn drop(&mut self) {
        self.collector.abort();
        self.server.abort();
    }
}
