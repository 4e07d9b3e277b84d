//! The HTTP server for the metrics page.

use bytes::Bytes;
use holdfast_client::{ControlApi, Health, Interface, Logins, Origin, Proof, TOKEN_PREFIX, v1};
use holdfast_env::{Connection, Env, Identity, Listener, is_loopback};
use holdfast_types::{ErrorCode, Fault, Secret};
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::exposition::ScrapeData;

/// The maximum number of concurrent connections. Further ones are closed.
const MAX_SCRAPE_CONNECTIONS: usize = 16;
/// The timeout for reading a request, and for an idle connection.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for querying the coordinator. Scrapers give up after ten seconds.
const SCRAPE: Duration = Duration::from_secs(8);
/// The backoff between attempts to accept when the system is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of jobs that are counted.
const MAX_COUNTED_JOBS: u32 = 10_000;
/// The content type of the page.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A running server. It stops when dropped.
#[derive(Debug)]
pub struct MetricsServer {
    address: String,
    _closing: DropGuard,
}

impl MetricsServer {
    /// Starts listening on `host:port`; port 0 picks a free one.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn start(listen: &str, env: Env, logins: Arc<dyn Logins>) -> Result<Self, Fault> {
        let listener = env.net.listen(listen).await.map_err(|error| {
            Fault::unavailable(format!("cannot listen for metrics on {listen}: {error}"))
                .hint("is another process using the port?")
        })?;
        let address = listener.local_address();
        let closing = CancellationToken::new();
        let serving = accept(listener, env, logins);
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
}

async fn accept(mut listener: Box<dyn Listener>, env: Env, logins: Arc<dyn Logins>) {
    let permits = Arc::new(Semaphore::new(MAX_SCRAPE_CONNECTIONS));
    // Dropping the set aborts the connections.
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok(connection) => {
                let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                    continue;
                };
                let env = env.clone();
                let logins = Arc::clone(&logins);
                connections.spawn(async move {
                    serve(connection, &env, logins.as_ref()).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a metrics connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(connection: Connection, env: &Env, logins: &dyn Logins) {
    let peer = &connection.peer;
    let identity = &connection.identity;
    let answering = service_fn(|request: Request<Incoming>| async move {
        let (request, _) = request.into_parts();
        let scrape = async {
            let is_required = logins.requires_authentication();
            let proof = proof(&request.headers, peer, identity.get(), is_required)?;
            let origin = Origin {
                address: peer.clone(),
                interface: Interface::Http,
            };
            take(env, logins.log_in(origin, proof).await?.as_ref()).await
        };
        Ok::<_, Infallible>(answer(&request.method, request.uri.path(), scrape).await)
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .serve_connection(TokioIo::new(connection.socket), answering)
        .await;
    if let Err(error) = served {
        tracing::debug!(peer = connection.peer, %error, "a scraper disconnected");
    }
}

/// Returns what a scraper has presented.
fn proof(
    headers: &HeaderMap,
    peer: &str,
    identity: &Identity,
    is_required: bool,
) -> Result<Proof, Fault> {
    let header = headers.get(header::AUTHORIZATION);
    let header = header.map(|value| Secret::new(String::from_utf8_lossy(value.as_bytes())));
    // A proxy in front of an open port may pass on credentials of its own.
    let header = header.filter(|header| is_required || header.expose().contains(TOKEN_PREFIX));
    match (header, identity) {
        (Some(_), Identity::Plaintext) if !is_loopback(peer) => Err(Fault::new(
            ErrorCode::Unauthenticated,
            "credentials from other machines are accepted only over https",
        )),
        (Some(header), _) => Ok(Proof::Header(header)),
        // The process reads the metrics itself, for every scraper on its machine.
        (None, _) if is_loopback(peer) => Ok(Proof::Connection(Identity::Node)),
        (None, identity) => Ok(Proof::Connection(identity.clone())),
    }
}

async fn answer(
    method: &Method,
    path: &str,
    scrape: impl Future<Output = Result<ScrapeData, Fault>>,
) -> Response<Full<Bytes>> {
    match (method, path) {
        (&Method::GET, "/metrics") => {
            let taken = tokio::time::timeout(SCRAPE, scrape).await;
            let taken = taken
                .unwrap_or_else(|_| Err(Fault::unavailable("the cluster did not answer in time")));
            let text = taken.map(|snapshot| snapshot.text());
            match text {
                Ok(Ok(text)) => page(StatusCode::OK, OPEN_METRICS, text),
                Ok(Err(_)) => plain(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "cannot encode the metrics".to_owned(),
                ),
                Err(fault) => error_page(&fault),
            }
        }
        (_, "/metrics") => plain(
            StatusCode::METHOD_NOT_ALLOWED,
            "metrics are read with GET".to_owned(),
        ),
        _ => plain(StatusCode::NOT_FOUND, "metrics are at /metrics".to_owned()),
    }
}

async fn take(env: &Env, api: &dyn ControlApi) -> Result<ScrapeData, Fault> {
    let jobs = v1::ListJobsRequest {
        all: true,
        limit: MAX_COUNTED_JOBS,
        ..v1::ListJobsRequest::default()
    };
    Ok(ScrapeData {
        health: Health::ask(api, jobs).await?,
        now: env.clock.now(),
    })
}

fn error_page(fault: &Fault) -> Response<Full<Bytes>> {
    let status = match fault.code {
        ErrorCode::Unauthenticated => StatusCode::UNAUTHORIZED,
        ErrorCode::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response = plain(status, fault.to_string());
    if status == StatusCode::UNAUTHORIZED {
        let scheme = header::HeaderValue::from_static("Bearer");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, scheme);
    }
    response
}

fn plain(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    page(status, "text/plain; charset=utf-8", format!("{text}\n"))
}

fn page(status: StatusCode, kind: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let kind = header::HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_served_without_a_login() {
        let near = "127.0.0.1:1";
        let far = "192.0.2.1:1";
        let token = Some("Bearer hft_x");
        let foreign = Some("Basic eDp5");
        let clear = Identity::Plaintext;
        let tls = Identity::Anonymous;
        for (value, peer, identity, is_required, expected) in [
            (None, near, &clear, true, "Ok(Connection(Node))"),
            (None, far, &clear, true, "Ok(Connection(Plaintext))"),
            (None, far, &tls, true, "Ok(Connection(Anonymous))"),
            (token, near, &clear, false, "Ok(Header("),
            (token, far, &tls, true, "Ok(Header("),
            (token, far, &clear, true, "Err("),
            (foreign, far, &clear, false, "Ok(Connection(Plaintext))"),
            (foreign, far, &tls, true, "Ok(Header("),
        ] {
            let value = value.map(header::HeaderValue::from_static);
            let headers = value
                .into_iter()
                .map(|value| (header::AUTHORIZATION, value));
            let proof = proof(&headers.collect(), peer, identity, is_required);
            let shown = format!("{proof:?}");
            assert!(shown.starts_with(expected), "{peer} {identity:?}: {shown}");
        }
    }
}
