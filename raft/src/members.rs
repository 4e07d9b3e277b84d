//! Adding, removing and replacing coordinators, and handing leadership over.

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdfast_types::{ClusterId, ErrorCode, Fault, NodeId};
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::identity::JoinMode;
use crate::type_config::TypeConfig;
use crate::wire::{ForwardReply, ForwardRequest, NodeChange};

/// The interval for polling whether a new node has caught up, which it learns from the leader's
/// heartbeats.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One coordinator of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterNode {
    /// Its id.
    pub node: NodeId,
    /// Its advertised address.
    pub address: String,
    /// Whether it has a vote. A node that is being added has none until it has caught up.
    pub is_voter: bool,
}

impl Core {
    /// Returns the members as of the last membership entry, committed or not.
    pub(crate) fn nodes(&self) -> Vec<ClusterNode> {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let mut members: Vec<ClusterNode> = membership
            .nodes()
            .map(|(id, node)| ClusterNode {
                node: NodeId(*id),
                address: node.addr.clone(),
                is_voter: voters.contains(id),
            })
            .collect();
        members.sort_by_key(|member| member.node);
        members
    }

    /// Initialises a cluster with these members, which must include this node.
    pub(crate) fn initialise(
        &self,
        cluster: ClusterId,
        members: BTreeMap<NodeId, String>,
    ) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            if members.get(&self.config.node) != Some(&self.config.advertised_address) {
                return Err(Fault::invalid(format!(
                    "node {} at {} is not among the members of the new cluster",
                    self.config.node, self.config.advertised_address
                ))
                .hint("name every member with the address it advertises"));
            }
            self.identity.check(cluster, self.config.node.0)?;
            self.identity.adopt(cluster, JoinMode::Founding).await?;
            self.enable_elections();
            if self
                .raft
                .is_initialized()
                .await
                .map_err(|f| self.fatal(&f))?
            {
                return Ok(());
            }
            let members: BTreeMap<u64, BasicNode> = members
                .into_iter()
                .map(|(node, address)| (node.0, BasicNode::new(address)))
                .collect();
            match self.raft.initialize(members).await {
                // `NotAllowed` means a lost race against another call, or against a leader that
                // contacted this node meanwhile.
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(RaftError::APIError(error)) => Err(Fault::invalid(error.to_string())),
                Err(RaftError::Fatal(fatal)) => Err(self.fatal(&fatal)),
            }
        })
    }

    /// Changes the membership, locally or through the leader. Idempotent.
    pub(crate) fn change(self: &Arc<Self>, change: NodeChange) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            // Wait slightly longer than the leader's own timeout, so that the caller gets the
            // leader's error.
            let timeout = self.config.membership_timeout + self.config.request_timeout;
            let request = ForwardRequest::Change(change.clone());
            self.ask_leader(request, self.change_as_leader(change), timeout)
                .await
        })
    }

    /// Transfers leadership, locally or through the leader.
    pub(crate) fn transfer(&self, to: NodeId) -> BoxFuture<'_, Result<(), Fault>> {
        let request = ForwardRequest::Transfer(to.0);
        let here = self.transfer_as_leader(to.0);
        Box::pin(self.ask_leader(request, here, self.config.request_timeout))
    }

    /// Waits for a leader and sends it `request`. If this node leads, runs `here` instead.
    async fn ask_leader(
        &self,
        request: ForwardRequest,
        here: impl Future<Output = Result<(), Fault>>,
        timeout: Duration,
    ) -> Result<(), Fault> {
        let asked = async {
            let Some((node, address)) = self.wait_for_leader().await else {
                return here.await;
            };
            let limit = self.config.membership_timeout;
            match self.forward(node, &address, &request, limit).await {
                Ok(ForwardReply::Done) => Ok(()),
                Ok(_) => Err(self.no_leader()),
                Err(error) => Err(error.into_fault()),
            }
        };
        let answer = tokio::time::timeout(timeout, asked).await;
        answer.unwrap_or_else(|_| Err(self.no_leader()))
    }

    /// Changes the membership on this node, which must be the leader. The change continues even if
    /// the caller stops waiting, because a half-finished one would require both the old and the new
    /// majority.
    pub(crate) async fn change_as_leader(
        self: &Arc<Self>,
        change: NodeChange,
    ) -> Result<(), Fault> {
        let core = Arc::clone(self);
        let task = tokio::spawn(async move {
            let timeout = core.config.membership_timeout;
            match tokio::time::timeout(timeout, core.make_change(change)).await {
                Ok(done) => done,
                Err(_) => Err(Fault::new(
                    ErrorCode::DeadlineExceeded,
                    format!("the membership change did not finish within {timeout:?}"),
                )
                .hint("check that the new node is running and reachable, then repeat the command")),
            }
        });
        match task.await {
            Ok(done) => done,
            Err(_) => Err(self.stopped()),
        }
    }

    async fn make_change(&self, change: NodeChange) -> Result<(), Fault> {
        if self
            .metrics()
            .membership_config
            .membership()
            .get_joint_config()
            .len()
            > 1
        {
            // A leader died between the two steps of a change, so complete the second.
            self.apply_change(ChangeMembers::AddVoterIds(BTreeSet::new()))
                .await?;
        }
        self.record_own_address().await?;
        match change {
            NodeChange::Add { node, address } => {
                self.add_learner(node, &address, None).await?;
                self.apply_change(ChangeMembers::AddVoterIds(BTreeSet::from([node])))
                    .await
            }
            NodeChange::Remove { node } => {
                self.check_majority_without(node).await?;
                self.remove(node).await
            }
            NodeChange::ForceRemove { node } => self.remove(node).await,
            NodeChange::Replace { old, new, address } => {
                let voters: BTreeSet<u64> = self
                    .nodes()
                    .iter()
                    .filter(|member| member.is_voter)
                    .map(|member| member.node.0)
                    .collect();
                if !voters.contains(&old) && !self.machine.is_retired(old) {
                    return Err(self.unknown_node(old));
                }
                self.add_learner(new, &address, Some(old)).await?;
                let voters = voters
                    .into_iter()
                    .filter(|voter| *voter != old)
                    .chain([new])
                    .collect();
                self.apply_change(ChangeMembers::ReplaceAllVoters(voters))
                    .await
            }
        }
    }

    /// Lets a cluster of one move to another address before it grows. Nobody else knows the old one.
    async fn record_own_address(&self) -> Result<(), Fault> {
        let node = self.config.node;
        let address = &self.config.advertised_address;
        match self.nodes().as_slice() {
            [only] if only.node == node && only.address != *address => {
                self.apply_change(ChangeMembers::SetNodes(BTreeMap::from([(
                    node.0,
                    BasicNode::new(address),
                )])))
                .await
            }
            _ => Ok(()),
        }
    }

    async fn remove(&self, node: u64) -> Result<(), Fault> {
        let member = self.nodes().into_iter().find(|m| m.node.0 == node);
        match member {
            None if self.machine.is_retired(node) => Ok(()),
            None => Err(self.unknown_node(node)),
            Some(member) if member.is_voter => {
                self.apply_change(ChangeMembers::RemoveVoters(BTreeSet::from([node])))
                    .await
            }
            Some(_) => {
                self.apply_change(ChangeMembers::RemoveNodes(BTreeSet::from([node])))
                    .await
            }
        }
    }

    /// Refuses to remove a voter if the remaining active voters would not be a majority. Neither
    /// the change nor anything after it could be committed.
    async fn check_majority_without(&self, node: u64) -> Result<(), Fault> {
        let members = self.nodes();
        let (gone, left): (Vec<ClusterNode>, Vec<ClusterNode>) = members
            .into_iter()
            .filter(|member| member.is_voter)
            .partition(|member| member.node.0 == node);
        if gone.is_empty() || left.is_empty() {
            return Ok(());
        }
        let needed = left.len() / 2 + 1;
        let mut answers: FuturesUnordered<BoxFuture<'_, (ClusterNode, bool)>> =
            FuturesUnordered::new();
        for member in left {
            answers.push(Box::pin(self.votes(member)));
        }
        let mut voting = 0;
        let mut silent = Vec::new();
        while voting < needed {
            match answers.next().await {
                Some((_, true)) => voting += 1,
                Some((member, false)) => silent.push(member),
                None => return Err(no_majority_without(node, silent)),
            }
        }
        Ok(())
    }

    /// Returns whether a voter responds and would vote. Allows some time for one that has just
    /// started.
    async fn votes(&self, member: ClusterNode) -> (ClusterNode, bool) {
        if member.node == self.config.node {
            return (member, true);
        }
        let timeout = self.config.request_timeout;
        let waiting = self.wait_until_it_would_vote(member.node.0, &member.address);
        let votes = tokio::time::timeout(timeout, waiting).await.is_ok();
        (member, votes)
    }

    /// Adds a node as a learner, and waits until it has caught up. It may have the address of the
    /// node that it replaces, because a node refuses messages that are meant for another.
    async fn add_learner(
        &self,
        node: u64,
        address: &str,
        replaced: Option<u64>,
    ) -> Result<(), Fault> {
        let members: BTreeMap<u64, ClusterNode> = self
            .nodes()
            .into_iter()
            .map(|member| (member.node.0, member))
            .collect();
        if self.machine.is_retired(node) {
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("node id {node} belonged to a coordinator that was removed"),
            )
            .hint("give the new coordinator an id that was never used"));
        }
        if let Some(member) = members.get(&node)
            && member.address != address
        {
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("node {node} is a member already, at {}", member.address),
            )
            .hint("give the new coordinator an id that was never used"));
        }
        if let Some(member) = members
            .values()
            .filter(|member| Some(member.node.0) != replaced)
            .find(|member| member.address == address && member.node.0 != node)
        {
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("{address} is the address of node {}", member.node),
            )
            .hint(format!(
                "give every coordinator its own address, or replace that one: holdfast member add {node}={address} --replace {}",
                member.node
            )));
        }
        if members.get(&node).is_some_and(|member| member.is_voter) {
            return Ok(());
        }
        let timeout = self.config.request_timeout;
        self.forward(NodeId(node), address, &ForwardRequest::Hello, timeout)
            .await
            .map_err(|error| {
                let fault = error.into_fault();
                let hint =
                    "start the new coordinator at this address, with an empty data directory";
                match fault.hint {
                    Some(_) => fault,
                    None => fault.hint(hint),
                }
            })?;
        let added = self.raft.add_learner(node, BasicNode::new(address), true);
        added.await.map_err(|error| self.change_fault(error))?;
        self.wait_until_it_would_vote(node, address).await
    }

    /// Waits until a node would vote. The caller must set a deadline.
    ///
    /// A node that has just caught up does not know it yet, and a voter that does not vote counts
    /// as failed. If the leader were lost at that moment, a cluster of three would never regain a
    /// majority.
    async fn wait_until_it_would_vote(&self, node: u64, address: &str) -> Result<(), Fault> {
        let timeout = self.config.request_timeout;
        loop {
            let asked = self.forward(NodeId(node), address, &ForwardRequest::HasCaughtUp, timeout);
            match asked.await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::debug!(node, fault = %error.into_fault(), "the new node is not a voter yet");
                }
            }
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
    }

    async fn apply_change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), Fault> {
        self.raft
            .change_membership(change, false)
            .await
            .map(drop)
            .map_err(|error| self.change_fault(error))
    }

    fn unknown_node(&self, node: u64) -> Fault {
        let known: Vec<String> = self
            .nodes()
            .iter()
            .map(|member| member.node.to_string())
            .collect();
        Fault::not_found(format!("node {node} is not a member of this cluster"))
            .hint(format!("its members are {}", known.join(", ")))
    }

    fn change_fault(&self, error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Fault {
        match error {
            RaftError::Fatal(fatal) => self.fatal(&fatal),
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => self.no_leader(),
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Fault::new(
                ErrorCode::Unknown,
                "the leader changed during the membership change",
            )
            .hint("repeat the command; it skips the steps that are already done"),
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            )) => Fault::unavailable("another membership change is in progress")
                .hint("repeat the command in a moment"),
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::EmptyMembership(_),
            )) => Fault::precondition("the last coordinator of a cluster cannot be removed")
                .hint("add another one first, or stop the node"),
            RaftError::APIError(other) => {
                Fault::precondition(format!("the membership change is not possible: {other}"))
            }
        }
    }

    /// Transfers leadership from this node, which must be the leader, and waits for the transfer.
    pub(crate) async fn transfer_as_leader(&self, to: u64) -> Result<(), Fault> {
        if !self
            .nodes()
            .iter()
            .any(|member| member.node.0 == to && member.is_voter)
        {
            return Err(self.unknown_node(to));
        }
        let mut leadership = self.leadership.clone();
        let trigger = self.raft.trigger();
        trigger
            .transfer_leader(to)
            .await
            .map_err(|fatal| self.fatal(&fatal))?;
        let moved =
            leadership.wait_for(|now| now.leader.as_ref().is_some_and(|(node, _)| node.0 == to));
        match tokio::time::timeout(self.config.election_max, moved).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(self.stopped()),
            Err(_) => Err(
                Fault::unavailable(format!("node {to} has not taken over as leader"))
                    .hint("check that it is running and has caught up, then repeat the command"),
            ),
        }
    }
}

fn no_majority_without(node: u64, mut silent: Vec<ClusterNode>) -> Fault {
    silent.sort_by_key(|member| member.node);
    let names: Vec<String> = silent
        .iter()
        .map(|member| format!("node {} at {}", member.node, member.address))
        .collect();
    let (names, verb) = match names.as_slice() {
        [one] => (one.clone(), "does"),
        several => (several.join(" and "), "do"),
    };
    Fault::precondition(format!(
            "cannot remove node {node}: {names} {verb} not vote at the moment, so no majority would remain"
        ),
    )
    .hint(
        "start the stopped coordinators and let them catch up, or remove them first; with --force the cluster halts until enough coordinators are back",
    )
}
