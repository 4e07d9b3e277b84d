//! The cluster's identity, members and status.

use holdfast_ledger::{Action, Ledger, WorkerRecord};
use holdfast_proto::v1;
use holdfast_raft::{NodeStatus, RaftStatus};
use holdfast_types::{ClusterId, Fault, JobState, NodeId, WorkerId};
use std::collections::BTreeMap;

use super::holds::{former_hold_view, hold_view};
use super::job_view::show_time;
use crate::actors::key_watch;
use crate::config::Bootstrap;
use crate::core::Core;
use crate::missing_worker::removal;
use crate::notify::channel_state;

/// A leader counts as lost when the majority has not responded for this long.
const LEADER_SILENCE: std::time::Duration = std::time::Duration::from_secs(2);

/// The release that this node runs.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The maximum number of coordinators in a new cluster.
const MAX_MEMBERS: usize = 31;

/// Creates a cluster. Initialises Raft with the members, and records a new random identity in the
/// ledger.
pub(crate) async fn init_cluster(
    core: &Core,
    members: &[(NodeId, String)],
) -> Result<ClusterId, Fault> {
    let node = core.replica.node();
    if let Some(cluster) = node.cluster() {
        return Err(Fault::precondition(format!(
            "node {} already belongs to cluster {cluster}",
            core.config.raft.node
        ))
        .hint("a cluster is initialised once, on one of its nodes"));
    }
    let own = (
        core.config.raft.node,
        core.config.raft.advertised_address.clone(),
    );
    let mut all: BTreeMap<NodeId, String> = BTreeMap::from([own]);
    for (node, address) in members {
        match all.insert(*node, address.clone()) {
            Some(other) if other != *address => {
                return Err(Fault::invalid(format!(
                    "node {node} is named with two addresses, {other} and {address}"
                )));
            }
            _ => {}
        }
    }
    if all.len() > MAX_MEMBERS {
        return Err(Fault::invalid(format!(
            "a cluster has at most {MAX_MEMBERS} coordinators"
        )));
    }
    let mut id = [0; 16];
    core.env.entropy.fill(&mut id);
    let cluster = ClusterId(id);
    node.initialize(cluster, all).await?;
    // The first leader also records the identity, so a crash here leaves nothing half done. The
    // earlier of the two proposals takes effect.
    ensure_identity(core).await?;
    Ok(cluster)
}

/// Ensures that the ledger has recorded the cluster's identity.
pub(crate) async fn ensure_identity(core: &Core) -> Result<(), Fault> {
    let Some(cluster) = core.replica.node().cluster() else {
        return Ok(());
    };
    if core.replica.read(Ledger::cluster).is_some() {
        return Ok(());
    }
    match core.replica.make(Action::InitCluster { cluster }).await {
        Err(fault) if core.replica.read(Ledger::cluster) != Some(cluster) => Err(fault),
        _ => Ok(()),
    }
}

/// Returns this node's view of the coordinators.
pub(super) fn coordinators(core: &Core, status: &RaftStatus) -> Vec<v1::Coordinator> {
    let leader = status.leader.as_ref().map(|(node, _)| *node);
    let view = |member: &NodeStatus| {
        let known = v1::Coordinator {
            node: member.node.0,
            address: member.address.clone(),
            voter: member.is_voter,
            leader: leader == Some(member.node),
            matched_index: member.matched.unwrap_or_default(),
            ..v1::Coordinator::default()
        };
        if member.node == status.node {
            return v1::Coordinator {
                version: VERSION.to_owned(),
                storage_full: status.storage_full,
                catching_up: status.is_catching_up,
                ..known
            };
        }
        let peer = core.peers.get(member.node);
        v1::Coordinator {
            version: peer.report.version,
            silent_since: show_time(peer.silent_since),
            storage_full: peer.report.storage_full,
            catching_up: peer.report.is_catching_up,
            ..known
        }
    };
    status.members.iter().map(view).collect()
}

/// Returns whether more than half of the voters answer.
fn has_majority(coordinators: &[v1::Coordinator]) -> bool {
    let voters = coordinators.iter().filter(|coordinator| coordinator.voter);
    let (answering, silent): (Vec<_>, Vec<_>) =
        voters.partition(|voter| voter.silent_since.is_empty());
    answering.len() > silent.len()
}

