//! The gRPC `Control` service over the [`ControlApi`] of each request's caller.
//!
//! Every request is bounded in size (see [`MAX_CONTROL_MESSAGE`]), in number (a semaphore; more are
//! refused with `ResourceExhausted` and not queued, so that a flood of requests costs the cluster
//! nothing) and in time.

use futures::StreamExt;
use futures::stream::BoxStream;
use holdfast_client::ControlApi;
use holdfast_proto::v1::control_server::{Control, ControlServer};
use holdfast_proto::{CallKind, fault_to_status, v1};
use tonic::{Request, Response, Status};

use super::Coordinator;
use super::gate::{RequestLimiter, late};
use crate::control_limits::ControlLimits;

/// The maximum size of a control request, in bytes. The largest valid one, a source with a few
/// thousand members, is far smaller.
pub const MAX_CONTROL_MESSAGE: usize = 1024 * 1024;

/// The gRPC `Control` service.
#[derive(Debug)]
pub struct ControlService {
    limits: ControlLimits,
    requests: RequestLimiter,
    watches: RequestLimiter,
}

impl ControlService {
    /// The service of a coordinator.
    pub fn new(api: &Coordinator, limits: ControlLimits) -> Self {
        Self {
            limits,
            requests: RequestLimiter::new(api.clone(), limits.requests),
            watches: RequestLimiter::new(api.clone(), limits.watches),
        }
    }

    /// Opens the stream of a job's states.
    async fn watch(
        &self,
        request: Request<v1::GetJobRequest>,
    ) -> Result<Response<WatchStream>, Status> {
        let entered = self.watches.enter(&request).await?;
        let job = request.into_inner().job;
        let opened = tokio::time::timeout(self.limits.short, entered.api.watch_job(job)).await;
        let stream = opened
            .unwrap_or_else(|_| Err(late(CallKind::Repeatable, self.limits.short)))
            .map_err(|fault| fault_to_status(&fault))?;
        let stream = stream.map(move |item| {
            // The closure holds the permit, which is released when the stream is dropped.
            let _place = &entered;
            item.map_err(|fault| fault_to_status(&fault))
        });
        Ok(Response::new(stream.boxed()))
    }

    /// Converts the service to a tonic server with its message size limit.
    #[must_use]
    pub(crate) fn into_server(self) -> ControlServer<Self> {
        ControlServer::new(self).max_decoding_message_size(MAX_CONTROL_MESSAGE)
    }
}

/// A job stream that counts against the watch limit for as long as it is read.
type WatchStream = BoxStream<'static, Result<v1::Job, Status>>;

/// A field of a request, as a method of [`ControlApi`] takes it.
trait Argument<'a> {
    type Lent;

    fn lend(&'a self) -> Self::Lent;
}

impl<'a> Argument<'a> for String {
    type Lent = &'a str;

    fn lend(&'a self) -> &'a str {
        self
    }
}

impl Argument<'_> for u64 {
    type Lent = u64;

    fn lend(&self) -> u64 {
        *self
    }
}

macro_rules! call_kind {
    (Read) => {
        CallKind::Repeatable
    };
    ($change:ident) => {
        CallKind::Mutation
    };
}

/// Implements the service from the table of calls in `holdfast_client`.
macro_rules! implement_service {
    (
        unary { $(
            $(#[$call_doc:meta])*
            $call:ident($call_request:ident) -> $call_response:ident:
                $call_kind:ident, $call_limit:ident;
        )* }
        queries { $(
            $(#[$query_doc:meta])*
            $query:ident($query_request:ident { $($query_field:ident: $query_type:ty),* })
                -> $query_response:ident: $query_kind:ident, $query_limit:ident;
        )* }
        orders { $(
            $(#[$order_doc:meta])*
            $order:ident($order_request:ident { $($order_field:ident: $order_type:ty),* })
                -> $order_response:ident: $order_kind:ident, $order_limit:ident;
        )* }
    ) => {
        #[tonic::async_trait]
        impl Control for ControlService {
            type WatchJobStream = WatchStream;

            async fn watch_job(
                &self,
                request: Request<v1::GetJobRequest>,
            ) -> Result<Response<WatchStream>, Status> {
                self.watch(request).await
            }

            $(async fn $call(
                &self,
                request: Request<v1::$call_request>,
            ) -> Result<Response<v1::$call_response>, Status> {
                let kind = call_kind!($call_kind);
                self.requests
                    .unary(request, kind, self.limits.$call_limit, |api, message| api.$call(message))
                    .await
            })*

            $(async fn $query(
                &self,
                request: Request<v1::$query_request>,
            ) -> Result<Response<v1::$query_response>, Status> {
                let kind = call_kind!($query_kind);
                self.requests
                    .unary(request, kind, self.limits.$query_limit, |api, message| {
                        let v1::$query_request { $($query_field),* } = message;
                        Box::pin(async move { api.$query($($query_field.lend()),*).await })
                    })
                    .await
            })*

            $(async fn $order(
                &self,
                request: Request<v1::$order_request>,
            ) -> Result<Response<v1::$order_response>, Status> {
                let kind = call_kind!($order_kind);
                self.requests
                    .unary(request, kind, self.limits.$order_limit, |api, message| {
                        let v1::$order_request { $($order_field),* } = message;
                        Box::pin(async move {
                            api.$order($($order_field.lend()),*).await?;
                            Ok(v1::$order_response {})
                        })
                    })
                    .await
            })*
        }
    };
}

holdfast_client::control_calls!(implement_service);
