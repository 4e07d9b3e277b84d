//! Membership changes, snapshots for new members, and partitions.

use crate::cluster::{
    Append, CLUSTER, Host, PATIENCE, converge, eventually, files, found, insist, leader,
};
use holdfast_env_testing::MemoryDisk;
use holdfast_ledger::COMMAND_LEVEL;
use holdfast_raft::{ClusterNode, Participation, RaftConfig};
use holdfast_types::{ClusterId, ErrorCode, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

fn short_log(config: &mut RaftConfig) {
    config.snapshot_entries = 50;
    config.kept_entries = 5;
}

/// If the leader dies just after a coordinator is replaced, the new one must vote. It could
/// otherwise have caught up without knowing it, and refuse to vote for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_voter_votes_from_the_first_moment() {
    let mut hosts = found(3, |_| ()).await;
    let first = leader(&hosts).await;
    // The new node receives the log well before it applies it, as on a busy machine.
    hosts[first]
        .append(Append::SLOW)
        .await
        .expect("is committed");
    let victim = (first + 1) % 3;
    let old = hosts[victim].node.status().await.node;
    let host = Host::new(4, |_| ()).await;
    hosts.remove(victim).stop().await;
    let first = leader(&hosts).await;
    insist(async || {
        hosts[first]
            .node
            .replace_node(old, NodeId(4), &host.address)
            .await
    })
    .await;
    hosts.remove(first).kill(1).await;
    hosts.push(host);
    let second = leader(&hosts).await;
    hosts[second].append(2).await.expect("is committed");
}

#[tokio::test]
async fn a_new_node_may_have_the_address_of_the_one_that_it_replaces() {
    let mut hosts = found(3, |_| ()).await;
    let victim = (leader(&hosts).await + 1) % 3;
    let mut machine = hosts.remove(victim).stop().await;
    let old = NodeId(machine.id);
    machine.id = 4;
    machine.disk = MemoryDisk::new();
    let host = machine.start().await;
    let node = &hosts[leader(&hosts).await].node;
    insist(async || node.replace_node(old, NodeId(4), &host.address).await).await;
    let members: Vec<NodeId> = node.nodes().iter().map(|member| member.node).collect();
    assert!(
        members.contains(&NodeId(4)) && !members.contains(&old),
        "{members:?}"
    );
    hosts.push(host);
    hosts[leader(&hosts).await]
        .append(1)
        .await
        .expect("is committed");
    converge(&hosts).await;
}

#[tokio::test]
async fn a_new_node_catches_up_by_a_snapshot() {
    let mut hosts = found(1, short_log).await;
    leader(&hosts).await;
    for value in 0..200 {
        hosts[0].append(value).await.expect("is committed");
    }
    hosts[0].node.snapshot_now().await.expect("a snapshot");
    let cut = async {
        while hosts[0]
            .node
            .status()
            .await
            .purged
            .is_none_or(|at| at.index < 100)
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, cut)
        .await
        .expect("the log is cut");
    let host = Host::new(2, short_log).await;
    insist(async || hosts[0].node.add_node(NodeId(2), &host.address).await).await;
    hosts.push(host);
    converge(&hosts).await;
    assert_eq!(hosts[1].values(), (0..200).collect::<Vec<_>>());
    let status = hosts[1].node.status().await;
    assert!(
        status.snapshot.is_some_and(|at| at.index > 100),
        "{status:?}"
    );
    assert_eq!(status.cluster, Some(CLUSTER));

    // The node keeps the snapshot that it received.
    let stopped = hosts.pop().expect("two").stop().await;
    assert_eq!(
        files(&stopped.disk)
            .iter()
            .filter(|f| f.starts_with("snapshot"))
            .count(),
        1
    );
    let host = stopped.start().await;
    assert_eq!(host.values(), (0..200).collect::<Vec<_>>());
    hosts.push(host);
    assert_eq!(hosts[1].append(200).await, Ok(201));
}

