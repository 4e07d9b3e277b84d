//! Forwards the lost commits that a source has found to the leader.

use holdfast_proto::LeaseReportBody;
use holdfast_source::LostCommitSink;

use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// Reports the commits in `sink` after a step of a backup, even if that step has failed. Returns the
/// step's outcome. No other report of the task may be in flight.
pub(crate) async fn report_lost_commits<T>(
    context: &TaskContext,
    sink: &LostCommitSink,
    outcome: Result<T, Halt>,
) -> Result<T, Halt> {
    if matches!(outcome, Ok(_) | Err(Halt::Failed(_)))
        && let Some(commits) = sink.take()
    {
        let body = LeaseReportBody::CommitsLost(commits);
        context.report(&context.reporter(), body).await?;
    }
    outcome
}
