//! External connections, and store checks through all workers.

use futures::future::join_all;
use holdfast_collection::Reference;
use holdfast_ledger::{Action, Outcome};
use holdfast_proto::{fault_to_wire, to_json, v1};
use holdfast_types::{
    ConnectionName, ConnectionRecord, ErrorCode, Fault, Incarnation, Locality, WorkerId,
};
use std::time::Duration;

use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::location::Collection;
use crate::replica::wrong_outcome;
use crate::worker_requests::no_worker;

/// The maximum length of a stored URI.
const MAX_URI: usize = 32 << 10;
/// The default number of bytes that a worker writes, as in CockroachDB.
const TRANSFER: u64 = 32 << 20;
/// The interval between checks that the queried worker is still connected.
const WORKER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Stores a connection.
pub(super) async fn put(
    core: &Core,
    request: v1::PutConnectionRequest,
) -> Result<v1::Connection, Fault> {
    let record = read_connection(core, &request)?;
    let action = Action::PutConnection {
        connection: record.clone(),
        alter: request.alter,
    };
    match core.replica.propose(action).await? {
        Outcome::Done | Outcome::NoOp => Ok(view(&record)),
        Outcome::Refused(fault) => Err(fault),
        other => Err(wrong_outcome(&other)),
    }
}

/// Removes a connection.
pub(super) async fn forget(core: &Core, name: &str) -> Result<(), Fault> {
    let connection = name.parse()?;
    swept(core, &connection).await;
    core.replica
        .make(Action::DropConnection { connection })
        .await
}

/// Waits while only ended jobs need the connection. The sweeper removes their leftovers as soon as
/// no worker can write for them. The wait hides this from a user who drops a connection right after
/// the last backup.
async fn swept(core: &Core, connection: &ConnectionName) {
    let only_ended = || {
        core.replica.read(|ledger| {
            let mut users = ledger
                .open_jobs()
                .filter(|job| job.spec().access().connections.contains(connection))
                .peekable();
            users.peek().is_some() && users.all(|job| job.state().is_terminal())
        })
    };
    let until = core.env.clock.monotonic().saturating_add(core.fence() * 2);
    while only_ended() && core.env.clock.monotonic() < until {
        tokio::time::sleep(WORKER_POLL_INTERVAL).await;
    }
}

/// Lists all connections, or the named one.
pub(super) fn list(core: &Core, name: &str) -> Result<v1::ListConnectionsResponse, Fault> {
    let only: Option<ConnectionName> = match name {
        "" => None,
        name => Some(name.parse()?),
    };
    let connections: Vec<v1::Connection> = core.replica.read(|ledger| {
        let all = ledger.connections();
        let matching = all.filter(|found| only.as_ref().is_none_or(|name| *name == found.name));
        matching.map(view).collect()
    });
    match only {
        Some(name) if connections.is_empty() => {
            Err(Fault::not_found(format!("there is no connection {name}"))
                .hint("list the connections with `holdfast connection show`"))
        }
        _ => Ok(v1::ListConnectionsResponse { connections }),
    }
}

fn view(record: &ConnectionRecord) -> v1::Connection {
    v1::Connection {
        name: record.name.to_string(),
        uri: record.shown.clone(),
        changed: record.changed_at.to_string(),
    }
}

/// A worker, and the store probe that it runs.
struct WorkerProbe {
    worker: WorkerId,
    incarnation: Incarnation,
    locality: Locality,
    probe: String,
}

