//! Calls that read an export. They go through the leader, because only it has the workers' streams.

use holdfast_proto::v1;
use holdfast_types::Fault;

use super::coordinator::Coordinator;
use super::forwarding::CHECK_TIMEOUT;
use crate::exports;

impl Coordinator {
    pub(super) async fn begin_export(
        &self,
        request: v1::OpenExportRequest,
    ) -> Result<v1::OpenExportResponse, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.open_export(request).await },
        );
        match forwarding.await {
            Some(answer) => answer,
            None => Box::pin(exports::open(self.core(), request)).await,
        }
    }

    pub(super) async fn answer_export(
        &self,
        request: v1::ReadExportRequest,
    ) -> Result<v1::ExportChunk, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.read_export(request).await },
        );
        match forwarding.await {
            Some(answer) => answer,
            None => Box::pin(exports::read(self.core(), request)).await,
        }
    }
}
