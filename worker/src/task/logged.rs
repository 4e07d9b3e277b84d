//! Tasks of log-based sources ([`holdfast_source::LoggedSource`]). The source does the reading and
//! writing. The worker provides the object writer ([`span_writer`]) and reader ([`layer_reader`]),
//! and reports to the leader.
//!
//! A compaction also uses the source's code, but contacts no member ([`compaction`]).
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

mod collected_rows;
mod compaction;
pub(super) mod definitions;
mod draft;
mod follow;
mod history;
mod layer_reader;
mod listing;
mod log_reader;
mod merge;
mod notes;
mod object_writer;
mod plan;
mod point_objects;
mod progress;
mod restore_check;
mod restore_end;
mod restore_plan;
mod restore_span;
mod settle;
mod span;
mod span_writer;

pub(super) use collected_rows::{ChangedRowCache, CollectedRows};
pub(crate) use definitions::definitions;
pub(super) use follow::run as follow;
pub(crate) use history::answer_change_order;
pub(super) use listing::Listings;
pub(super) use notes::noting;
pub(crate) use restore_check::{check_restore, open_exporter};

use holdfast_proto::Work;
use holdfast_types::{BackupSpec, Fault, RestorePurpose, RestoreSpec};

use super::context::TaskContext;
use super::halt::Halt;

/// Runs a task of a backup.
pub(super) async fn back_up(
    context: &TaskContext,
    spec: &BackupSpec,
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { member, .. } => plan::run(context, spec, *member).await,
        Work::Span(span) if span.settles => settle::run(context, spec, span).await,
        Work::Span(span) => span::run(context, spec, span).await,
        Work::Finish { .. } | Work::Revert { .. } => Err(unknown("backup")),
    }
}

/// Runs a task of a compaction.
pub(super) async fn compact(
    context: &TaskContext,
    spec: &BackupSpec,
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { member, .. } => compaction::plan(context, *member).await,
        Work::Span(span) => compaction::run(context, spec, span).await,
        Work::Finish { .. } | Work::Revert { .. } => Err(unknown("compaction")),
    }
}

/// Runs a task of a restore.
pub(super) async fn restore(
    context: &TaskContext,
    spec: &RestoreSpec,
    work: &Work,
) -> Result<(), Halt> {
    match spec.job_options.purpose() {
        RestorePurpose::Restore | RestorePurpose::Test(_) => {}
        RestorePurpose::Undo(undo) => {
            return Box::pin(history::undo(context, spec, undo, work)).await;
        }
    }
    match work {
        Work::Plan { member, .. } => restore_plan::run(context, spec, *member).await,
        Work::Span(span) => restore_span::run(context, spec, span).await,
        Work::Finish { member, .. } => restore_end::finish(context, spec, *member).await,
        Work::Revert { member } => restore_end::revert(context, spec, *member).await,
    }
}

fn unknown(job: &str) -> Halt {
    Halt::Failed(Fault::internal(format!("a {job} has no such task")))
}

/// Returns the error for a source that violates its contract.
fn misused(what: &str) -> Fault {
    Fault::internal(format!("the source {what}"))
        .hint("this is a bug in holdfast: please report it")
}

/// Returns a span's relation from the grant. Only the plan knows it.
fn relation_of(span: &holdfast_proto::SpanWork) -> Result<&holdfast_types::Relation, Fault> {
    span.record.as_ref().ok_or_else(|| {
        Fault::internal(format!(
            "the grant does not include relation {}",
            span.relation
        ))
    })
}
