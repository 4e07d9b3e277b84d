//! Forwards requests that the leader can answer better. They go over gRPC with a deadline, and are
//! marked so that they are not forwarded again.

use holdfast_env::Env;
use holdfast_proto::v1::control_client::ControlClient;
use holdfast_proto::{CallKind, ChannelOptions, MAX_MESSAGE_SIZE, channel, status_to_fault};
use holdfast_types::{ErrorCode, Fault, Opaque};
use parking_lot::Mutex;
use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::access::call::name_caller;
use crate::core::Core;

/// The header that marks a request forwarded to the leader. The recipient must answer it itself.
pub const PASSED_ON: &str = "holdfast-passed-on";

/// The timeout for the leader's response. It is shorter than any client's, which leaves time to
/// answer from this node's own state.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);
/// For the leader's answer to a question that the cluster's health depends on. Nobody else can give
/// it, so it gets nearly all the time that a client allows.
pub(super) const HEALTH_TIMEOUT: Duration = Duration::from_secs(4);
/// For the leader's answer to a request that needs workers. Longer than the leader waits for them.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(55);

/// The cached gRPC channel to the leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaderChannel(Opaque<Mutex<Option<(String, Channel)>>>);

impl LeaderChannel {
    /// Forwards a request to the leader, if that is another reachable node. Returns `None` if this
    /// node must answer it.
    pub(crate) async fn forward<Q, A, F>(
        &self,
        core: &Core,
        limit: Duration,
        question: Q,
        call: impl FnOnce(ControlClient<Channel>, Request<Q>) -> F,
    ) -> Option<Result<A, Fault>>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let (leader, address) = core.replica.leader()?;
        if leader == core.config.raft.node {
            return None;
        }
        let client = self.client(&core.env, &address)?;
        let mut request = passed_on(question);
        name_caller(&mut request);
        match tokio::time::timeout(limit, call(client, request)).await {
            Ok(Ok(answer)) => Some(Ok(answer.into_inner())),
            Ok(Err(status)) => {
                let fault = status_to_fault(&status, CallKind::Repeatable);
                let unreachable = matches!(
                    fault.code,
                    ErrorCode::Unavailable | ErrorCode::NoLeader | ErrorCode::DeadlineExceeded
                );
                (!unreachable).then_some(Err(fault))
            }
            Err(_) => None,
        }
    }

    fn client(&self, env: &Env, address: &str) -> Option<ControlClient<Channel>> {
        let mut leader_channel = self.0.lock();
        let channel = match &*leader_channel {
            Some((known, channel)) if known == address => channel.clone(),
            _ => {
                let options = ChannelOptions {
                    call_timeout: None,
                    ..ChannelOptions::default()
                };
                let fresh = channel(Arc::clone(&env.net), address, options).ok()?;
                *leader_channel = Some((address.to_owned(), fresh.clone()));
                fresh
            }
        };
        Some(ControlClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE))
    }
}

fn passed_on<Q>(question: Q) -> Request<Q> {
    let mut request = Request::new(question);
    let mark = MetadataValue::from_static("1");
    request.metadata_mut().insert(PASSED_ON, mark);
    request
}
