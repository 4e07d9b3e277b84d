//! Retries one call across coordinators.
//!
//! The call's [`Idempotency`] determines which failures are retried. A call that may have taken
//! effect is sent again only if that is harmless.

use holdfast_env::Env;
use holdfast_proto::v1::control_client::ControlClient;
use holdfast_proto::{CallKind, ChannelOptions, MAX_MESSAGE_SIZE, channel, status_to_fault};
use holdfast_types::{ErrorCode, Fault};
use std::error::Error;
use std::future::Future;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{ConnectError, Request, Response, Status};

use crate::Credentials;

/// The maximum number of addresses of a client. It exceeds the size of any cluster, and limits how
/// many addresses one call tries.
pub(crate) const MAX_ADDRESSES: usize = 32;
/// The backoff before the second round over all addresses. It doubles with each further round.
const FIRST_ROUND_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum backoff between two rounds.
const MAX_ROUND_BACKOFF: Duration = Duration::from_secs(1);

/// A coordinator that is only slow is waited for this many times as long as an election.
const SLOW_PATIENCE_FACTOR: u32 = 2;

/// Who a client is, and how long it tries.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Sent with every call, but only over TLS or to loopback. The cluster key and a client
    /// certificate belong to the environment's network instead.
    pub credentials: Option<Credentials>,
    /// The timeout for opening a connection.
    pub connect_timeout: Duration,
    /// The timeout for an ordinary call.
    pub call_timeout: Duration,
    /// The timeout for a call that reads a collection, plans, or changes the membership.
    pub long_call_timeout: Duration,
    /// How long after the first attempt retries may start. The default leaves ample time to replace
    /// a leader.
    pub patience: Duration,
    /// The retry period for a client that has never reached a coordinator. Its addresses are
    /// usually wrong.
    pub first_patience: Duration,
    /// How long a watch may be silent before it reconnects to another coordinator. The current one
    /// may be partitioned.
    pub watch_silence: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            credentials: None,
            connect_timeout: Duration::from_secs(1),
            // Slightly above the coordinators' own limits, so that their response arrives before
            // the client times out.
            call_timeout: Duration::from_secs(11),
            long_call_timeout: Duration::from_secs(65),
            patience: Duration::from_secs(15),
            first_patience: Duration::from_secs(4),
            watch_silence: Duration::from_secs(10),
        }
    }
}

/// Whether a call is safe to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Idempotency {
    /// The call only reads or carries an idempotency key, so a retry is harmless.
    Repeatable,
    /// The call changes something each time, so it is retried only if it certainly did not arrive.
    Mutation,
}

impl Idempotency {
    fn call_kind(self) -> CallKind {
        match self {
            Self::Repeatable => CallKind::Repeatable,
            Self::Mutation => CallKind::Mutation,
        }
    }

    /// Returns whether the call may be retried. `connected` is false if no connection could be
    /// opened.
    fn may_retry(self, fault: &Fault, connected: bool) -> bool {
        match self {
            Self::Repeatable => {
                fault.is_retryable() && fault.code != ErrorCode::StorageFull || !connected
            }
            Self::Mutation => fault.code == ErrorCode::NoLeader || !connected,
        }
    }
}

/// The connection to one coordinator.
#[derive(Debug)]
struct Endpoint {
    address: String,
    client: ControlClient<Channel>,
}

/// The coordinators of a cluster. The one that responded last is tried first.
#[derive(Debug)]
pub(crate) struct Endpoints {
    env: Env,
    options: ClientOptions,
    authorization: Option<AsciiMetadataValue>,
    endpoints: Vec<Endpoint>,
    /// The index of the coordinator that responded last.
    preferred: AtomicUsize,
    /// Whether any coordinator has ever been reached.
    reached: AtomicBool,
}

impl Endpoints {
    pub(crate) fn new(
        env: Env,
        addresses: &[String],
        options: ClientOptions,
    ) -> Result<Self, Fault> {
        if addresses.is_empty() || addresses.len() > MAX_ADDRESSES {
            return Err(Fault::invalid(format!(
                "{} coordinator addresses were given, but 1 to {MAX_ADDRESSES} are needed",
                addresses.len()
            ))
            .hint("give --coordinator host:port[,host:port…] or set HOLDFAST_COORDINATOR"));
        }
        let credentials = options.credentials.as_ref();
        let authorization = credentials.map(Credentials::to_header).transpose()?;
        let channel_options = ChannelOptions {
            confidential: authorization.is_some(),
            connect_timeout: options.connect_timeout,
            keep_alive_timeout: (options.connect_timeout * 2)
                .max(ChannelOptions::default().keep_alive_timeout),
            call_timeout: None,
            ..ChannelOptions::default()
        };
        let endpoints = addresses
            .iter()
            .map(|address| {
                let channel = check_address(address)
                    .and_then(|()| channel(Arc::clone(&env.net), address, channel_options).ok())
                    .ok_or_else(|| {
                        Fault::invalid(format!(
                            "coordinator address \"{}\" is not host:port",
                            address.escape_debug()
                        ))
                    })?;
                let client = ControlClient::new(channel)
                    .max_decoding_message_size(MAX_MESSAGE_SIZE)
                    .max_encoding_message_size(MAX_MESSAGE_SIZE);
                Ok(Endpoint {
                    address: address.clone(),
                    client,
                })
            })
            .collect::<Result<_, Fault>>()?;
        Ok(Self {
            env,
            options,
            authorization,
            endpoints,
            preferred: AtomicUsize::new(0),
            reached: AtomicBool::new(false),
        })
    }

