//! Chooses the code for a task of a log-based source.

use holdfast_proto::Work;
use holdfast_types::{RestorePurpose, RestoreSpec};

use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// Runs a task of a restore.
pub(crate) async fn restore(
    context: &TaskContext,
    spec: &RestoreSpec,
    work: &Work,
) -> Result<(), Halt> {
    match spec.job_options.purpose() {
        RestorePurpose::Restore | RestorePurpose::Test(_) => {}
        RestorePurpose::Undo(undo) => {
            return Box::pin(crate::task::undo::run(context, spec, undo, work)).await;
        }
    }
    match work {
        Work::Plan { member, .. } => super::logged_plan::run(context, spec, *member).await,
        Work::Span(span) => super::logged_span::run(context, spec, span).await,
        Work::Finish { member, .. } => super::logged_end::finish(context, spec, *member).await,
        Work::Revert { member } => super::logged_end::revert(context, spec, *member).await,
    }
}