/// Returns this node's view of the cluster's status.
pub(super) async fn status(core: &Core) -> v1::ClusterStatusResponse {
    let mut raft = core.replica.status().await;
    // Raft remembers its last leader until there is another.
    let is_confirmed = raft
        .quorum_acked_ago
        .is_some_and(|ago| ago < LEADER_SILENCE);
    if !is_confirmed && !has_majority(&coordinators(core, &raft)) {
        raft.leader = None;
    }
    let latency = core.replica.latency();
    let present = core.current_term.handle();
    let now = core.env.clock.now();
    let micros =
        |duration: std::time::Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let is_connected = |worker: &WorkerRecord| {
        present.as_ref().is_some_and(|present| {
            present
                .term
                .sessions
                .is_open(&worker.id, worker.incarnation)
        })
    };
    let hold_statuses = present.as_ref().map(|present| &present.term.hold_statuses);
    let founds = matches!(core.config.bootstrap, Bootstrap::Init(_));
    core.replica.read(|ledger| v1::ClusterStatusResponse {
        authentication_required: core.config.secure,
        cluster_id: ledger
            .cluster()
            .map(|id| id.to_string())
            .unwrap_or_default(),
        node: raft.node.0,
        leader: raft.leader.as_ref().map_or(0, |(node, _)| node.0),
        leader_address: raft
            .leader
            .as_ref()
            .map(|(_, address)| address.clone())
            .unwrap_or_default(),
        term: raft.term,
        applied_index: raft.applied.index,
        coordinators: coordinators(core, &raft),
        workers: ledger
            .workers()
            .map(|worker| worker_view(worker, is_connected(worker)))
            .collect(),
        holds: ledger
            .holds()
            .map(|hold| hold_view(ledger, hold, now, hold_statuses))
            .chain(
                ledger
                    .former_holds()
                    .map(|hold| former_hold_view(hold, now, hold_statuses)),
            )
            .collect(),
        settings: ledger
            .settings()
            .iter()
            .map(|(setting, value)| (setting.name().to_owned(), value))
            .collect(),
        version: VERSION.to_owned(),
        jobs_running: count(ledger, |state| {
            !state.is_terminal() && state != JobState::Paused
        }),
        jobs_paused: count(ledger, |state| state == JobState::Paused),
        ledger_digest: raft.digest.to_string(),
        proposals: latency.count,
        propose_p50_us: micros(latency.p50),
        propose_p99_us: micros(latency.p99),
        storage_full: raft.storage_full,
        catching_up: raft.is_catching_up,
        leader_unheard: present.is_none(),
        starting: founds && ledger.cluster().is_none(),
        notification_channels: ledger.channels().map(channel_state).collect(),
        acknowledgements: ledger
            .acknowledgements()
            .map(|(warning, until)| v1::Acknowledgement {
                warning: warning.clone(),
                until: until.to_string(),
            })
            .collect(),
        cluster_keys: present
            .as_ref()
            .and_then(|present| key_watch::read_report(core, &present.term)),
        foreign_slots: present
            .as_ref()
            .map(|present| present.term.hold_statuses.foreign())
            .unwrap_or_default(),
    })
}

fn count(ledger: &Ledger, is_counted: impl Fn(JobState) -> bool) -> u64 {
    ledger
        .open_jobs()
        .filter(|job| is_counted(job.state()))
        .count() as u64
}

fn worker_view(worker: &WorkerRecord, connected: bool) -> v1::Worker {
    v1::Worker {
        id: worker.id.to_string(),
        incarnation: worker.incarnation.0,
        locality: worker.locality.to_string(),
        slots: worker.slots,
        leases: u32::try_from(worker.leases().count()).unwrap_or(u32::MAX),
        version: worker.version.clone(),
        connected,
        missing_since: show_time(worker.missing_since()),
    }
}

/// Removes a missing worker from the list.
pub(super) async fn remove_worker(core: &Core, worker: &str) -> Result<(), Fault> {
    let worker: WorkerId = worker.parse()?;
    core.replica.linearizable().await?;
    let Some(record) = core.replica.read(|ledger| ledger.worker(&worker).cloned()) else {
        return Err(Fault::not_found(format!("there is no worker {worker}"))
            .hint("list the workers with `holdfast worker list`"));
    };
    if record.missing_since().is_none() {
        return Err(
            Fault::precondition(format!("worker {worker} is not missing")).hint(
                "stop it first; a killed worker counts as missing once its lease has expired",
            ),
        );
    }
    core.replica.make(removal(worker.clone())).await?;
    tracing::info!("worker {worker} removed");
    Ok(())
}

/// Merges the leader's status with this node's own fields.
pub(super) fn merge(
    own: v1::ClusterStatusResponse,
    leaders: v1::ClusterStatusResponse,
) -> v1::ClusterStatusResponse {
    v1::ClusterStatusResponse {
        node: own.node,
        applied_index: own.applied_index,
        ledger_digest: own.ledger_digest,
        version: own.version,
        storage_full: own.storage_full,
        catching_up: own.catching_up,
        authentication_required: own.authentication_required,
        ..leaders
    }
}
