//! Sends requests to workers: checks of a nearby member, or work on a collection.

pub(crate) mod member_checks;
pub(crate) mod outstanding;

use bytes::Bytes;
use holdfast_proto::{CheckOrder, CheckWhat, WorkerRequest, from_json, v1};
use holdfast_types::{
    Fault, Incarnation, Locality, MemberLimits, MemberName, MemberRecord, SourceKind, SourceName,
    WorkerId, name_server,
};
use serde::de::DeserializeOwned;
use std::time::Duration;

use self::outstanding::Question;
use crate::core::Core;
use crate::leader_term::{CheckOutcome, LeaderTerm};

/// The interval between checks that the queried worker is still connected.
const WORKER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Has a worker check a member, one of its holds, or what a restore would create there. Returns the
/// worker's name (empty if there was none) and the result. There is no timeout: only the end of the
/// worker's stream ends the wait.
pub(crate) async fn ask_member(
    core: &Core,
    term: &LeaderTerm,
    kind: SourceKind,
    member: &MemberRecord,
    what: CheckWhat,
) -> (String, CheckOutcome) {
    let nearest = core
        .replica
        .read(|ledger| term.nearest(ledger, &member.locality));
    let Some((worker, incarnation)) = nearest else {
        let fault = nobody(
            &member.locality,
            &format!("for {}, which is in", name_server(member.name.as_str())),
        );
        return (String::new(), Err(fault));
    };
    let name = worker.to_string();
    (
        name,
        ask_member_through(term, &(worker, incarnation), kind, member, what).await,
    )
}

/// Like [`ask_member`], through a certain worker.
pub(crate) async fn ask_member_through(
    term: &LeaderTerm,
    (worker, incarnation): &(WorkerId, Incarnation),
    kind: SourceKind,
    member: &MemberRecord,
    what: CheckWhat,
) -> CheckOutcome {
    let question = term.checks.register(worker);
    let order = CheckOrder {
        question: question.id,
        kind,
        member: member.clone(),
        what,
    };
    send(term, question, (&order).into(), worker, *incarnation).await
}

/// Lets one worker test a store, and waits for its response or the end of its stream.
pub(crate) async fn order_store_check(
    term: &LeaderTerm,
    worker: &WorkerId,
    incarnation: Incarnation,
    order: v1::StoreCheckOrder,
) -> Result<v1::StoreCheckDone, Fault> {
    let gone = || {
        Fault::unavailable(format!("worker {worker} disconnected before it answered"))
            .hint("try again in a moment")
    };
    let mut question = term.store_checks.register(worker);
    let order = v1::StoreCheckOrder {
        question: question.id,
        ..order
    };
    let body = v1::leader_message::Body::StoreCheckOrder(order);
    if term.sessions.send(worker, incarnation, body).is_none() {
        return Err(gone());
    }
    loop {
        match tokio::time::timeout(WORKER_POLL_INTERVAL, &mut question.answer).await {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(_)) => return Err(gone()),
            Err(_) if term.sessions.is_open(worker, incarnation) => {}
            Err(_) => return Err(gone()),
        }
    }
}

/// Sends a request to a worker of a locality, and returns its report.
pub(crate) async fn ask_worker(
    core: &Core,
    term: &LeaderTerm,
    place: &Locality,
    request: WorkerRequest,
) -> Result<Bytes, Fault> {
    // The worker that has begun the answer must get the next request too, however busy it is.
    let nearest = core
        .replica
        .read(|ledger| term.nearest_by(ledger, place, |_| 0));
    let (worker, incarnation) = nearest.ok_or_else(|| nobody(place, "in"))?;
    let question = term.checks.register(&worker);
    let order = request.into_wire(question.id)?;
    let done = send(term, question, order, &worker, incarnation).await?;
    Ok(done.report)
}

/// Like [`ask_worker`], for a request whose report is JSON, or `null` while the worker is still busy.
pub(crate) async fn ask_until_answered<T: DeserializeOwned>(
    core: &Core,
    term: &LeaderTerm,
    place: &Locality,
    request: WorkerRequest,
) -> Result<T, Fault> {
    loop {
        let report = ask_worker(core, term, place, request.clone()).await?;
        if let Some(answer) = from_json(&report, "check_done.report")? {
            return Ok(answer);
        }
    }
}

/// Returns a member without an address, for orders that need only a collection. The locality comes
/// from the registered member, because only a cluster that has the source has workers in that
/// locality.
pub(crate) fn unconnected_member(
    core: &Core,
    source: &SourceName,
    name: &MemberName,
) -> MemberRecord {
    let locality = core.replica.read(|ledger| {
        Some(
            ledger
                .source(source)?
                .members
                .iter()
                .find(|member| member.name == *name)?
                .locality
                .clone(),
        )
    });
    MemberRecord {
        name: name.clone(),
        locality: locality.unwrap_or_default(),
        address: String::new(),
        secret: None,
        replica: None,
        login: holdfast_types::LoginStrength::default(),
        limits: MemberLimits::default(),
    }
}

/// Sends an order, and waits for its answer or the end of the worker's stream.
async fn send(
    term: &LeaderTerm,
    mut question: Question<'_, CheckOutcome>,
    order: v1::CheckOrder,
    worker: &WorkerId,
    incarnation: Incarnation,
) -> CheckOutcome {
    let body = v1::leader_message::Body::CheckOrder(order);
    term.sessions
        .send(worker, incarnation, body)
        .ok_or_else(|| gone(worker))?;
    loop {
        match tokio::time::timeout(WORKER_POLL_INTERVAL, &mut question.answer).await {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(_)) => return Err(gone(worker)),
            Err(_) if term.sessions.is_open(worker, incarnation) => {}
            Err(_) => return Err(gone(worker)),
        }
    }
}

fn gone(worker: &WorkerId) -> Fault {
    Fault::unavailable(format!("worker {worker} disconnected before it answered"))
        .hint("try again in a moment")
}

/// Builds the error for a cluster without any connected worker.
pub(crate) fn no_worker() -> Fault {
    Fault::unavailable("no worker is connected").hint(
        "start one: `holdfast start --role worker --worker-id NAME --join HOST:PORT --key-file FILE`",
    )
}

fn nobody(place: &Locality, relation: &str) -> Fault {
    if place.is_empty() {
        return no_worker();
    }
    Fault::unavailable(format!("no worker is connected {relation} {place}"))
    .hint(format!(
        "start one there: `holdfast start --role worker --worker-id NAME --locality {place} --join HOST:PORT --key-file FILE`"
    ))
}
