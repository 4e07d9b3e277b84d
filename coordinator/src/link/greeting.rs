//! Accepts or rejects a connecting worker.

use holdfast_ledger::{Action, Outcome};
use holdfast_node::ClusterKey;
use holdfast_proto::{Lease, cluster_from_wire, v1};
use holdfast_types::{ErrorCode, Fault, Incarnation, Locality, WorkerId};
use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::Core;
use crate::leader_term::{LeaderTerm, TermHandle};
use crate::missing_worker::removal;

/// The maximum number of tasks that a worker may run at once.
const MAX_SLOTS: u32 = 1024;
/// The maximum number of leases that a worker may report: one per slot, and as many again that it
/// is about to return.
const MAX_HELD: usize = 2 * MAX_SLOTS as usize;
/// The maximum length of a version string.
const MAX_VERSION: usize = 128;
/// The beginnings of the versions before the last release.
const RETIRED_RELEASES: [&str; 5] = ["0.1.", "0.2.", "0.3.", "0.4.", "0.5."];
/// The interval between checks whether the other process with the same id is still alive.
const DUPLICATE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How late a dead process's in-flight messages may arrive. Only a later message proves that it is
/// alive.
const SETTLE: Duration = Duration::from_millis(500);

/// Why the leader rejects a worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HelloError {
    /// This node is not the leader, or is not certain of it.
    NotLeader,
    /// The worker cannot take part, now or ever.
    Dismissed(Fault),
}

/// A worker's validated hello.
#[derive(Debug, Clone)]
pub(super) struct WorkerHello {
    pub(super) worker: WorkerId,
    pub(super) incarnation: Incarnation,
    pub(super) held: BTreeSet<Lease>,
    locality: Locality,
    slots: u32,
    version: String,
}

/// Parses a hello, with all checks that do not need the state.
pub(super) fn read_hello(hello: v1::Hello) -> Result<WorkerHello, Fault> {
    let worker: WorkerId = hello.worker.parse()?;
    let locality = hello
        .locality
        .parse()
        .map_err(|error| Fault::invalid(format!("worker {worker}: {error}")))?;
    if hello.incarnation == Incarnation::NONE.0 {
        return Err(Fault::invalid(format!(
            "worker {worker} sent no process identity"
        )));
    }
    if !(1..=MAX_SLOTS).contains(&hello.slots) {
        return Err(Fault::invalid(format!(
            "worker {worker} offers {} slots, but the range is 1 to {MAX_SLOTS}",
            hello.slots
        )));
    }
    if hello.held.len() > MAX_HELD || hello.version.len() > MAX_VERSION {
        return Err(Fault::invalid(format!(
            "worker {worker} sent too many leases or too long a version in its hello"
        )));
    }
    if RETIRED_RELEASES
        .iter()
        .any(|release| hello.version.starts_with(release))
    {
        let message = format!(
            "worker {worker} runs release {}, which cannot work in this cluster",
            hello.version
        );
        return Err(
            Fault::unsupported(message).hint("install the coordinators' release on its machine")
        );
    }
    Ok(WorkerHello {
        worker,
        incarnation: Incarnation(hello.incarnation),
        held: hello.held.iter().map(Lease::from).collect(),
        locality,
        slots: hello.slots,
        version: hello.version,
    })
}

/// Accepts a worker. It is registered when this returns.
pub(super) async fn greet(
    core: &Core,
    hello: v1::Hello,
) -> Result<(TermHandle, WorkerHello), HelloError> {
    let cluster = cluster_from_wire(&hello.cluster_id).map_err(HelloError::Dismissed)?;
    let has_other_key = !shares_key(&core.config.cluster_key, &hello);
    let announced = read_hello(hello).map_err(HelloError::Dismissed)?;
    let present = core.current_term.handle().ok_or(HelloError::NotLeader)?;
    if !core.replica.leads_for_sure() {
        return Err(HelloError::NotLeader);
    }
    let own = core.replica.read(|ledger| ledger.cluster());
    if let (Some(theirs), Some(own)) = (cluster, own)
        && theirs != own
    {
        return Err(HelloError::Dismissed(
            Fault::new(
                ErrorCode::WrongCluster,
                format!(
                    "worker {} belongs to cluster {theirs}, and this is cluster {own}",
                    announced.worker
                ),
            )
            .hint("point the worker at the coordinators of its own cluster"),
        ));
    }
    if has_other_key {
        return Err(other_key(core, &announced.worker, cluster.is_some()));
    }
    evict_previous_process(core, &present.term, &announced).await?;
    register(core, &announced).await?;
    Ok((present, announced))
}

/// Whether the worker and this coordinator each trust the key that the other seals with. TLS
/// proves that only if they have no certificates of their own.
fn shares_key(key: &ClusterKey, hello: &v1::Hello) -> bool {
    let own = key.file().trusted_ids();
    let trusts =
        |trusted: &[String], other: &[String]| other.first().is_some_and(|id| trusted.contains(id));
    (hello.key_check.is_empty() || hello.key_check == key.check_value())
        && hello
            .key_file
            .iter()
            .all(|file| trusts(&own, &file.keys) && trusts(&file.keys, &own))
}

