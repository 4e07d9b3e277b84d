//! Reads the one record whose layout in version 1 of the encoding differs from today's type.

use serde::{Deserialize, Deserializer};

use crate::job_body::{BackupBody, ExpireBody, JobBody, RestoreBody};

/// Reads a job's body. Version 1 stores the fields of all kinds for every job, and no kind. So an empty body reads
/// as a backup's, and the caller corrects that from the job's specification.
pub(crate) fn read_job_body<'de, D: Deserializer<'de>>(from: D) -> Result<JobBody, D::Error> {
    if from.is_human_readable() {
        return JobBody::deserialize(from);
    }
    let (mut backup, mut restore, mut expiry): (BackupBody, RestoreBody, ExpireBody) =
        Default::default();
    (
        backup.list,
        backup.committing,
        backup.committed,
        restore.finish_results,
        backup.swept,
        expiry.expiring,
        expiry.expired,
        backup.layer_expired,
    ) = Deserialize::deserialize(from)?;
    Ok(if !restore.finish_results.is_empty() {
        JobBody::Restore(restore)
    } else if expiry.expiring.is_some() || !expiry.expired.is_empty() {
        JobBody::Expire(expiry)
    } else {
        JobBody::Backup(backup)
    })
}