/// The engine ignores a snapshot request while it is still building an older snapshot, so the
/// request must be repeated.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_snapshot_is_made_after_one_that_is_under_way() {
    let hosts = found(1, |_| ()).await;
    leader(&hosts).await;
    let node = &hosts[0].node;
    hosts[0].append(Append::SLOW).await.expect("is committed");
    let older = tokio::spawn({
        let node = node.clone();
        async move { node.snapshot_now().await }
    });
    tokio::time::sleep(Append::DELAY / 3).await;
    hosts[0].append(1).await.expect("is committed");
    let applied = node.digest().0.index;
    node.snapshot_now().await.expect("a snapshot");
    let snapshot = node.status().await.snapshot.expect("is there");
    assert!(snapshot.index >= applied, "{snapshot:?}");
    older.await.expect("runs").expect("a snapshot");
}

#[tokio::test]
async fn members_come_and_go_while_commands_flow() {
    let mut hosts = found(3, short_log).await;
    leader(&hosts).await;
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let writer = {
        let stop = Arc::clone(&stop);
        let written = Arc::clone(&written);
        let node = hosts[0].node.clone();
        tokio::spawn(async move {
            while !stop.load(Ordering::SeqCst) {
                let next = written.load(Ordering::SeqCst);
                match node.propose(&Append::new(next)).await {
                    Ok(_) => written.store(next + 1, Ordering::SeqCst),
                    Err(fault) => assert!(fault.is_retryable(), "{fault}"),
                }
            }
        })
    };
    let node = hosts[0].node.clone();
    let fourth = Host::new(4, short_log).await;
    insist(async || node.add_node(NodeId(4), &fourth.address).await).await;
    hosts.push(fourth);
    insist(async || node.add_node(NodeId(4), &hosts[3].address).await).await;

    let third = hosts.remove(2);
    insist(async || hosts[2].node.remove_node(NodeId(3)).await).await;
    insist(async || node.remove_node(NodeId(3)).await).await;
    third
        .wait_participation(|participation| *participation == Participation::Removed)
        .await;
    // Nothing was done, so the client may try another node.
    let fault = third.append(1).await.expect_err("is removed");
    assert_eq!(fault.code, ErrorCode::NoLeader, "{fault}");

    let second = hosts.remove(1);
    let fifth = Host::new(5, short_log).await;
    insist(async || {
        node.replace_node(NodeId(2), NodeId(5), &fifth.address)
            .await
    })
    .await;
    hosts.push(fifth);
    second
        .wait_participation(|participation| *participation == Participation::Removed)
        .await;

    let before = written.load(Ordering::SeqCst);
    eventually("commands still flow", || {
        written.load(Ordering::SeqCst) > before + 5
    })
    .await;
    stop.store(true, Ordering::SeqCst);
    writer.await.expect("writes");
    converge(&hosts).await;
    let members: Vec<u64> = node.nodes().iter().map(|member| member.node.0).collect();
    assert_eq!(members, [1, 4, 5]);
    let values = hosts[2].values();
    for value in 0..written.load(Ordering::SeqCst) {
        assert!(values.contains(&value), "{value} was lost");
    }
}

#[tokio::test]
async fn the_leader_itself_can_be_removed() {
    let mut hosts = found(3, |_| {}).await;
    let leading = leader(&hosts).await;
    let gone = hosts.remove(leading);
    hosts[0].append(1).await.expect("is committed");
    // Send the request to a follower. The response may be lost with the leader, so retry.
    insist(async || hosts[0].node.remove_node(NodeId(gone.id)).await).await;
    leader(&hosts).await;
    gone.wait_participation(|participation| *participation == Participation::Removed)
        .await;
    assert_eq!(hosts[1].append(2).await, Ok(2));
    assert_eq!(hosts[0].node.nodes().len(), 2);
}

