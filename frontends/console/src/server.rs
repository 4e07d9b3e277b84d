//! The HTTP server: connections and their limits, and what every response has in common.

use axum::body::Body;
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_client::Logins;
use holdfast_env::{Connection, Env, Listener, is_loopback};
use holdfast_types::Fault;
use http::{HeaderMap, HeaderValue, Method, Request, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::routes::{Console, PAGE_TIMEOUT};

/// The maximum number of connections. Further ones are closed.
const MAX_CONNECTIONS: usize = 256;
/// The maximum number of connections from one address.
const MAX_CONNECTIONS_PER_HOST: usize = 64;
/// The maximum size of a request's line and headers.
const MAX_HEAD_BYTES: usize = 32 << 10;
/// The timeout for reading a request's headers, and for an idle connection.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which a connection takes no further request. This also ends the connections of
/// clients that never read their response.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(300);
/// The backoff between attempts to accept when the system is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The size below which a body is not compressed.
const MIN_COMPRESSED_BYTES: usize = 1024;

/// The headers of every response, unless it sets them itself.
const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// A running console. It stops when dropped.
#[derive(Debug)]
pub struct ConsoleServer {
    address: String,
    _closing: DropGuard,
}

impl ConsoleServer {
    /// Starts listening on `host:port`; port 0 picks a free one. TLS is up to the network of `env`.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn start(listen: &str, env: Env, logins: Arc<dyn Logins>) -> Result<Self, Fault> {
        let listener = env.net.listen(listen).await.map_err(|error| {
            let message = format!("cannot listen for the console on {listen}: {error}");
            Fault::unavailable(message).hint("is another process using the port?")
        })?;
        let address = listener.local_address();
        let closing = CancellationToken::new();
        let serving = accept(listener, Arc::new(Console::new(env, logins)));
        tokio::spawn(closing.clone().run_until_cancelled_owned(serving));
        Ok(Self {
            address,
            _closing: closing.drop_guard(),
        })
    }

    /// Returns the bound address, with the actual port.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the address to open in a browser.
    #[must_use]
    pub fn url(&self) -> String {
        match self.address.parse::<SocketAddr>() {
            Ok(address) if address.ip().is_unspecified() => {
                format!("http://localhost:{}/", address.port())
            }
            _ if is_loopback(&self.address) => format!("http://{}/", self.address),
            _ => format!("https://{}/", self.address),
        }
    }
}

async fn accept(mut listener: Box<dyn Listener>, console: Arc<Console>) {
    // Dropping the set aborts the connections.
    let mut connections = JoinSet::new();
    let mut hosts = BTreeMap::<String, Arc<Semaphore>>::new();
    loop {
        let connection = match listener.accept().await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "the console could not accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        hosts.retain(|_, permits| permits.available_permits() < MAX_CONNECTIONS_PER_HOST);
        let (host, _port) = connection.peer.rsplit_once(':').unwrap_or_default();
        let permits = hosts
            .entry(host.to_owned())
            .or_insert_with(|| Arc::new(Semaphore::new(MAX_CONNECTIONS_PER_HOST)));
        if connections.len() < MAX_CONNECTIONS
            && let Ok(permit) = Arc::clone(permits).try_acquire_owned()
        {
            let console = Arc::clone(&console);
            connections.spawn(async move {
                serve(connection, &console).await;
                drop(permit);
            });
        }
    }
}

async fn serve(connection: Connection, console: &Console) {
    let peer = &connection.peer;
    let identity = &connection.identity;
    let service = service_fn(|request: Request<Incoming>| async move {
        // The length of a compressed page can reveal a secret in it (BREACH). Only responses to
        // `POST` hold secrets. Form tokens are safe, because they differ in every response.
        let may_compress = request.method() == Method::GET && accepts_gzip(request.headers());
        let mut response = Box::pin(console.respond(request, peer, identity.get())).await;
        for (name, value) in RESPONSE_HEADERS {
            let entry = response.headers_mut().entry(name);
            entry.or_insert(HeaderValue::from_static(value));
        }
        let vary = HeaderValue::from_static("accept-encoding");
        response.headers_mut().insert(header::VARY, vary);
        Ok::<_, Infallible>(if may_compress {
            compress(response).await
        } else {
            response
        })
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(connection.socket), service);
    let mut serving = pin!(serving);
    let mut result = timeout(CONNECTION_LIFETIME, serving.as_mut()).await;
    if result.is_err() {
        serving.as_mut().graceful_shutdown();
        result = timeout(2 * PAGE_TIMEOUT, serving).await;
    }
    if let Ok(Err(error)) = result {
        tracing::debug!(peer, %error, "a connection to the console ended");
    }
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT_ENCODING);
    let accepted = accepted.and_then(|value| value.to_str().ok());
    accepted.unwrap_or_default().split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().trim_start_matches("q=").parse::<f32>();
        name.trim() == "gzip" && weight.is_ok_and(|weight| weight > 0.0)
    })
}

async fn compress(response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    // Every body is in memory, so reading it cannot fail.
    let plain = body
        .collect()
        .await
        .map_or_else(|_| Default::default(), |all| all.to_bytes());
    if plain.len() >= MIN_COMPRESSED_BYTES {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        if let Ok(packed) = encoder.write_all(&plain).and_then(|()| encoder.finish()) {
            let gzip = HeaderValue::from_static("gzip");
            parts.headers.insert(header::CONTENT_ENCODING, gzip);
            parts.headers.remove(header::CONTENT_LENGTH);
            return Response::from_parts(parts, Body::from(packed));
        }
    }
    Response::from_parts(parts, Body::from(plain))
}