/// Ensures that no other process is registered under the worker's id. Expires the other process if
/// it is gone, and refuses the newcomer if it is alive.
async fn evict_previous_process(
    core: &Core,
    term: &LeaderTerm,
    newcomer: &WorkerHello,
) -> Result<(), HelloError> {
    let worker = &newcomer.worker;
    let clock = &core.env.clock;
    let came = clock.monotonic();
    let mut seen_here = false;
    loop {
        let registered = core
            .replica
            .read(|ledger| ledger.worker(worker).map(|record| record.incarnation));
        let other = match registered {
            Some(Incarnation::NONE) | None => return Ok(()),
            Some(other) if other == newcomer.incarnation => return Ok(()),
            Some(other) => other,
        };
        if term.over.is_cancelled() {
            return Err(HelloError::NotLeader);
        }
        let now = clock.monotonic();
        let heard = term.sessions.last_heard(worker, other);
        if heard.is_some_and(|heard| heard > came + SETTLE) {
            return Err(HelloError::Dismissed(duplicate(worker)));
        }
        seen_here |= heard.is_some();
        // A process is dead if its stream has ended and another one uses its name. A process that
        // has not yet connected to this leader gets its full time.
        let gone = seen_here && !term.sessions.is_open(worker, other);
        let silent = now.saturating_sub(heard.unwrap_or(term.began)) > core.fence();
        if gone || silent {
            let action = Action::Batch(crate::missing_worker::list_expiry_actions(
                core, worker, other, false,
            ));
            core.replica
                .propose(action)
                .await
                .map_err(refused_by_raft)?;
            term.sessions.cut(worker, other);
            term.sessions.forget(worker, other);
            continue;
        }
        tokio::time::sleep(DUPLICATE_POLL_INTERVAL).await;
    }
}

/// Rejects a worker with a different cluster key. It could not decrypt the span bounds, which would
/// fail its jobs. If the worker was accepted before, this node's key is the wrong one, and the
/// worker is not dismissed.
fn other_key(core: &Core, worker: &WorkerId, is_known: bool) -> HelloError {
    let node = core.config.raft.node;
    let file = match core.config.cluster_key.origin() {
        "" => String::new(),
        path => format!(" (key file {path})"),
    };
    let fault = Fault::new(
        ErrorCode::WrongCluster,
        format!("worker {worker} and coordinator {node}{file} have different cluster keys"),
    )
    .hint("copy the key file of a coordinator, and start the worker with it (--key-file)");
    if is_known {
        tracing::error!(%worker, %fault, "a worker of this cluster has a different cluster key");
        HelloError::NotLeader
    } else {
        HelloError::Dismissed(fault)
    }
}

fn duplicate(worker: &WorkerId) -> Fault {
    Fault::new(
        ErrorCode::AlreadyExists,
        format!("another process is registered as worker {worker}, and is alive"),
    )
    .hint("give every worker process its own id (--worker-id)")
}

async fn register(core: &Core, announced: &WorkerHello) -> Result<(), HelloError> {
    // The worker may be marked as missing right up to its return, so remove that mark in the same
    // batch.
    let action = Action::Batch(vec![
        removal(announced.worker.clone()),
        Action::RegisterWorker {
            worker: announced.worker.clone(),
            incarnation: announced.incarnation,
            locality: announced.locality.clone(),
            slots: announced.slots,
            version: announced.version.clone(),
        },
    ]);
    let registered = match core.replica.propose(action).await {
        Ok(Outcome::Batch(mut outcomes)) => outcomes.pop(),
        Ok(other) => Some(other),
        Err(fault) => return Err(refused_by_raft(fault)),
    };
    match registered {
        Some(Outcome::Refused(fault)) => Err(HelloError::Dismissed(fault)),
        // The worker has only opened another stream, or found another leader.
        Some(Outcome::NoOp) => Ok(()),
        _ => {
            tracing::info!(locality = %announced.locality, "worker {} connected", announced.worker);
            Ok(())
        }
    }
}

/// Converts a Raft error. The worker may retry in either case, and only the node that it should try
/// differs.
fn refused_by_raft(fault: Fault) -> HelloError {
    if fault.code == ErrorCode::NoLeader {
        HelloError::NotLeader
    } else {
        HelloError::Dismissed(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> v1::Hello {
        v1::Hello {
            worker: "w1".into(),
            incarnation: 1,
            locality: "region=eu".into(),
            slots: 4,
            ..v1::Hello::default()
        }
    }

    #[test]
    fn a_worker_needs_the_current_key_and_may_have_a_next_one() {
        let key = ClusterKey::from_bytes(&[7; 32]);
        let own = key.id();
        let other = ClusterKey::from_bytes(&[8; 32]).id();
        for (keys, expected) in [
            (vec![own.clone()], true),
            (vec![own.clone(), other.clone()], true),
            (vec![other.clone(), own], false),
            (vec![other], false),
        ] {
            let hello = v1::Hello {
                key_check: key.check_value().into(),
                key_file: Some(v1::KeyFile { revision: 1, keys }),
                ..hello()
            };
            assert_eq!(shares_key(&key, &hello), expected, "{hello:?}");
        }
        assert!(shares_key(&key, &hello()), "it names no keys");
    }

    #[test]
    fn nonsense_is_refused_by_name() {
        assert!(read_hello(hello()).is_ok());
        type Damage = fn(&mut v1::Hello);
        let cases: [(Damage, &str); 7] = [
            (|hello| hello.version = "0.5.0".into(), "runs release 0.5.0"),
            (|hello| hello.worker = "../w".into(), "worker \"../w\""),
            (|hello| hello.worker = String::new(), "not a legal name"),
            (|hello| hello.locality = "eu".into(), "key=value"),
            (|hello| hello.incarnation = 0, "no process identity"),
            (|hello| hello.slots = 0, "0 slots"),
            (|hello| hello.slots = 100_000, "100000 slots"),
        ];
        for (damage, text) in cases {
            let mut hello = hello();
            damage(&mut hello);
            let fault = read_hello(hello).expect_err(text);
            assert!(fault.message.contains(text), "{fault}");
        }
    }
}
