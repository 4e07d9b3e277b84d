//! Chooses the code for a task of a log-based source.

use holdfast_proto::Work;
use holdfast_types::BackupSpec;

use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::unknown;

/// Runs a task of a backup.
pub(crate) async fn back_up(
    context: &TaskContext,
    spec: &BackupSpec,
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { member, .. } => super::logged_plan::run(context, spec, *member).await,
        Work::Span(span) if span.settles => super::settle::run(context, spec, span).await,
        Work::Span(span) => super::logged_span::run(context, spec, span).await,
        Work::Finish { .. } | Work::Revert { .. } => Err(unknown("backup")),
    }
}

/// Runs a task of a compaction.
pub(crate) async fn compact(
    context: &TaskContext,
    spec: &BackupSpec,
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { member, .. } => super::logged_compaction::plan(context, *member).await,
        Work::Span(span) => super::logged_compaction::run(context, spec, span).await,
        Work::Finish { .. } | Work::Revert { .. } => Err(unknown("compaction")),
    }
}
