//! Accepts a request for a layer: a backup or a compaction.

use holdfast_proto::v1;
use holdfast_types::Fault;

use super::{Additions, compaction, submit_scheduled};
use crate::core::Core;
use crate::submit::own_key;

/// Accepts a backup.
pub(crate) async fn submit_backup(
    core: &Core,
    request: v1::SubmitBackupRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    own_key(&request.request_key)?;
    if let Some(v1::submit_backup_request::Layer::Compact(_)) = &request.layer {
        return compaction::submit_compaction(core, request).await;
    }
    let accepted = submit_scheduled(core, request, Additions::default()).await?;
    Ok(accepted.response)
}
