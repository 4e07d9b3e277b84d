//! Queries members through a worker near them.

pub(crate) mod member_checks;
pub(crate) mod outstanding;

use holdfast_proto::{CheckOrder, CheckWhat, v1};
use holdfast_types::{Fault, Incarnation, MemberRecord, SourceKind, WorkerId};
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
        CheckWhat::Changes(_) => term.nearest_by(ledger, &member.locality, |_| 0),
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
