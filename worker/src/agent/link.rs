//! Maintains one stream to the current leader.

use actix::Addr;
use holdfast_env::LogLimit;
use holdfast_proto::v1::leader_message::Body;
use holdfast_proto::v1::worker_link_client::WorkerLinkClient;
use holdfast_proto::{
    CallKind, ChannelOptions, MAX_MESSAGE_SIZE, channel, status_to_fault, v1, wire_to_fault,
};
use holdfast_types::{ErrorCode, Fault};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tracing::{debug, info, warn};

use super::Agent;
use super::finder::{LeaderFinder, NextTry};
use super::messages::{Dismissal, GetHello, Inbound, SessionEnded, SessionStart};
use crate::bounds::{FOLLOWERS, OUTBOX_SPARE, SESSION_DEADLINE, TASKS_PER_SLOT, WELCOME_DEADLINE};
use crate::core::Core;

/// The outcome of one attempt to connect to a leader.
enum LinkEnd {
    /// The coordinator is unreachable or did not respond.
    Unreachable(Fault),
    /// Another coordinator is the leader.
    NotLeader(v1::NotLeader),
    /// The leader rejected this worker.
    Dismissed(Fault),
    /// The leader had accepted this worker, but the stream broke.
    Lost(Fault),
    /// The agent is gone or has sent Goodbye, so no stream is needed.
    Unwanted,
}

/// Keeps a stream to the leader open.
pub(super) struct LeaderLink {
    shared: Arc<Core>,
    agent: Addr<Agent>,
    finder: LeaderFinder,
    sessions: u64,
    refusals: LogLimit,
}

impl LeaderLink {
    pub(super) fn new(shared: Arc<Core>, agent: Addr<Agent>) -> Self {
        let finder = LeaderFinder::new(
            shared.config.coordinators.clone(),
            shared.env.entropy.next_u64(),
        );
        Self {
            shared,
            agent,
            finder,
            sessions: 0,
            refusals: LogLimit::default(),
        }
    }

    /// Runs until the agent is gone or this worker is permanently dismissed.
    pub(super) async fn run(mut self) {
        loop {
            let address = match self.finder.next(self.shared.env.entropy.next_u64()) {
                NextTry::Pause(pause) => {
                    tokio::time::sleep(pause).await;
                    continue;
                }
                NextTry::Address(address) => address,
            };
            match self.session(&address).await {
                LinkEnd::Unreachable(fault) if is_refusal(&fault) => {
                    if let Some(times) = self.refusals.count(self.shared.env.clock.monotonic()) {
                        warn!(%address, %fault, times, "cannot connect");
                    }
                }
                LinkEnd::Unreachable(fault) => {
                    debug!(%address, %fault, "no leader found at this address")
                }
                LinkEnd::NotLeader(answer) => {
                    self.finder.redirected(&answer.leader, &answer.coordinators);
                }
                LinkEnd::Lost(fault) => warn!(%address, %fault, "lost the leader"),
                LinkEnd::Dismissed(fault) => {
                    warn!(%address, %fault, "the leader rejected this worker");
                    let retryable = fault.is_retryable();
                    if self.agent.send(Dismissal(fault)).await.is_err() || !retryable {
                        return;
                    }
                }
                LinkEnd::Unwanted => return,
            }
        }
    }

    /// Makes one connection attempt and, if it succeeds, serves the stream until it ends.
    async fn session(&mut self, address: &str) -> LinkEnd {
        // Read the clock before building the Hello. The fence must count from no later than its
        // send time.
        let hello_sent = self.shared.env.clock.monotonic();
        let Ok(Some(hello)) = self.agent.send(GetHello).await else {
            return LinkEnd::Unwanted;
        };
        let capacity =
            self.shared.config.slots as usize * TASKS_PER_SLOT + FOLLOWERS + OUTBOX_SPARE;
        let (outbox, queue) = mpsc::channel(capacity);
        let hello = v1::WorkerMessage {
            body: Some(v1::worker_message::Body::Hello(hello)),
        };
        if outbox.try_send(hello).is_err() {
            return LinkEnd::Unreachable(protocol_error("its outbox is closed"));
        }
        let mut inbound = match self.open(address, queue).await {
            Ok(inbound) => inbound,
            // Before the first session, this error means that the worker has the wrong key. After a
            // session, the coordinator's key would be the wrong one.
            Err(fault) if fault.code == ErrorCode::WrongCluster && self.sessions == 0 => {
                return LinkEnd::Dismissed(fault);
            }
            Err(fault) => return LinkEnd::Unreachable(fault),
        };
        let first = tokio::time::timeout(WELCOME_DEADLINE, self.receive(&mut inbound)).await;
        let welcome = match first.unwrap_or_else(|_| Err(protocol_error("no response to Hello"))) {
            Ok(Body::Welcome(welcome)) => welcome,
            Ok(Body::NotLeader(answer)) => return LinkEnd::NotLeader(answer),
            Ok(Body::Dismissed(dismissed)) => return LinkEnd::Dismissed(reason(dismissed)),
            Ok(_) => {
                return LinkEnd::Unreachable(protocol_error("the first response is not a Welcome"));
            }
            Err(fault) => return LinkEnd::Unreachable(fault),
        };
        self.finder.welcomed(&welcome.coordinators);
        self.sessions += 1;
        info!(leader = address, "found the leader");
        let session = self.sessions;
        let cut = CancellationToken::new();
        let welcomed = SessionStart {
            session,
            leader: address.to_owned(),
            hello_sent,
            welcome,
            outbox,
            cut: cut.clone(),
        };
        if self.agent.send(welcomed).await.is_err() {
            return LinkEnd::Unwanted;
        }
        let ended = self.listen(session, &mut inbound, &cut).await;
        let now = self.shared.env.clock.monotonic();
        self.finder.lost(now.saturating_sub(hello_sent));
        if self.agent.send(SessionEnded { session }).await.is_err() {
            return LinkEnd::Unwanted;
        }
        ended
    }

