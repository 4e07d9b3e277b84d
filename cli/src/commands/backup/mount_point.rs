//! Keeps a backup by address off the mount point of a schedule's absent disk. It would make the disk seem back.

use holdfast_client::ControlApi;
use holdfast_collection::{Reference, Scheme};
use holdfast_types::{ErrorCode, Fault};
use std::path::Path;
use std::time::Duration;

use crate::context::Context;

/// A cluster that is down must not delay the backup for long.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// Fails if `into` is a directory without an index of backups, and a schedule of the cluster has backups there.
pub(super) async fn refuse_bare(context: &Context, into: &str) -> Result<(), Fault> {
    let Ok(Reference::Store(uri)) = into.parse() else {
        return Ok(());
    };
    let is_bare =
        uri.scheme() == Scheme::File && !Path::new(uri.place()).join("metadata/index").exists();
    if !is_bare || !context.may_have_cluster().await {
        return Ok(());
    }
    let listing = async { context.client()?.list_schedules().await };
    let Ok(Ok(listed)) = tokio::time::timeout(ANSWERS_WITHIN, listing).await else {
        return Ok(());
    };
    let address = uri.to_string();
    let mut schedules = listed.schedules.iter();
    if schedules.any(|schedule| schedule.into == address && !schedule.newest_backup.is_empty()) {
        return Err(Fault {
            code: ErrorCode::FailedPrecondition,
            ..uri.unmounted_error()
        });
    }
    Ok(())
}
