//! The entry of the control service: callers are authenticated, and their requests are bounded in
//! number and in time.

use futures::future::BoxFuture;
use holdfast_client::ControlApi;
use holdfast_proto::{CallKind, Peer, fault_to_status};
use holdfast_types::{ErrorCode, Fault};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::Coordinator;
use crate::access::{Guard, login};

/// Bounds the number of concurrent requests.
#[derive(Debug)]
pub(super) struct RequestLimiter {
    api: Coordinator,
    room: Arc<Semaphore>,
}

/// An admitted request. It counts against the limit until it is dropped.
pub(super) struct RequestPermit {
    /// The API that serves the request.
    pub(super) api: Guard,
    _permit: OwnedSemaphorePermit,
}

impl RequestLimiter {
    /// Creates a gate that admits `room` requests at once.
    pub(super) fn new(api: Coordinator, room: usize) -> Self {
        Self {
            api,
            room: Arc::new(Semaphore::new(room)),
        }
    }

    /// Admits or refuses a request. Unauthenticated callers are refused before they count against
    /// the limit.
    pub(super) fn enter<'a, T>(
        &'a self,
        request: &'a Request<T>,
    ) -> BoxFuture<'a, Result<RequestPermit, Status>> {
        Box::pin(self.admit(Peer::of(request), request.metadata()))
    }

    /// The part of [`Self::enter`] that is compiled once, and not for each type of request.
    async fn admit(&self, peer: Peer, metadata: &MetadataMap) -> Result<RequestPermit, Status> {
        let api = login::of_request(&self.api, &peer, metadata).await;
        let api = api.map_err(|fault| fault_to_status(&fault))?;
        let permit = Arc::clone(&self.room).try_acquire_owned().map_err(|_| {
            fault_to_status(
                &Fault::new(
                    ErrorCode::ResourceExhausted,
                    "this coordinator has too many requests in flight",
                )
                .hint("try again in a moment, or ask another coordinator"),
            )
        })?;
        Ok(RequestPermit {
            api,
            _permit: permit,
        })
    }

    /// Admits a request, runs it within its deadline, and converts the result to a response.
    pub(super) async fn unary<Q, A>(
        &self,
        request: Request<Q>,
        kind: CallKind,
        deadline: Duration,
        work: impl for<'a> FnOnce(&'a dyn ControlApi, Q) -> BoxFuture<'a, Result<A, Fault>> + Send,
    ) -> Result<Response<A>, Status>
    where
        Q: Send + Sync,
        A: Send,
    {
        let entered = self.enter(&request).await?;
        let work = work(&entered.api, request.into_inner());
        match tokio::time::timeout(deadline, work).await {
            Ok(Ok(answer)) => Ok(Response::new(answer)),
            Ok(Err(fault)) => Err(fault_to_status(&fault)),
            Err(_) => Err(fault_to_status(&late(kind, deadline))),
        }
    }
}

/// Builds the error for a request that exceeded its deadline.
pub(super) fn late(kind: CallKind, deadline: Duration) -> Fault {
    let seconds = deadline.as_secs_f64();
    match kind {
        CallKind::Repeatable => Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("the request was not answered within {seconds} s"),
        ),
        CallKind::Mutation => Fault::new(
            ErrorCode::Unknown,
            format!("the request was not answered within {seconds} s; it may still take effect"),
        )
        .hint("check whether it took effect, or repeat it with the same request key"),
    }
}
