//! Tracks the other coordinators: whether they respond, since when they have been silent, and what
//! they report about themselves.
//!
//! Every coordinator polls all others, so that a new leader knows since when the former one has
//! been silent. None of this is replicated, and a restarted coordinator counts from its start. The
//! cost of a poll is independent of the number of sources, workers and jobs.

use futures::future::{BoxFuture, join_all};

use holdfast_proto::v1;
use holdfast_raft::ClusterNode;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;

/// The interval between two rounds of polls.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// The timeout for one response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether every coordinator has reported that it supports this command level.
pub(crate) fn all_read(core: &Core, level: u32) -> bool {
    let members = core.replica.nodes();
    let mut others = members
        .iter()
        .filter(|member| member.node != core.config.raft.node);
    others.all(|member| core.peers.get(member.node).report.command_level >= level)
}

/// Returns the key file of each coordinator, this one's first.
pub(crate) fn coordinator_keys(core: &Core) -> Vec<v1::ProcessKeys> {
    let own = core.config.raft.node;
    let file = core.config.cluster_key.file();
    let others = core.replica.nodes().into_iter();
    let others = others.filter(|member| member.node != own).map(|member| {
        let peer = core.peers.get(member.node);
        let file = if peer.silent_since.is_none() {
            peer.report.key_file
        } else {
            None
        };
        (member.node, file)
    });
    let all = std::iter::once((own, Some((file.revision(), file.trusted_ids())))).chain(others);
    all.map(|(node, file)| v1::ProcessKeys {
        process: format!("coordinator {node}"),
        file: file.map(|(revision, keys)| v1::KeyFile { revision, keys }),
    })
    .collect()
}

/// Polls the other coordinators until this one shuts down.
pub(crate) async fn watch_peers(core: Arc<Core>) {
    let closing = core.closing.clone();
    while closing
        .run_until_cancelled(tokio::time::sleep(ASK_EVERY))
        .await
        .is_some()
    {
        let file = core.config.cluster_key.file();
        core.replica
            .node()
            .report_key_file(file.revision(), file.trusted_ids());
        let mut members = core.replica.nodes();
        members.retain(|member| member.node != core.config.raft.node);
        core.peers.retain(&members);
        let mut questions: Vec<BoxFuture<'_, ()>> = Vec::new();
        for member in &members {
            questions.push(Box::pin(poll_peer(&core, member)));
        }
        closing.run_until_cancelled(join_all(questions)).await;
        core.replica.note_older(core.peers.older());
    }
}

async fn poll_peer(core: &Core, member: &ClusterNode) {
    let node = core.replica.node();
    let answer = node.report_of(member, ANSWER_TIMEOUT).await;
    let now = (core.env.clock.now(), core.env.clock.monotonic());
    let node = member.node;
    let address = &member.address;
    match answer {
        Ok(report) => {
            if let Some(since) = core.peers.answered(node, now, report) {
                tracing::info!(%address, %since, "coordinator {node} answers again");
            }
        }
        Err(fault) => {
            if let Some(since) = core.peers.failed(node, now) {
                tracing::warn!(%address, %since, %fault, "coordinator {node} does not answer");
            }
        }
    }
}
