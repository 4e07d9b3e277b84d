//! Tells which chains replace each other.

use holdfast_ledger::{Ledger, ScheduleRecord};
use holdfast_types::{ClusterId, Digest, SourceName, Target};

/// Returns a chain's lineage. Only chains of one lineage are compared. The lineage of a server that
/// is backed up without a cluster omits the cluster, because each backup has its own.
pub(super) fn lineage_of(cluster: ClusterId, source: &SourceName, target: &Target) -> Digest {
    let cluster = if source.is_of_server() {
        String::new()
    } else {
        format!("{cluster} ")
    };
    Digest::of(format!("{cluster}{source} {}", target.normal()).as_bytes())
}

/// Returns the lineage of the chains that a schedule writes.
pub(crate) fn lineage_of_schedule(ledger: &Ledger, schedule: &ScheduleRecord) -> Digest {
    let template = &schedule.template;
    // A schedule cannot exist without a cluster.
    ledger
        .cluster()
        .map(|cluster| lineage_of(cluster, &template.source, &template.target))
        .unwrap_or_default()
}
