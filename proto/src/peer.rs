//! The peer of a gRPC call, and the guard of services that only the cluster's processes may call.

use holdfast_env::{Clock, Identity, LogLimit, PeerIdentity};
use holdfast_types::{ErrorCode, Fault};
use std::sync::Arc;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use crate::fault_to_status;

/// The other end of the connection that a call came over.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// Its `host:port`.
    pub address: String,
    /// What it proved in the handshake.
    pub identity: PeerIdentity,
}

impl Peer {
    /// Returns the peer of a call. A call that came over no connection has proved nothing.
    #[must_use]
    pub fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }
}

/// Refuses every call that does not come from a process of the cluster.
#[derive(Debug, Clone)]
pub struct NodesOnly {
    admits_plaintext: bool,
    clock: Arc<dyn Clock>,
    refusals: Arc<LogLimit>,
}

impl NodesOnly {
    /// Creates the guard. The clock spaces its log lines.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            admits_plaintext: false,
            clock,
            refusals: Arc::default(),
        }
    }

    /// Also admits every peer without TLS, as an `mvcc` member does that needs no key.
    #[must_use]
    pub fn or_plaintext(self) -> Self {
        Self {
            admits_plaintext: true,
            ..self
        }
    }

    /// Puts the guard in front of a service.
    pub fn guard<S>(&self, service: S) -> InterceptedService<S, Self> {
        InterceptedService::new(service, self.clone())
    }

    /// Checks that the peer is a process of the cluster, and logs a refusal.
    ///
    /// # Errors
    /// [`ErrorCode::Unauthenticated`], with the way out.
    pub fn check(&self, peer: &Peer) -> Result<(), Fault> {
        let fault = match peer.identity.get() {
            Identity::Node => return Ok(()),
            Identity::Plaintext if self.admits_plaintext => return Ok(()),
            Identity::Plaintext => Fault::new(ErrorCode::Unauthenticated, "this service needs TLS")
                .hint("use this cluster's key (--key-file)"),
            Identity::Anonymous | Identity::User(_) => Fault::new(
                ErrorCode::Unauthenticated,
                "this service is only for the processes of the cluster",
            )
            .hint("use the cluster key (--key-file)"),
        };
        if let Some(times) = self.refusals.count(self.clock.monotonic()) {
            tracing::warn!(peer = %peer.address, %fault, times, "refused a call");
        }
        Err(fault)
    }
}

impl Interceptor for NodesOnly {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let checked = self.check(&Peer::of(&request));
        checked.map_err(|fault| fault_to_status(&fault))?;
        Ok(request)
    }
}
