//! The committer batches workers' reports into Raft entries, and acknowledges them once they are
//! committed.
//!
//! One proposal is in flight at a time, and the reports that arrive meanwhile form the next one. A
//! single report therefore never waits, and under load the batches grow until the log's fsync is no
//! longer the bottleneck.

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use holdfast_ledger::{Action, Ledger, Outcome, Report, ReportOutcome};
use holdfast_node::{Backoff, Supervised, supervise};
use holdfast_proto::{fault_to_wire, v1};
use holdfast_types::{
    Epoch, ErrorCode, Fault, Incarnation, JobId, JobSpec, TaskId, Timestamp, WorkerId,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::report_queue::{
    CommitterUnavailable, IncomingReport, MAX_REPORT_BYTES, Mailbox, QUEUE_CAPACITY, QueuePermits,
    ReportQueue, Submit,
};

/// The maximum number of reports in one proposal.
const MAX_BATCH: usize = 4096;
/// The maximum wire size of the reports in one proposal, in bytes. Raft's limit
/// ([`holdfast_raft::MAX_COMMAND_SIZE`]) is larger, so that a batch of this size plus one more
/// report fits.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The pause between two attempts to propose the same batch.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The mailbox capacity beyond the queue's, for the actor's own messages.
const SPARE_MAIL: usize = 16;

const _: () = assert!(MAX_BATCH_BYTES + MAX_REPORT_BYTES < holdfast_raft::MAX_COMMAND_SIZE);

/// Starts the committer of a leader term.
pub(crate) fn start(core: Arc<Core>, term: Arc<LeaderTerm>) -> ReportQueue {
    let mut restarted = false;
    let over = term.over.clone();
    let actor = supervise("committer", Backoff::default(), over, move || {
        if restarted {
            // The queue is lost. Workers resend their unacknowledged reports when they
            // reconnect.
            term.sessions.cut_all();
        }
        restarted = true;
        Committer {
            core: Arc::clone(&core),
            term: Arc::clone(&term),
            queue: VecDeque::new(),
            in_flight: false,
        }
    });
    ReportQueue::new(actor)
}

impl Mailbox for Supervised<Committer> {
    fn deliver(&self, report: Submit) -> Result<(), CommitterUnavailable> {
        self.try_send(report).map_err(|_| CommitterUnavailable)
    }
}

/// Commits workers' reports in batches, and acknowledges them.
struct Committer {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
    queue: VecDeque<Submit>,
    in_flight: bool,
}

impl Actor for Committer {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(QUEUE_CAPACITY + SPARE_MAIL);
        crate::core::stop_when_over(&self.term, context);
    }
}

impl Handler<Submit> for Committer {
    type Result = ();

    fn handle(&mut self, message: Submit, context: &mut Context<Self>) {
        self.queue.push_back(message);
        if !self.in_flight {
            self.in_flight = true;
            // Flush through the mailbox, so that the reports already in it join this batch.
            context.notify(Flush);
        }
    }
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Flush;

impl Handler<Flush> for Committer {
    type Result = ();

    fn handle(&mut self, _: Flush, context: &mut Context<Self>) {
        let batch = take_batch(&mut self.queue);
        if batch.is_empty() {
            self.in_flight = false;
            return;
        }
        let work = commit(Arc::clone(&self.core), Arc::clone(&self.term), batch);
        let work = work
            .into_actor(self)
            .map(|(), _, context: &mut Context<Self>| context.notify(Flush));
        context.spawn(work);
    }
}

/// Takes the reports of the next proposal, within its limits.
fn take_batch(queue: &mut VecDeque<Submit>) -> Vec<Submit> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < MAX_BATCH && bytes < MAX_BATCH_BYTES {
        let Some(next) = queue.pop_front() else {
            break;
        };
        bytes += next.incoming.bytes;
        batch.push(next);
    }
    batch
}

/// The recipient of an acknowledgement, and the report that it identifies.
struct AckTarget {
    worker: WorkerId,
    incarnation: Incarnation,
    sequence: u64,
    task: TaskId,
    epoch: Epoch,
    /// Released with the acknowledgement.
    _place: QueuePermits,
}

