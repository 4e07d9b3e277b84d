//! The control API of a cluster.

use async_trait::async_trait;
use futures::stream::BoxStream;
use holdfast_proto::v1;
use holdfast_types::Fault;
use std::fmt::Debug;

/// A stream of a job's state after each change. It ends when the job is terminal.
pub type JobStream = BoxStream<'static, Result<v1::Job, Fault>>;

/// Declares the trait from [the table of calls](crate::control_calls).
macro_rules! declare_api {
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
        /// The operations of a cluster. The coordinator implements them in process, and
        /// [`crate::GrpcClient`] remotely.
        ///
        /// If a mutating call fails after it was sent, the result is `Unknown`, never a definite
        /// failure. Retry it with the same request key, or check the state. All methods are
        /// cancel-safe in that sense.
        #[async_trait]
        pub trait ControlApi: Debug + Send + Sync {
            /// Streams a job's current state and each change, until the job is terminal.
            async fn watch_job(&self, job: u64) -> Result<JobStream, Fault>;

            $($(#[$call_doc])*
            async fn $call(&self, request: v1::$call_request) -> Result<v1::$call_response, Fault>;)*

            $($(#[$query_doc])*
            async fn $query(
                &self,
                $($query_field: $query_type),*
            ) -> Result<v1::$query_response, Fault>;)*

            $($(#[$order_doc])*
            async fn $order(&self, $($order_field: $order_type),*) -> Result<(), Fault>;)*
        }
    };
}

crate::control_calls!(declare_api);
