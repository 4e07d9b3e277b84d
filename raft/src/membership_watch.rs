//! A node without a vote polls the others to learn whether it is still a member.
//!
//! A voter learns of its removal when it requests votes, but a non-voter never requests any. This
//! affects a learner that was removed while partitioned. It also affects a removed node that
//! restarts, and finds its removal in its log without knowing that it was committed.

use std::sync::Arc;

use crate::core::Core;
use crate::leadership::Participation;
use crate::peers::CallError;
use crate::wire::ForwardRequest;
use holdfast_types::{ErrorCode, NodeId};

/// Starts polling, until the node stops or learns that it was removed.
pub(crate) fn start(core: Arc<Core>) {
    drop(tokio::spawn(async move {
        let mut stop = core.stop.subscribe();
        let pause = 2 * core.config.election_max;
        while tokio::time::timeout(pause, stop.changed()).await.is_err() {
            if *core.participation.borrow() != Participation::Running {
                return;
            }
            check_membership(&core).await;
        }
    }));
}

async fn check_membership(core: &Core) {
    let own = core.config.node.0;
    let metrics = core.metrics();
    let members = metrics.membership_config.membership().clone();
    let is_voter = members.voter_ids().any(|voter| voter == own);
    if is_voter || core.identity.cluster().is_none() {
        return;
    }
    for (node, at) in members.nodes().filter(|(node, _)| **node != own) {
        let timeout = core.config.election_max;
        if let Err(CallError::Refused(fault)) = core
            .forward(
                NodeId(*node),
                at.addr.as_str(),
                &ForwardRequest::Hello,
                timeout,
            )
            .await
            && fault.code == ErrorCode::NotFound
        {
            core.peer_report.send_replace(Participation::Removed);
            return;
        }
    }
}
