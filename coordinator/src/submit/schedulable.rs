//! The checks of a backup that can be made before a schedule submits it repeatedly.

use holdfast_proto::v1;
use holdfast_types::{BackupTemplate, ErrorCode, Fault};

use super::sources::identify;
use crate::core::Core;
use crate::encryption::for_schedule;
use crate::jobs::backup::{check_capabilities, read};
use crate::location::Collection;

/// Builds a schedule's template from the request that it would submit, and checks that such a
/// backup could be submitted now. The source must exist and support the backup, the store must
/// respond, and the keys must be able to encrypt a chain.
///
/// # Errors
/// Any error that would refuse the backup. `AlreadyExists` for a collection that has a backup,
/// unless `ignores_existing` is set.
pub(crate) async fn read_template(
    core: &Core,
    mut request: v1::SubmitBackupRequest,
    ignores_existing: bool,
) -> Result<BackupTemplate, Fault> {
    let given = request.encryption.take();
    let into = Collection::to_write(core, &request.into, &request.more_into)?;
    let parsed = read(request, into)?;
    let (_, source) = core
        .replica
        .read(|ledger| identify(ledger, &parsed.source))?;
    check_capabilities(source.kind, &parsed)?;
    if !ignores_existing {
        check_empty(core, &parsed.collection).await?;
    }
    let keys = for_schedule(core, given).await?;
    Ok(BackupTemplate {
        source: parsed.source,
        target: parsed.target,
        collection: parsed.collection.to_string(),
        access: parsed.collection.access(&core.config.cluster_key),
        history: parsed.history,
        execution_locality: parsed.execution_locality,
        keys,
        options: parsed.options,
        copy: None,
    })
}

/// Checks that a collection has no backups. It need not exist, because the first backup creates it.
async fn check_empty(core: &Core, collection: &Collection) -> Result<(), Fault> {
    let store = match core.open_existing(collection).await {
        Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
        other => other?,
    };
    let what = format!("looking for backups in {collection}");
    match core.bounded(&what, store.latest()).await {
        Err(fault) if fault.code == ErrorCode::NotFound => Ok(()),
        Err(fault) => Err(fault),
        Ok(latest) => Err(Fault::new(
            ErrorCode::AlreadyExists,
            format!("{collection} already holds backups, the newest in '{latest}'"),
        )
        .hint("choose another collection, or use this one anyway with ignore_existing_backups")),
    }
}