#[tokio::test]
async fn a_removal_that_would_cost_the_majority_is_refused() {
    let mut hosts = found(3, |config| config.request_timeout = Duration::from_secs(3)).await;
    let leading = leader(&hosts).await;
    hosts[leading].append(1).await.expect("is committed");
    converge(&hosts).await;
    let silent = hosts.remove((leading + 1) % 3).stop().await;
    let leading = leader(&hosts).await;
    let node = &hosts[leading].node;
    let other = hosts[1 - leading].id;
    // On a busy machine the leader may change meanwhile, so retry.
    let fault = loop {
        match node.remove_node(NodeId(other)).await {
            Err(fault) if fault.is_retryable() => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            done => break done.expect_err("refused"),
        }
    };
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    let named = format!("node {} at {} does not vote", silent.id, silent.address);
    assert!(fault.message.contains(&named), "{fault}");
    assert_eq!(node.nodes().len(), 3);
    // The cluster still commits.
    insist(async || hosts[leading].append(2).await.map(drop)).await;
    // The node that does not vote can be removed.
    insist(async || node.remove_node(NodeId(silent.id)).await).await;
    assert_eq!(node.nodes().len(), 2);
}

#[tokio::test]
async fn a_node_tells_the_others_how_it_is_while_it_runs() {
    let mut hosts = found(2, |_| {}).await;
    leader(&hosts).await;
    let other = hosts.pop().expect("two");
    let member = ClusterNode {
        node: NodeId(other.id),
        address: other.address.clone(),
        is_voter: true,
    };
    let node = &hosts[0].node;
    let report = node.report_of(&member, PATIENCE).await.expect("it runs");
    assert!(!report.version.is_empty(), "{report:?}");
    assert_eq!(report.command_level, COMMAND_LEVEL);
    other.stop().await;
    let asked = node.report_of(&member, PATIENCE).await;
    asked.expect_err("it does not run");
}

#[tokio::test]
async fn a_node_that_was_removed_while_cut_off_learns_it_when_it_returns() {
    let mut hosts = found(3, |_| {}).await;
    let leading = leader(&hosts).await;
    let gone = hosts.remove((leading + 1) % 3);
    gone.net.cut(true);
    insist(async || hosts[0].node.remove_node(NodeId(gone.id)).await).await;
    gone.net.cut(false);
    gone.wait_participation(|participation| *participation == Participation::Removed)
        .await;
}