/// Has every connected worker test a store. Runs only on the leader.
pub(super) async fn check(
    core: &Core,
    request: &v1::CheckConnectionRequest,
) -> Result<v1::CheckConnectionResponse, Fault> {
    let Some(present) = core.current_term.handle() else {
        return Err(Fault::new(
            ErrorCode::NoLeader,
            "cannot test the store: no leader is reachable",
        )
        .hint("try again in a moment, or see `holdfast status`"));
    };
    core.replica.linearizable().await?;
    let term = &present.term;
    let collection = Collection::to_read(core, &request.uri, &[])?;
    let order = v1::StoreCheckOrder {
        collection: collection.to_string(),
        access: to_json(&resolved(core, &collection)),
        ..v1::StoreCheckOrder::default()
    };
    let asked = workers(core, term);
    if asked.is_empty() {
        return Err(no_worker());
    }
    let transfer = match request.transfer {
        0 => TRANSFER,
        bytes => bytes,
    };
    let writing = asked.iter().map(|one| {
        let order = v1::StoreCheckOrder {
            probe: one.probe.clone(),
            transfer,
            ..order.clone()
        };
        send_order(term, one, order)
    });
    let wrote = join_all(writing).await;
    let probes: Vec<String> = asked
        .iter()
        .zip(&wrote)
        .filter(|(_, wrote)| wrote.is_ok())
        .map(|(one, _)| one.probe.clone())
        .collect();
    // All probes are written now, so each worker can look for the others. The order names a
    // nonexistent probe to remove, so that none is removed yet.
    let looking = asked.iter().map(|one| {
        let others = probes.iter().filter(|probe| **probe != one.probe);
        let order = v1::StoreCheckOrder {
            probe: format!("{}-none", one.probe),
            others: others.cloned().collect(),
            ..order.clone()
        };
        send_order(term, one, order)
    });
    let seen = join_all(looking).await;
    let removing = asked.iter().map(|one| {
        let order = v1::StoreCheckOrder {
            probe: one.probe.clone(),
            ..order.clone()
        };
        send_order(term, one, order)
    });
    let removed = join_all(removing).await;
    let name_of = |probe: &String| {
        let found = asked.iter().find(|one| one.probe == *probe);
        found.map_or_else(|| probe.clone(), |one| one.worker.to_string())
    };
    let rows = asked.iter().zip(wrote).zip(seen).zip(removed);
    let workers = rows.map(|(((one, wrote), seen), removed)| {
        let row = v1::CheckedStore {
            worker: one.worker.to_string(),
            locality: one.locality.to_string(),
            ..v1::CheckedStore::default()
        };
        match wrote {
            Err(fault) => v1::CheckedStore {
                fault: Some(fault_to_wire(&fault)),
                ..row
            },
            Ok(done) => v1::CheckedStore {
                transferred: done.transferred,
                read_speed: speed(done.transferred, done.read_us),
                write_speed: speed(done.transferred, done.write_us),
                can_delete: removed.is_ok_and(|done| done.can_delete),
                unseen: match &seen {
                    Ok(done) => done.unseen.iter().map(name_of).collect(),
                    Err(_) => Vec::new(),
                },
                fault: seen.err().as_ref().map(fault_to_wire),
                ..row
            },
        }
    });
    Ok(v1::CheckConnectionResponse {
        place: collection.to_string(),
        workers: workers.collect(),
    })
}

/// Returns a collection's access data for workers, which do not know external connections.
fn resolved(core: &Core, collection: &Collection) -> holdfast_types::CollectionAccess {
    let key = &core.config.cluster_key;
    let address = collection.to_string();
    let exposed = collection.location().expose();
    holdfast_types::CollectionAccess {
        sealed: exposed.map(|text| key.seal_secret(&address, &text)),
        ..holdfast_types::CollectionAccess::default()
    }
}

fn workers(core: &Core, term: &LeaderTerm) -> Vec<WorkerProbe> {
    let connected = term.sessions.connected();
    let token = core.env.entropy.next_u64();
    core.replica.read(|ledger| {
        let there = ledger
            .workers()
            .filter(|worker| connected.get(&worker.id) == Some(&worker.incarnation));
        there
            .map(|worker| WorkerProbe {
                worker: worker.id.clone(),
                incarnation: worker.incarnation,
                locality: worker.locality.clone(),
                probe: format!("{token:016x}-{}", worker.id),
            })
            .collect()
    })
}

fn speed(bytes: u64, micros: u64) -> u64 {
    let speed = u128::from(bytes) * 1_000_000 / u128::from(micros.max(1));
    u64::try_from(speed).unwrap_or(u64::MAX)
}

/// Sends an order to one worker, and waits for its response or the end of its stream.
async fn send_order(
    term: &LeaderTerm,
    one: &WorkerProbe,
    order: v1::StoreCheckOrder,
) -> Result<v1::StoreCheckDone, Fault> {
    crate::worker_requests::order_store_check(term, &one.worker, one.incarnation, order).await
}

/// Checks a request, and seals its URI.
pub(crate) fn read_connection(
    core: &Core,
    request: &v1::PutConnectionRequest,
) -> Result<ConnectionRecord, Fault> {
    let name: ConnectionName = request.name.parse()?;
    let text = request.uri.trim();
    if text.len() > MAX_URI {
        return Err(Fault::invalid(format!(
            "the URI of connection {name} is longer than {MAX_URI} bytes"
        )));
    }
    let uri = match text.parse()? {
        Reference::Store(uri) => uri,
        Reference::External(external) => {
            return Err(Fault::invalid(format!(
                "connection {name} cannot refer to another connection ({})",
                external.connection
            ))
            .hint("give the URI of the store itself"));
        }
    };
    Ok(ConnectionRecord {
        address: uri.to_string(),
        shown: uri.redacted(),
        sealed: core.config.cluster_key.seal_secret(name.as_str(), text),
        changed_at: core.env.clock.now(),
        name,
    })
}