    pub(crate) fn options(&self) -> &ClientOptions {
        &self.options
    }

    /// Returns a random request key, which makes a submission without a key safe to retry.
    pub(crate) fn fresh_key(&self) -> String {
        let a = self.env.entropy.next_u64();
        let b = self.env.entropy.next_u64();
        format!("auto-{a:016x}{b:016x}")
    }

    /// Makes the next call start at a different coordinator from the one that responded last.
    pub(crate) fn prefer_next_endpoint(&self) {
        let next = (self.preferred.load(Ordering::Relaxed) + 1) % self.endpoints.len();
        self.preferred.store(next, Ordering::Relaxed);
    }

    /// Sends a request, and retries until it succeeds, fails permanently, or runs out of time.
    pub(crate) async fn call<Q, A, F, Fut>(
        &self,
        idempotency: Idempotency,
        deadline: Duration,
        request: Q,
        send: F,
    ) -> Result<A, Fault>
    where
        Q: Clone,
        F: Fn(ControlClient<Channel>, Request<Q>) -> Fut,
        Fut: Future<Output = Result<Response<A>, Status>>,
    {
        let started = self.env.clock.monotonic();
        let mut wait = FIRST_ROUND_BACKOFF;
        let mut is_any_slow = false;
        loop {
            let first = self.preferred.load(Ordering::Relaxed);
            let mut last = None;
            for turn in 0..self.endpoints.len() {
                let index = (first + turn) % self.endpoints.len();
                let Some(endpoint) = self.endpoints.get(index) else {
                    break;
                };
                let mut request = Request::new(request.clone());
                if let Some(header) = self.authorization.clone() {
                    request.metadata_mut().insert("authorization", header);
                }
                let sent_at = self.env.clock.monotonic();
                let sending = send(endpoint.client.clone(), request);
                let status = match tokio::time::timeout(deadline, Box::pin(sending)).await {
                    Ok(Ok(response)) => {
                        self.reached.store(true, Ordering::Relaxed);
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(response.into_inner());
                    }
                    Ok(Err(status)) => status,
                    Err(_) => Status::deadline_exceeded(format!(
                        "no answer within {} ms",
                        deadline.as_millis()
                    )),
                };
                let connected = !is_connect_error(&status);
                let took = self.env.clock.monotonic().saturating_sub(sent_at);
                let is_slow = !connected && self.is_slow_connection(&status, took);
                is_any_slow |= is_slow;
                self.reached.fetch_or(connected, Ordering::Relaxed);
                let fault = if is_slow {
                    explain_slow_connection(&endpoint.address)
                } else {
                    self.explain(idempotency, &status, &endpoint.address, connected)
                };
                if !idempotency.may_retry(&fault, connected) {
                    return Err(fault);
                }
                last = Some(fault);
            }
            let waited = self.env.clock.monotonic().saturating_sub(started);
            let patience = if is_any_slow {
                self.options.patience * SLOW_PATIENCE_FACTOR
            } else {
                self.patience()
            };
            if waited + wait > patience {
                return Err(
                    last.unwrap_or_else(|| Fault::internal("no coordinator address to call"))
                );
            }
            tokio::time::sleep(self.jittered(wait)).await;
            wait = (wait * 2).min(MAX_ROUND_BACKOFF);
        }
    }

    /// Returns whether a connection has failed for lack of time. A coordinator closes a connection
    /// whose handshake is late, and may do so before the client's own timeout. A port of another
    /// service closes it at once.
    fn is_slow_connection(&self, status: &Status, took: Duration) -> bool {
        match find_io_error(status) {
            Some(ErrorKind::TimedOut) => true,
            Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
                took >= self.options.connect_timeout
            }
            _ => false,
        }
    }

    fn patience(&self) -> Duration {
        if self.reached.load(Ordering::Relaxed) {
            self.options.patience
        } else {
            self.options.first_patience
        }
    }

    /// Returns between 3/4 and 5/4 of `wait`, so that clients that lost the same leader do not
    /// retry in step.
    fn jittered(&self, wait: Duration) -> Duration {
        let quarter = wait / 4;
        let spread = u64::try_from(quarter.as_micros() * 2)
            .unwrap_or(u64::MAX)
            .max(1);
        wait - quarter + Duration::from_micros(self.env.entropy.next_u64() % spread)
    }

    fn explain(
        &self,
        idempotency: Idempotency,
        status: &Status,
        address: &str,
        connected: bool,
    ) -> Fault {
        if !connected {
            let fault = status_to_fault(status, CallKind::Repeatable);
            // The coordinator was reached, and the TLS handshake explains what is wrong.
            if matches!(
                fault.code,
                ErrorCode::WrongCluster | ErrorCode::Unauthenticated
            ) {
                return fault;
            }
            return Fault::unavailable(format!("cannot reach coordinator {address}: {}", fault.message),
            )
            .hint(
                "`holdfast protect` starts a cluster on this machine; otherwise check that `holdfast start` is running there, and give all coordinators with --coordinator or HOLDFAST_COORDINATOR",
            );
        }
        let fault = status_to_fault(status, idempotency.call_kind());
        if !status.details().is_empty() {
            return fault;
        }
        let fault = fault.context(format!("coordinator {address}"));
        match fault.code {
            ErrorCode::Unknown => fault
                .hint("the request may or may not have taken effect: check before you repeat it"),
            ErrorCode::Unavailable if fault.hint.is_none() => fault.hint(
                "check that the coordinator runs, and that this is its --listen address, not its \
                 SQL or metrics port",
            ),
            _ => fault,
        }
    }
}

