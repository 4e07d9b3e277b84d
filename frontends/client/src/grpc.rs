//! The gRPC client.

use async_trait::async_trait;
use holdfast_env::Env;
use holdfast_proto::v1;
use holdfast_types::Fault;
use std::sync::Arc;
use std::time::Duration;

use crate::retry::{ClientOptions, Endpoints, Idempotency};
use crate::{ControlApi, JobStream};

/// A remote [`ControlApi`] over gRPC.
///
/// The client has several coordinators, and tries the next when one is unreachable or has no
/// leader. It retries reads and submissions within [`ClientOptions::patience`]. A submission
/// without a request key gets a random one, which makes it idempotent. Other changes are retried
/// only if they certainly did not arrive, and a lost response to them is `Unknown`.
///
/// Every call has a deadline, and every message a size limit. Clones share their connections.
#[derive(Debug, Clone)]
pub struct GrpcClient {
    endpoints: Arc<Endpoints>,
}

impl GrpcClient {
    /// Creates a client for the coordinators at these addresses (`host:port`). It connects lazily.
    ///
    /// # Errors
    /// There is no address, there are too many, or one is not `host:port`.
    pub fn new(env: Env, addresses: &[String], options: ClientOptions) -> Result<Self, Fault> {
        Ok(Self {
            endpoints: Arc::new(Endpoints::new(env, addresses, options)?),
        })
    }

    fn short(&self) -> Duration {
        self.endpoints.options().call_timeout
    }

    fn long(&self) -> Duration {
        self.endpoints.options().long_call_timeout
    }

    fn keyed(&self, key: String) -> String {
        if key.is_empty() {
            self.endpoints.fresh_key()
        } else {
            key
        }
    }
}

/// Makes one unary call: `call!(client, kind, time limit, method, request)`.
macro_rules! call {
    ($client:ident, Submission, $limit:ident, $method:ident, $request:ident) => {{
        let mut request = $request;
        request.request_key = $client.keyed(request.request_key);
        call!($client, IdempotentChange, $limit, $method, request)
    }};
    (@idempotency Read) => {
        Idempotency::Repeatable
    };
    (@idempotency IdempotentChange) => {
        Idempotency::Repeatable
    };
    (@idempotency Change) => {
        Idempotency::Mutation
    };
    ($client:ident, $kind:ident, $limit:ident, $method:ident, $request:ident) => {
        $client
            .endpoints
            .call(
                call!(@idempotency $kind),
                $client.$limit(),
                $request,
                |mut client, request| async move { client.$method(request).await },
            )
            .await
    };
}

/// Implements the client from [the table of calls](crate::control_calls).
macro_rules! implement_client {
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
        #[async_trait]
        impl ControlApi for GrpcClient {
            async fn watch_job(&self, job: u64) -> Result<JobStream, Fault> {
                crate::watch::watch(Arc::clone(&self.endpoints), job).await
            }

            $(async fn $call(
                &self,
                request: v1::$call_request,
            ) -> Result<v1::$call_response, Fault> {
                call!(self, $call_kind, $call_limit, $call, request)
            })*

            $(async fn $query(
                &self,
                $($query_field: $query_type),*
            ) -> Result<v1::$query_response, Fault> {
                let request = v1::$query_request { $($query_field: $query_field.into()),* };
                call!(self, $query_kind, $query_limit, $query, request)
            })*

            $(async fn $order(&self, $($order_field: $order_type),*) -> Result<(), Fault> {
                let request = v1::$order_request { $($order_field: $order_field.into()),* };
                call!(self, $order_kind, $order_limit, $order, request).map(|_| ())
            })*
        }
    };
}

crate::control_calls!(implement_client);