#[tokio::test]
async fn changes_that_cannot_be_are_refused_and_name_the_reason() {
    let hosts = found(2, |config| {
        config.membership_timeout = Duration::from_secs(3)
    })
    .await;
    leader(&hosts).await;
    let node = &hosts[0].node;
    let new = Host::new(3, |_| {}).await;

    let fault = node
        .add_node(NodeId(2), &new.address)
        .await
        .expect_err("taken id");
    assert_eq!(fault.code, ErrorCode::AlreadyExists, "{fault}");
    let fault = node
        .add_node(NodeId(3), &hosts[1].address)
        .await
        .expect_err("taken address");
    assert_eq!(fault.code, ErrorCode::AlreadyExists, "{fault}");
    let fault = node
        .add_node(NodeId(3), "no address")
        .await
        .expect_err("no address");
    assert_eq!(fault.code, ErrorCode::InvalidArgument, "{fault}");
    let fault = node
        .add_node(NodeId(3), "127.0.0.1:1")
        .await
        .expect_err("nobody there");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
    let fault = node
        .add_node(NodeId(9), &new.address)
        .await
        .expect_err("another id");
    assert_eq!(fault.code, ErrorCode::WrongCluster, "{fault}");
    let fault = node.remove_node(NodeId(9)).await.expect_err("no member");
    assert_eq!(fault.code, ErrorCode::NotFound, "{fault}");
    assert_eq!(fault.hint.as_deref(), Some("its members are 1, 2"));

    insist(async || node.remove_node(NodeId(2)).await).await;
    let fault = node
        .add_node(NodeId(2), &new.address)
        .await
        .expect_err("used id");
    assert_eq!(fault.code, ErrorCode::AlreadyExists, "{fault}");
    let fault = node.remove_node(NodeId(1)).await.expect_err("the last");
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    assert_eq!(hosts[0].append(1).await, Ok(1));
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused() {
    let hosts = found(1, |_| {}).await;
    leader(&hosts).await;
    let stranger = Host::new(2, |_| {}).await;
    let other = ClusterId([9; 16]);
    let members = BTreeMap::from([(NodeId(2), stranger.address.clone())]);
    stranger
        .node
        .initialize(other, members.clone())
        .await
        .expect("is founded");
    stranger.append(5).await.expect("is committed");
    let fault = hosts[0]
        .node
        .add_node(NodeId(2), &stranger.address)
        .await
        .expect_err("another cluster");
    assert_eq!(fault.code, ErrorCode::WrongCluster, "{fault}");
    assert!(fault.message.contains(&other.to_string()), "{fault}");
    assert!(fault.message.contains(&CLUSTER.to_string()), "{fault}");
    let fault = stranger
        .node
        .initialize(CLUSTER, members)
        .await
        .expect_err("has a cluster");
    assert_eq!(fault.code, ErrorCode::WrongCluster, "{fault}");
    assert_eq!(stranger.values(), [5]);
}

#[tokio::test]
async fn a_node_that_was_cut_off_does_not_disturb_the_leader() {
    let hosts = found(3, |_| {}).await;
    let leading = leader(&hosts).await;
    let term = hosts[leading].term();
    let away = &hosts[(leading + 1) % 3];
    away.net.cut(true);
    // Several election timeouts.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    hosts[leading].append(1).await.expect("two are a majority");
    away.net.cut(false);
    converge(&hosts).await;
    assert_eq!(away.values(), [1]);
    for host in &hosts {
        assert_eq!(host.term(), term, "node {}", host.id);
    }
    assert!(hosts[leading].is_leader());
}

#[tokio::test]
async fn a_leader_that_is_cut_off_loses_no_acknowledged_command() {
    let hosts = found(3, |config| config.request_timeout = Duration::from_secs(2)).await;
    let leading = leader(&hosts).await;
    hosts[leading].append(1).await.expect("is committed");
    hosts[leading].net.cut(true);
    let other = &hosts[(leading + 1) % 3];
    let fault = hosts[leading].append(2).await.expect_err("no majority");
    assert_eq!(fault.code, ErrorCode::Unknown, "{fault}");
    while let Err(fault) = other.append(3).await {
        assert!(fault.is_retryable(), "{fault}");
    }
    hosts[leading].net.cut(false);
    converge(&hosts).await;
    let values = hosts[leading].values();
    assert_eq!((values[0], values.last()), (1, Some(&3)), "{values:?}");
    assert!(!values.contains(&2), "what only the old leader had is gone");
}

#[tokio::test]
async fn leadership_is_handed_over_on_request() {
    let hosts = found(3, |_| {}).await;
    let leading = leader(&hosts).await;
    hosts[leading].append(1).await.expect("is committed");
    converge(&hosts).await;
    let next = hosts[(leading + 1) % 3].id;
    let asked = &hosts[(leading + 2) % 3];
    asked
        .node
        .transfer_leadership(NodeId(next))
        .await
        .expect("is handed over");
    eventually("the other leads", || hosts[(leading + 1) % 3].is_leader()).await;
    let fault = asked
        .node
        .transfer_leadership(NodeId(77))
        .await
        .expect_err("no member");
    assert_eq!(fault.code, ErrorCode::NotFound, "{fault}");
}

#[tokio::test]
async fn a_snapshot_is_made_by_size_too() {
    let hosts = found(1, |config| {
        config.snapshot_entries = 1_000_000;
        config.snapshot_bytes = 256 * 1024;
        config.kept_entries = 1;
    })
    .await;
    leader(&hosts).await;
    for value in 0..10 {
        let command = Append {
            value,
            padding: 60_000,
        };
        hosts[0].node.propose(&command).await.expect("is committed");
    }
    let made = async {
        while hosts[0].node.status().await.snapshot.is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, made)
        .await
        .expect("a snapshot");
}

#[tokio::test]
async fn a_node_that_lost_its_disk_is_filled_again() {
    let mut hosts = found(3, short_log).await;
    for value in 0..100 {
        hosts[0].append(value).await.expect("is committed");
    }
    let leading = leader(&hosts).await;
    let mut lost = hosts.remove((leading + 1) % 3).stop().await;
    lost.disk = MemoryDisk::new();
    hosts.push(lost.start().await);
    converge(&hosts).await;
    assert_eq!(hosts[2].values(), (0..100).collect::<Vec<_>>());
    insist(async || hosts[0].append(100).await.map(drop)).await;
    // It has caught up, so it may lead.
    let id = hosts[2].id;
    insist(async || hosts[0].node.transfer_leadership(NodeId(id)).await).await;
    assert_eq!(hosts[2].append(101).await, Ok(102));
}

/// A partitioned leader does not know that it was deposed. The first voter that it reaches has
/// forgotten the new leader.
#[tokio::test]
async fn a_node_that_lost_its_disk_gives_no_majority_to_a_leader_that_was_deposed() {
    let mut hosts = found(3, |config| config.request_timeout = Duration::from_secs(2)).await;
    hosts[0].append(0).await.expect("is committed");
    converge(&hosts).await;
    let leading = leader(&hosts).await;
    let deposed = hosts.remove(leading);
    deposed.net.cut(true);
    insist(async || hosts[0].append(1).await.map(drop)).await;
    let leading = usize::from(hosts[1].is_leader());
    let new = hosts.remove(leading);
    let lost = hosts.pop().expect("one");
    eventually("both have it", || lost.values().contains(&1)).await;

    new.net.cut(true);
    let mut stopped = lost.kill(1).await;
    stopped.disk = MemoryDisk::new();
    deposed.net.cut(false);
    let lost = stopped.start().await;
    assert!(deposed.is_leader(), "it still believes so");
    deposed.append(99).await.expect_err("no majority");
    assert_eq!(deposed.values(), [0]);

    new.net.cut(false);
    let hosts = [deposed, new, lost];
    insist(async || hosts[1].append(2).await.map(drop)).await;
    converge(&hosts).await;
    let mut values = hosts[2].values();
    // A proposal that timed out was retried, and may appear twice.
    values.dedup();
    assert_eq!(values, [0, 1, 2]);
}

#[tokio::test]
async fn a_node_that_lost_its_disk_elects_nobody_who_lacks_what_it_had_acknowledged() {
    let mut hosts = found(3, |config| config.request_timeout = Duration::from_secs(2)).await;
    hosts[0].append(0).await.expect("is committed");
    converge(&hosts).await;
    let leading = leader(&hosts).await;
    let old = hosts.remove(leading);
    // One lags behind; the leader and the other commit without it.
    let behind = hosts.pop().expect("two").stop().await;
    let mut lost = hosts.pop().expect("one");
    for value in 1..20 {
        old.append(value).await.expect("is committed");
    }
    eventually("the other has them", || lost.values().len() == 20).await;
    let old = old.kill(1).await;
    let mut stopped = lost.kill(2).await;
    stopped.disk = MemoryDisk::new();
    lost = stopped.start().await;
    let behind = behind.start().await;
    let fault = behind
        .append(99)
        .await
        .expect_err("no leader may be elected");
    // The error is `Unknown` if the request to the former leader timed out. The real check is
    // below: 99 is not committed.
    let is_refused = matches!(fault.code, ErrorCode::NoLeader | ErrorCode::Unknown);
    assert!(is_refused, "{fault}");

    let hosts = [old.start().await, lost, behind];
    converge(&hosts).await;
    let values = hosts[1].values();
    assert_eq!(values, (0..20).collect::<Vec<_>>());
    insist(async || hosts[1].append(20).await.map(drop)).await;
}