/// Proposes a batch until its outcome is known, and then acknowledges it. A retry after a lost
/// response is harmless, because an already applied report is accepted again.
async fn commit(core: Arc<Core>, term: Arc<LeaderTerm>, batch: Vec<Submit>) {
    let (addressees, reports): (Vec<AckTarget>, Vec<Report>) =
        batch.into_iter().map(address).unzip();
    let command = core.replica.stamp(Action::Reports { reports });
    while !term.over.is_cancelled() {
        match core.replica.propose_command(&command).await {
            Ok(Outcome::Reports(outcomes)) => {
                for (addressee, outcome) in addressees.into_iter().zip(outcomes) {
                    acknowledge(&core, &term, addressee, outcome);
                }
                return;
            }
            Ok(other) => {
                tracing::error!(?other, "unexpected outcome for a batch of reports");
                return;
            }
            Err(fault) => {
                tracing::debug!(%fault, reports = addressees.len(), "reports not committed yet");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

fn address(submit: Submit) -> (AckTarget, Report) {
    let IncomingReport {
        worker,
        incarnation,
        sequence,
        report,
        ..
    } = submit.incoming;
    let addressee = AckTarget {
        worker,
        incarnation,
        sequence,
        task: report.task,
        epoch: report.epoch,
        _place: submit.place,
    };
    (addressee, report)
}

/// Returns the end of the newest layer of the chain that a job follows.
fn find_newest_layer(ledger: &Ledger, job: JobId) -> Option<Timestamp> {
    let JobSpec::Follow(spec) = ledger.job(job)?.spec().as_ref() else {
        return None;
    };
    let newest = ledger.catalogue().newest(&spec.collection, &spec.path.full);
    newest.map(|layer| layer.end.wall)
}

fn acknowledge(core: &Core, term: &LeaderTerm, to: AckTarget, outcome: ReportOutcome) {
    let fault = match outcome {
        ReportOutcome::Accepted => None,
        ReportOutcome::Stale => Some(Fault::new(
            ErrorCode::StaleEpoch,
            format!(
                "the lease of task {} under epoch {} is no longer current",
                to.task, to.epoch
            ),
        )),
        ReportOutcome::Refused(fault) => Some(fault),
    };
    let newest_layer = core
        .replica
        .read(|ledger| find_newest_layer(ledger, to.task.job));
    let ack = v1::ReportAck {
        job: to.task.job.0,
        task: to.task.index,
        epoch: to.epoch.0,
        sequence: to.sequence,
        accepted: fault.is_none(),
        fault: fault.as_ref().map(fault_to_wire),
        newest_layer_micros: newest_layer.map_or(0, Timestamp::as_micros),
    };
    // A worker without a stream resends the report when it reconnects.
    let _ = term.sessions.send(
        &to.worker,
        to.incarnation,
        v1::leader_message::Body::ReportAck(ack),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_ledger::ReportBody;
    use tokio::sync::Semaphore;

    fn queue(sizes: &[usize]) -> VecDeque<Submit> {
        let places = Arc::new(Semaphore::new(2 * sizes.len()));
        let permit = || Arc::clone(&places).try_acquire_owned().expect("a place");
        sizes
            .iter()
            .map(|&bytes| Submit {
                incoming: IncomingReport {
                    worker: WorkerId::new("w").expect("a legal id"),
                    incarnation: Incarnation(1),
                    sequence: 1,
                    report: Report {
                        task: TaskId {
                            job: JobId(1),
                            index: 0,
                        },
                        epoch: Epoch(1),
                        body: ReportBody::Released,
                    },
                    bytes,
                },
                place: (permit(), permit()),
            })
            .collect()
    }

    #[test]
    fn batches_are_bounded_in_number_and_bytes() {
        let mut many = queue(&vec![10; MAX_BATCH + 7]);
        assert_eq!(take_batch(&mut many).len(), MAX_BATCH);
        assert_eq!(take_batch(&mut many).len(), 7);
        let mut large = queue(&[MAX_REPORT_BYTES, 10, MAX_REPORT_BYTES - 1, 10, 10]);
        assert_eq!(take_batch(&mut large).len(), 1);
        assert_eq!(take_batch(&mut large).len(), 2);
        assert_eq!(take_batch(&mut large).len(), 2);
    }
}
