//! Chooses the code for a task of a log-based source.

use holdfast_proto::Work;
use holdfast_types::standby::Promotion;
use holdfast_types::{RestoreJob, RestoreSpec};

use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::{standby, undo};

/// Runs a task of a restore.
pub(crate) async fn restore(
    context: &TaskContext,
    spec: &RestoreSpec,
    work: &Work,
) -> Result<(), Halt> {
    match (work, &spec.job) {
        (_, RestoreJob::Undo { undo, accept }) => {
            Box::pin(undo::run(context, spec, undo, accept, work)).await
        }
        (_, RestoreJob::Test { test, .. }) if test.is_private => {
            Box::pin(super::private_test::run(context, spec, work)).await
        }
        (Work::Plan { member, .. }, _) => super::logged_plan::run(context, spec, *member).await,
        (Work::Span(span), _) => super::logged_span::run(context, spec, span).await,
        (
            Work::Finish { member, .. },
            RestoreJob::Standby {
                standby: options, ..
            },
        ) => Box::pin(standby::keep(context, spec, options, *member)).await,
        (
            Work::Finish { member, .. },
            RestoreJob::Promotion {
                promotion: Promotion::Cutover,
                ..
            },
        ) => Box::pin(standby::cutover::promote(context, spec, *member)).await,
        (Work::Finish { member, .. }, RestoreJob::Promotion { .. }) => {
            Box::pin(standby::promotion::promote(context, spec, *member)).await
        }
        (Work::Finish { member, .. }, _) => super::logged_end::finish(context, spec, *member).await,
        (Work::Revert { member }, _) => super::logged_end::revert(context, spec, *member).await,
    }
}