    async fn open(
        &self,
        address: &str,
        queue: mpsc::Receiver<v1::WorkerMessage>,
    ) -> Result<Streaming<v1::LeaderMessage>, Fault> {
        let options = ChannelOptions {
            // The call is the long-lived stream itself.
            call_timeout: None,
            keep_alive_interval: Duration::from_secs(1),
            ..ChannelOptions::default()
        };
        let channel =
            channel(Arc::clone(&self.shared.env.net), address, options).map_err(|error| {
                protocol_error(&format!("\"{address}\" is not an address: {error}"))
            })?;
        let mut client = WorkerLinkClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_SIZE)
            .max_encoding_message_size(MAX_MESSAGE_SIZE);
        let opening = client.session(ReceiverStream::new(queue));
        match tokio::time::timeout(SESSION_DEADLINE, opening).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(status_to_fault(&status, CallKind::Repeatable)),
            Err(_) => Err(protocol_error("no response")),
        }
    }

    /// Forwards the leader's messages to the agent until the stream ends or is cut. The agent's
    /// mailbox provides backpressure.
    async fn listen(
        &self,
        session: u64,
        inbound: &mut Streaming<v1::LeaderMessage>,
        cut: &CancellationToken,
    ) -> LinkEnd {
        loop {
            let received = tokio::select! {
                biased;
                () = cut.cancelled() => return LinkEnd::Lost(protocol_error("the stream was abandoned")),
                received = self.receive(inbound) => received,
            };
            let body = match received {
                Ok(Body::NotLeader(answer)) => return LinkEnd::NotLeader(answer),
                Ok(Body::Dismissed(dismissed)) => return LinkEnd::Dismissed(reason(dismissed)),
                Ok(body) => body,
                Err(fault) => return LinkEnd::Lost(fault),
            };
            if self.agent.send(Inbound { session, body }).await.is_err() {
                return LinkEnd::Unwanted;
            }
        }
    }

    /// Returns the next message whose body this version understands.
    async fn receive(&self, inbound: &mut Streaming<v1::LeaderMessage>) -> Result<Body, Fault> {
        loop {
            match inbound.message().await {
                Ok(Some(v1::LeaderMessage {
                    body: Some(body),
                    confine_paths,
                })) => {
                    // A coordinator that turns the worker away may have an outdated ledger.
                    if !matches!(body, Body::NotLeader(_) | Body::Dismissed(_)) {
                        self.shared
                            .confine_paths
                            .store(confine_paths, Ordering::SeqCst);
                    }
                    return Ok(body);
                }
                // Skip a message from a newer leader, which must not rely on older workers
                // understanding it.
                Ok(Some(v1::LeaderMessage { body: None, .. })) => {}
                Ok(None) => return Err(protocol_error("the coordinator ended the stream")),
                Err(status) => return Err(status_to_fault(&status, CallKind::Repeatable)),
            }
        }
    }
}

fn reason(dismissed: v1::Dismissed) -> Fault {
    dismissed.fault.map_or_else(
        || Fault::precondition("the leader dismissed this worker without a reason"),
        wire_to_fault,
    )
}

/// Returns whether one side did not accept the other's certificate. A retry rarely helps then.
fn is_refusal(fault: &Fault) -> bool {
    matches!(
        fault.code,
        ErrorCode::Unauthenticated | ErrorCode::WrongCluster
    )
}

fn protocol_error(what: &str) -> Fault {
    Fault::unavailable(what)
}
