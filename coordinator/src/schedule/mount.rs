//! Keeps a schedule from starting anew in the empty directory that an unmounted disk leaves.

use holdfast_collection::CollectionUri;
use holdfast_types::{BackupTemplate, ErrorCode, Fault};

use crate::core::Core;
use crate::jobs::expiry::open_collection;

/// Fails if this cluster has backups in a directory that shows no trace of any.
pub(crate) async fn check_mounted(core: &Core, template: &BackupTemplate) -> Result<(), Fault> {
    let address = &template.collection;
    let has_backups = core
        .replica
        .read(|ledger| ledger.catalogue().of_collection(address).next().is_some());
    let uri = match address.parse::<CollectionUri>() {
        Ok(uri) if has_backups && uri.is_directory() => uri,
        _ => return Ok(()),
    };
    match open_collection(core, template).await {
        Ok(store) => {
            let what = format!("looking for the backups in {address}");
            core.bounded(what, store.check_mounted()).await
        }
        Err(fault) if fault.code == ErrorCode::NotFound => Err(uri.unmounted_error()),
        Err(fault) => Err(fault),
    }
}
