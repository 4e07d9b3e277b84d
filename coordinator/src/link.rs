//! The `WorkerLink` service: one stream per worker, kept by the current leader.

mod greeting;
mod holder;
mod logins;
mod session;
mod task_outcome;

use holdfast_proto::v1::worker_link_server::{WorkerLink, WorkerLinkServer};
use holdfast_proto::{MAX_MESSAGE_SIZE, NodesOnly, Peer, fault_to_status, v1};
use holdfast_types::{ErrorCode, Fault};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use crate::core::Core;
use crate::sessions::OUTBOX_CAPACITY;

pub(crate) use session::not_leader;

/// The maximum number of open streams. More workers need more than one cluster.
const MAX_STREAMS: usize = 4096;

/// The service. It serves only the processes of the cluster.
#[derive(Debug)]
pub(crate) struct WorkerLinkService {
    core: Arc<Core>,
    nodes: NodesOnly,
    places: Arc<Semaphore>,
}

impl WorkerLinkService {
    pub(crate) fn new(core: Arc<Core>, nodes: NodesOnly) -> Self {
        Self {
            core,
            nodes,
            places: Arc::new(Semaphore::new(MAX_STREAMS)),
        }
    }

    /// Converts the service to a tonic server with its message size limit.
    pub(crate) fn into_server(self) -> WorkerLinkServer<Self> {
        WorkerLinkServer::new(self).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }
}

#[tonic::async_trait]
impl WorkerLink for WorkerLinkService {
    type SessionStream = BoxStream<v1::LeaderMessage>;

    async fn session(
        &self,
        request: Request<Streaming<v1::WorkerMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let peer = Peer::of(&request);
        let checked = self.nodes.check(&peer);
        checked.map_err(|fault| fault_to_status(&fault))?;
        let (outbox, inbox) = mpsc::channel(OUTBOX_CAPACITY);
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| {
            fault_to_status(&Fault::new(
                ErrorCode::ResourceExhausted,
                format!(
                    "this coordinator has reached its limit of {MAX_STREAMS} connected workers"
                ),
            ))
        })?;
        let core = Arc::clone(&self.core);
        // The response headers must be sent before the first message is read, because the worker
        // may wait for them.
        tokio::spawn(async move {
            session::run(core, request.into_inner(), outbox).await;
            drop(place);
        });
        let confine_paths = self.core.config.confines_paths;
        let messages = ReceiverStream::new(inbox).map(move |message| {
            message.map(|message| v1::LeaderMessage {
                confine_paths,
                ..message
            })
        });
        Ok(Response::new(Box::pin(messages)))
    }
}
