//! Queries members through a worker near them.

pub(crate) mod member_checks;
pub(crate) mod outstanding;

use holdfast_proto::{CheckOrder, CheckWhat, from_json, v1};
use holdfast_types::{
    Fault, Incarnation, MemberLimits, MemberName, MemberRecord, SourceKind, SourceName, WorkerId,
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
    let nearest = core.replica.read(|ledger| match what {
        // The worker that has begun the answer must get the next order too.
        CheckWhat::Changes(_) | CheckWhat::CopyLog(_) | CheckWhat::Export(_) => {
            term.nearest_by(ledger, &member.locality, |_| 0)
        }
        _ => term.nearest(ledger, &member.locality),
    });
    let Some((worker, incarnation)) = nearest else {
        return (String::new(), Err(nobody(member)));
    };
    let question = term.checks.register(&worker);
    let order = CheckOrder {
        question: question.id,
        kind,
        member: member.clone(),
        what,
    };
    let body = v1::leader_message::Body::CheckOrder((&order).into());
    let outcome = match term.sessions.send(&worker, incarnation, body) {
        None => Err(gone(&worker)),
        Some(_) => wait(term, question, &worker, incarnation).await,
    };
    (worker.to_string(), outcome)
}

/// Like [`ask_member`], for an order whose report is JSON, or `null` while the worker is still busy.
/// `verb` says what a worker of an earlier release cannot do.
pub(crate) async fn ask_until_answered<T: DeserializeOwned>(
    core: &Core,
    term: &LeaderTerm,
    (kind, member): (SourceKind, &MemberRecord),
    what: CheckWhat,
    verb: &str,
) -> Result<T, Fault> {
    loop {
        let (worker, outcome) = ask_member(core, term, kind, member, what.clone()).await;
        let report = outcome?.report;
        if report.is_empty() {
            return Err(too_old(&worker, verb));
        }
        if let Some(answer) = from_json(&report, "check_done.report")? {
            return Ok(answer);
        }
    }
}

pub(crate) fn too_old(worker: &str, verb: &str) -> Fault {
    Fault::unsupported(format!(
        "worker {worker} is of a release that cannot {verb}"
    ))
    .hint("upgrade it")
}

/// Returns a member without an address, for orders that need only a collection. It has the locality of
/// the registered one, because only a cluster that has the source has workers there.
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
                .find(|it| it.name == *name)?
                .locality
                .clone(),
        )
    });
    MemberRecord {
        name: name.clone(),
        locality: locality.unwrap_or_default(),
        address: String::new(),
        secret: None,
        limits: MemberLimits::default(),
    }
}

async fn wait(
    term: &LeaderTerm,
    mut question: Question<'_, CheckOutcome>,
    worker: &WorkerId,
    incarnation: Incarnation,
) -> CheckOutcome {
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

fn nobody(member: &MemberRecord) -> Fault {
    let place = &member.locality;
    if place.is_empty() {
        return no_worker();
    }
    Fault::unavailable(format!(
            "no worker is connected for member {}, which is in {place}",
            member.name
        ),
    )
    .hint(format!(
        "start one there: `holdfast start --role worker --worker-id NAME --locality {place} --join HOST:PORT --key-file FILE`"
    ))
}