/// Returns `Some` if an address has a host and a port.
fn check_address(address: &str) -> Option<()> {
    let (host, port) = address.rsplit_once(':')?;
    let legal = |c: char| c.is_ascii_alphanumeric() || "-_.[]:".contains(c);
    (!host.is_empty() && host.chars().all(legal) && port.parse::<u16>().is_ok()).then_some(())
}

/// Returns whether the connection could not be opened, in which case the request was certainly not
/// sent.
fn is_connect_error(status: &Status) -> bool {
    let mut cause = Error::source(status);
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

fn explain_slow_connection(address: &str) -> Fault {
    Fault::unavailable(format!("coordinator {address} has not answered in time"))
        .hint("its machine may be overloaded or off, or a firewall may drop the packets")
}

/// Returns the kind of the innermost I/O error behind a status.
fn find_io_error(status: &Status) -> Option<ErrorKind> {
    let causes = std::iter::successors(Error::source(status), |error| (*error).source());
    causes
        .filter_map(|error| error.downcast_ref::<std::io::Error>())
        .last()
        .map(std::io::Error::kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_surely_did_not_arrive_is_sent_again() {
        let cases = [
            // code, connected, retry if repeatable?, retry if mutation?
            (ErrorCode::NoLeader, true, true, true),
            (ErrorCode::Unavailable, true, true, false),
            (ErrorCode::Unavailable, false, true, true),
            (ErrorCode::Unknown, true, true, false),
            (ErrorCode::DeadlineExceeded, true, true, false),
            (ErrorCode::StorageFull, true, false, false),
            (ErrorCode::NotFound, true, false, false),
            (ErrorCode::ChainRule, true, false, false),
            (ErrorCode::Internal, true, false, false),
        ];
        for (code, connected, repeatable, mutation) in cases {
            let fault = Fault::new(code, "x");
            assert_eq!(
                Idempotency::Repeatable.may_retry(&fault, connected),
                repeatable,
                "{code:?}"
            );
            assert_eq!(
                Idempotency::Mutation.may_retry(&fault, connected),
                mutation,
                "{code:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_broken_connection_suggests_checking_the_port() {
        // No call is made, so nothing connects.
        let address = "127.0.0.1:1".to_owned();
        let addresses = std::slice::from_ref(&address);
        let endpoints = Endpoints::new(Env::system(), addresses, ClientOptions::default());
        let endpoints = endpoints.expect("a client");
        let status = Status::unavailable("broken");
        let fault = endpoints.explain(Idempotency::Repeatable, &status, &address, true);
        assert!(fault.hint.is_some_and(|hint| hint.contains("--listen")));
    }

    #[tokio::test]
    async fn a_handshake_that_is_closed_late_counts_as_slow() {
        // No call is made, so nothing connects.
        let addresses = ["127.0.0.1:1".to_owned()];
        let endpoints = Endpoints::new(Env::system(), &addresses, ClientOptions::default());
        let endpoints = endpoints.expect("a client");
        let is_slow = |kind: ErrorKind, seconds| {
            let status = Status::from_error(Box::new(std::io::Error::from(kind)));
            endpoints.is_slow_connection(&status, Duration::from_secs(seconds))
        };
        assert!(is_slow(ErrorKind::UnexpectedEof, 5));
        assert!(!is_slow(ErrorKind::UnexpectedEof, 0));
        assert!(!is_slow(ErrorKind::ConnectionRefused, 5));
        assert!(is_slow(ErrorKind::TimedOut, 0));
    }

    #[test]
    fn addresses_are_host_and_port() {
        for good in ["127.0.0.1:7420", "node-1.example:1", "[::1]:80"] {
            assert!(check_address(good).is_some(), "{good}");
        }
        for bad in ["", "host", ":1", "host:", "host:99999", "a b:1", "h/x:1"] {
            assert!(check_address(bad).is_none(), "{bad}");
        }
    }
}
