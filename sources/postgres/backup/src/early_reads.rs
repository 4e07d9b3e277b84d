//! **Early reads**: copies, scans and comparisons of large tables that precede the final snapshot.
//!
//! An early read works like the base copy of a full. It has a start position, and reads page ranges
//! under short snapshots that see all commits before that position. The keys that the log changes from
//! there to the end LSN are **late**. The last step takes those from the log, and all others from the
//! ranges. That gives the same rows as a read under the final snapshot.
//!
//! The plan only predicts which reads the last step needs. That step still decides, and uses an early
//! read only if the log continues its table from the read's start.

mod choice;
pub(crate) mod planner;
pub(crate) mod row_digests;
pub(crate) mod scan_rows;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_postgres_log::changes::unframe;
use holdfast_source::{Extent, LoggedBackup, WorkFolder};
use holdfast_types::{Fault, Relation};

use self::row_digests::hash_bytes;
use crate::PostgresMember;
use crate::plan::read_start;
use crate::read::PART_TIME;

/// The end of a table's last extent.
pub(crate) const TABLE_END: u64 = u64::MAX;

/// Returns the bytes of large tables that may be read under the final snapshot, which costs less than spans.
pub(crate) fn find_snapshot_limit(member: &PostgresMember) -> u64 {
    if member.has_replica() {
        return 0;
    }
    let rate = member.limits.bytes_per_second.unwrap_or(u64::MAX);
    let in_time = rate.saturating_mul(PART_TIME.as_secs());
    member.limits.snapshot_bytes.min(in_time)
}

/// Returns the folder of an early read. Its extents cover pages.
///
/// Two reads of a table have the same start if no WAL was written in between, so the name also has a hash
/// of the read's plan.
pub(crate) fn rows_folder(backup: &LoggedBackup, relation: &Relation) -> WorkFolder {
    let plan = u64::from_be_bytes(hash_bytes(&relation.definition));
    let name = format!("{:x}-{:x}-{plan:x}", relation.id.0, read_start(relation).0);
    WorkFolder::new(&backup.work_files, name)
}

/// Streams the blocks that an early read has stored.
pub(crate) fn read_blocks(
    folder: &WorkFolder,
    extents: Vec<Extent>,
) -> BoxStream<'static, Result<Bytes, Fault>> {
    let mut buffer = BytesMut::new();
    let blocks = folder.read(extents).map_ok(move |chunk| {
        buffer.extend_from_slice(&chunk);
        let whole: Vec<Bytes> = std::iter::from_fn(|| unframe(&mut buffer)).collect();
        stream::iter(whole).map(Ok)
    });
    blocks.try_flatten().boxed()
}
