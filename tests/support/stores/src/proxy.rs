//! A proxy that injects faults or translates between protocol dialects.

use bytes::Bytes;
use futures::StreamExt;
use http::header::{HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

type Body = BoxBody<Bytes, io::Error>;

/// The proxy's action for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    /// Forwards the request unchanged.
    Pass,
    /// Reads its body, and forwards it after this time.
    Delay(Duration),
    /// Responds that the server is overloaded, without forwarding the request.
    SlowDown,
    /// Responds with an error of this status and code, without forwarding the request.
    Refuse(StatusCode, &'static str),
    /// Forwards the request, but replaces the response with an error.
    FailAfter,
    /// Closes the connection after this many bytes of the response body.
    Cut(usize),
    /// Responds that the credentials have expired.
    Expired,
    /// Never responds.
    Hang,
}

/// The proxy's handling of requests and responses.
pub trait Behaviour: Debug + Send + Sync + 'static {
    /// Modifies a request, and returns the action for it.
    fn request(&self, request: &mut http::request::Parts) -> Act;

    /// Modifies a response.
    fn answer(&self, answer: &mut http::response::Parts) {
        let _ = answer;
    }
}

/// A script of faults. The first applies to the first request of its method, and so on.
#[derive(Debug, Default)]
pub struct Faults {
    script: Mutex<VecDeque<(Method, Act)>>,
    requests: AtomicU64,
}

impl Faults {
    /// Appends faults to the script.
    pub fn expect(&self, method: Method, acts: impl IntoIterator<Item = Act>) {
        let mut script = self.script.lock();
        script.extend(acts.into_iter().map(|act| (method.clone(), act)));
    }

    /// Returns the number of faults left in the script.
    pub fn left(&self) -> usize {
        let script = self.script.lock();
        script.len()
    }

    /// Returns the number of requests since the last call.
    pub fn requests(&self) -> u64 {
        self.requests.swap(0, Ordering::Relaxed)
    }
}

impl Behaviour for Faults {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let mut script = self.script.lock();
        let at = script
            .iter()
            .position(|(method, _)| *method == request.method);
        let found = at.and_then(|at| script.remove(at));
        found.map_or(Act::Pass, |(_, act)| act)
    }
}

/// An S3 service without conditional writes.
#[derive(Debug, Clone, Copy)]
pub enum NoConditions {
    /// Answers 501, as Backblaze B2 does.
    Refuses,
    /// Drops the condition, as Garage does. Signatures cover it, so the server must be anonymous.
    Ignores,
}

impl Behaviour for NoConditions {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        match (request.headers.remove("if-none-match"), self) {
            (Some(_), Self::Refuses) => Act::Refuse(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
            _ => Act::Pass,
        }
    }
}

/// Adapts requests from Google's clients for an S3 server. It translates the "must not exist"
/// condition into Amazon's form, and adds the generation that those clients expect to each
/// response.
#[derive(Debug, Default)]
pub struct GoogleAdapter;

impl Behaviour for GoogleAdapter {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        let headers = &mut request.headers;
        if headers
            .remove("x-goog-if-generation-match")
            .is_some_and(|of| of == "0")
        {
            headers.insert("if-none-match", HeaderValue::from_static("*"));
        }
        let ours: Vec<(HeaderName, HeaderValue)> = headers
            .iter()
            .filter_map(|(name, value)| {
                let rest = name.as_str().strip_prefix("x-goog-")?;
                let name = HeaderName::from_bytes(format!("x-amz-{rest}").as_bytes()).ok()?;
                Some((name, value.clone()))
            })
            .collect();
        headers.extend(ours);
        headers.remove("authorization");
        Act::Pass
    }

    fn answer(&self, answer: &mut http::response::Parts) {
        let one = HeaderValue::from_static("1");
        answer.headers.insert("x-goog-generation", one);
    }
}

/// Forwards requests to a port of 127.0.0.1. It needs the runtime in which it was started.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    accepting: AbortHandle,
}

impl Proxy {
    /// Starts accepting connections.
    ///
    /// # Panics
    /// If there is no free port.
    pub async fn start(to: u16, behaviour: Arc<dyn Behaviour>) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let behaviour = Arc::clone(&behaviour);
                tokio::spawn(async move {
                    let service = service_fn(move |request| {
                        let behaviour = Arc::clone(&behaviour);
                        async move { Ok::<_, Infallible>(pass(to, behaviour, request).await) }
                    });
                    // Ignore errors. The connection was cut on purpose or is no longer needed.
                    let _ = hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(client), service)
                        .await;
                });
            }
        });
        Self {
            port,
            accepting: accepting.abort_handle(),
        }
    }

    /// Returns the listening port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the proxy's URL.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn pass(
    to: u16,
    behaviour: Arc<dyn Behaviour>,
    request: Request<Incoming>,
) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let mut body = body.map_err(io::Error::other).boxed();
    let act = behaviour.request(&mut parts);
    match act {
        Act::Delay(time) => {
            // TCP gives up a peer that takes no byte for long.
            let Ok(whole) = body.collect().await else {
                return error(StatusCode::BAD_REQUEST, "IncompleteBody");
            };
            body = whole.map_err(|never| match never {}).boxed();
            tokio::time::sleep(time).await;
        }
        Act::Hang => std::future::pending().await,
        Act::SlowDown => return error(StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
        Act::Refuse(status, code) => return error(status, code),
        Act::Expired => return error(StatusCode::BAD_REQUEST, "ExpiredToken"),
        Act::Pass | Act::FailAfter | Act::Cut(_) => {}
    }
    let Ok(answer) = forward(to, Request::from_parts(parts, body)).await else {
        return error(StatusCode::BAD_GATEWAY, "ServerIsGone");
    };
    let (mut parts, body) = answer.into_parts();
    behaviour.answer(&mut parts);
    match act {
        Act::FailAfter => {
            // Let the server complete the whole request.
            let _ = body.collect().await;
            error(StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
        }
        Act::Cut(after) => Response::from_parts(parts, cut(body, after)),
        _ => Response::from_parts(parts, body.map_err(io::Error::other).boxed()),
    }
}

async fn forward(to: u16, request: Request<Body>) -> Result<Response<Incoming>, io::Error> {
    let stream = TcpStream::connect(("127.0.0.1", to)).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    tokio::spawn(connection);
    sender.send_request(request).await.map_err(io::Error::other)
}

/// Builds an error response in S3's format.
fn error(status: StatusCode, code: &str) -> Response<Body> {
    let text = format!("<Error><Code>{code}</Code><Message>told to</Message></Error>");
    let body = Full::new(Bytes::from(text)).map_err(|never| match never {});
    let mut answer = Response::new(body.boxed());
    *answer.status_mut() = status;
    answer
}

fn cut(body: Incoming, after: usize) -> Body {
    let mut left = after;
    let pieces = body.into_data_stream().map(move |piece| {
        let piece = piece.map_err(io::Error::other)?;
        if left == 0 {
            return Err(io::Error::other("cut"));
        }
        let piece = piece.slice(..piece.len().min(left));
        left -= piece.len();
        Ok(Frame::data(piece))
    });
    // Fail the stream instead of ending it, however much of the body is left.
    let end = futures::stream::once(async { Err(io::Error::other("cut")) });
    BodyExt::boxed(StreamBody::new(pieces.chain(end)))
}
