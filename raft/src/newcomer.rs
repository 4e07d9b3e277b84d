//! Decides which leader a node follows if it may have lost its disk.
//!
//! A leader that was deposed while partitioned does not know it. If a voter that has forgotten the
//! new leader accepted its entries, the two would form a majority and commit entries that the
//! others never see. A node that has yet to catch up therefore accepts nothing from a leader until
//! a majority has confirmed that leader. The node itself is not part of that majority, because it
//! accepts nothing. It asks for the confirmation only after every election in which its earlier
//! vote could count has ended.

use holdfast_types::{Fault, NodeId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::core::Core;
use crate::type_config::Vote;
use crate::wire::{ForwardReply, ForwardRequest};

/// The leader that a newcomer follows.
#[derive(Debug, Default)]
pub(crate) struct ConfirmedLeader {
    /// The leader's vote, and the index that this node must reach.
    confirmed: Mutex<Option<(Vote, u64)>>,
    is_asking: AtomicBool,
}

impl ConfirmedLeader {
    /// Returns the index that this node must reach, if the leader with this vote is confirmed.
    fn target(&self, vote: &Vote) -> Option<u64> {
        let confirmed = self.confirmed.lock();
        confirmed
            .as_ref()
            .filter(|(known, _)| known == vote)
            .map(|(_, index)| *index)
    }

    fn confirm(&self, vote: Vote, index: u64) {
        let mut confirmed = self.confirmed.lock();
        *confirmed = Some((vote, index));
    }
}

impl Core {
    /// Decides whether to accept a leader's message, and lets this node vote once it has caught up.
    /// `address` is the sender's.
    ///
    /// # Errors
    /// `Unavailable` while the leader is not confirmed. The leader then retries.
    pub(crate) async fn follow(
        self: &Arc<Self>,
        vote: &Vote,
        from: NodeId,
        address: &str,
    ) -> Result<(), Fault> {
        if self.identity.may_vote() {
            return Ok(());
        }
        let Some(target) = self.leader.target(vote) else {
            return Err(self.ask_for_confirmation(*vote, from, address));
        };
        if *self.applied.borrow() >= target {
            self.identity.record_caught_up().await?;
            self.enable_elections();
        }
        Ok(())
    }

    /// Asks the leader for confirmation in the background, because its messages cannot wait.
    /// Returns the error to reply with meanwhile.
    fn ask_for_confirmation(self: &Arc<Self>, vote: Vote, from: NodeId, address: &str) -> Fault {
        let elections_end = self.config.election_max;
        let is_early = self.env.clock.monotonic().saturating_sub(self.started) < elections_end;
        if !is_early && !self.leader.is_asking.swap(true, Ordering::AcqRel) {
            let core = Arc::clone(self);
            let address = address.to_owned();
            drop(tokio::spawn(async move {
                let timeout = core.config.request_timeout;
                let asked = core.forward(from, &address, &ForwardRequest::Confirm, timeout);
                match asked.await {
                    Ok(ForwardReply::Index(index)) => core.leader.confirm(vote, index),
                    Ok(_) => {}
                    Err(error) => {
                        let fault = error.into_fault();
                        tracing::debug!(node = %core.config.node, %fault, "cannot confirm the leader");
                    }
                }
                core.leader.is_asking.store(false, Ordering::Release);
            }));
        }
        Fault::unavailable(format!(
            "node {} has not yet confirmed with the other nodes that node {from} is the leader",
            self.config.node
        ))
    }

    /// Confirms to a newcomer that this node leads, and returns the index that it must reach.
    pub(crate) async fn confirm_as_leader(&self, newcomer: u64) -> Result<u64, Fault> {
        let metrics = self.metrics();
        let own = self.config.node.0;
        let voters: Vec<u64> = metrics.membership_config.membership().voter_ids().collect();
        let is_pair = voters.len() == 2 && voters.contains(&newcomer) && voters.contains(&own);
        if is_pair && self.leadership.borrow().is_self {
            // In a cluster of two, a leader needs both votes, so there can be no other leader.
            return Ok(metrics.last_applied.map_or(0, |id| id.index));
        }
        self.read_index_as_leader().await
    }
}
