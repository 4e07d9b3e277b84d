//! Lets the cluster that protects a collection prepare a restore that runs in this process.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{AsOf, Fault, FaultKind};

use crate::context::Context;
use crate::own_cluster::start_if_stopped;

/// Passes a request to this machine's cluster, which alone knows the address of the protected server.
///
/// # Errors
/// Only the cluster's refusal for a shortfall. A restore must not depend on a cluster, which may be lost.
pub(crate) async fn collect_commits(
    context: &Context,
    request: &mut v1::SubmitRestoreRequest,
) -> Result<(), Fault> {
    let has_time = !request.as_of.is_empty() && request.as_of.parse() != Ok(AsOf::Latest);
    if has_time {
        return Ok(());
    }
    if let Err(fault) = start_if_stopped(context).await {
        context.output.warning(&fault.message);
    }
    let (true, Ok(api)) = (context.may_have_cluster().await, context.client()) else {
        return Ok(());
    };
    let collecting = api.collect_commits(v1::CollectCommitsRequest {
        restore: Some(request.clone()),
        removal: None,
    });
    match collecting.await {
        Ok(answer) => {
            request.commits_are_collected = answer.is_collected;
            for note in answer.notes {
                context.output.note(note);
            }
            Ok(())
        }
        Err(fault) if matches!(fault.find_kind(), Some(FaultKind::Shortfalls { .. })) => Err(fault),
        Err(_) => Ok(()),
    }
}
