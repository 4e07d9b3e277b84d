//! Tasks of log-based sources ([`holdfast_source::LoggedSource`]). The source does the reading and
//! writing. The worker provides the object writer ([`span_writer`]) and reader ([`layer_reader`]),
//! and reports to the leader.
//!
//! A compaction also uses the source's code, but contacts no member ([`super::backup`]).
//!
//! # Concurrency
//! The call into the source is the task's flow. It is dropped when the task is stopped, but not
//! during a write to the collection.
//!
//! # Memory
//! An object stays in memory in its stored form until it is uploaded. So does the source's latest
//! input, which is packed while the source reads on. The source ends an object when it reaches the
//! part size. Reading needs one block of a tuple object, or a few blocks of each row-version
//! object.

pub(super) mod collected_rows;
pub(super) mod definitions;
mod draft;
pub(super) mod layer_reader;
mod listing;
pub(crate) mod log_reader;
pub(super) mod lost_commits;
mod merge;
pub(super) mod notes;
mod object_writer;
mod pending_indexes;
pub(super) mod point_objects;
pub(super) mod progress;
mod read_ahead;
pub(super) mod span_writer;
mod work_files;

pub(super) use collected_rows::{ChangedRowCache, CollectedRows};
pub(crate) use definitions::definitions;
pub(super) use listing::Listings;
pub(super) use notes::noting;
pub(super) use read_ahead::ReadAhead;

use holdfast_types::Fault;

use super::halt::Halt;

pub(super) fn unknown(job: &str) -> Halt {
    Halt::Failed(Fault::internal(format!("a {job} has no such task")))
}

/// Returns the error for a source that violates its contract.
pub(super) fn misused(what: &str) -> Fault {
    Fault::internal(format!("the source {what}"))
        .hint("this is a bug in holdfast: please report it")
}

/// Returns a span's relation from the grant. Only the plan knows it.
pub(super) fn relation_of(
    span: &holdfast_proto::SpanWork,
) -> Result<&holdfast_types::Relation, Fault> {
    span.record.as_ref().ok_or_else(|| {
        Fault::internal(format!(
            "the grant does not include relation {}",
            span.relation
        ))
    })
}
