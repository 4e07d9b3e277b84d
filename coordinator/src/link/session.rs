//! One worker's stream, from its greeting to its end.

use holdfast_ledger::{Checkpoint, Report, ReportBody};
use holdfast_proto::{
    CheckAnswer, HoldAnswer, Lease, LeaseReport, LeaseReportBody, fault_to_wire, v1, wire_to_fault,
};
use holdfast_types::Fault;
use prost::Message;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tonic::Streaming;
use v1::leader_message::Body as Down;
use v1::worker_message::Body as Up;

use super::greeting::{HelloError, WorkerHello, greet};
use super::holder::check_holder;
use super::logins::remember_logins;
use super::task_outcome::{record_task_outcome, retry_on_another_worker};
use crate::core::Core;
use crate::grant::task_grant;
use crate::leader_term::TermHandle;
use crate::missing_worker::note_missing;
use crate::report_queue::{IncomingReport, MAX_REPORT_BYTES};
use crate::sessions::Outbox;

/// How long a worker may take from opening a stream to sending its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a stream until it ends.
pub(super) async fn run(
    core: Arc<Core>,
    mut inbound: Streaming<v1::WorkerMessage>,
    outbox: Outbox,
) {
    let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.message()).await;
    let Ok(Ok(Some(v1::WorkerMessage {
        body: Some(Up::Hello(hello)),
    }))) = first
    else {
        let fault = Fault::invalid("a worker's stream must begin with a hello");
        send_to_worker(&outbox, dismissed(&fault)).await;
        return;
    };
    // The worker may disconnect while it waits for the other process with its id, and then needs no
    // response.
    let greeted = tokio::select! {
        biased;
        greeted = greet(&core, hello) => greeted,
        () = outbox.closed() => return,
    };
    match greeted {
        Ok((present, announced)) => {
            converse(&core, &present, &announced, inbound, outbox).await;
        }
        Err(HelloError::NotLeader) => send_to_worker(&outbox, not_leader(&core)).await,
        Err(HelloError::Dismissed(fault)) => {
            tracing::warn!(%fault, "worker rejected");
            send_to_worker(&outbox, dismissed(&fault)).await;
        }
    }
}

async fn send_to_worker(outbox: &Outbox, body: Down) {
    // A send fails only if the worker is gone, so nothing is lost.
    let _ = outbox
        .send(Ok(v1::LeaderMessage {
            body: Some(body),
            ..Default::default()
        }))
        .await;
}

fn dismissed(fault: &Fault) -> Down {
    Down::Dismissed(v1::Dismissed {
        fault: Some(fault_to_wire(fault)),
    })
}

/// Builds the message for a worker that has connected to the wrong node.
pub(crate) fn not_leader(core: &Core) -> Down {
    Down::NotLeader(v1::NotLeader {
        leader: core.replica.leader_address().unwrap_or_default(),
        coordinators: core.replica.addresses(),
    })
}

async fn converse(
    core: &Arc<Core>,
    present: &TermHandle,
    announced: &WorkerHello,
    mut inbound: Streaming<v1::WorkerMessage>,
    outbox: Outbox,
) {
    let term = &present.term;
    let worker = &announced.worker;
    let incarnation = announced.incarnation;
    // Send the welcome before the session is registered, so that it is the worker's first message.
    send_to_worker(&outbox, welcome(core, announced)).await;
    let now = core.env.clock.monotonic();
    let (id, closed) = term.sessions.open(worker, incarnation, outbox, now);
    tracing::debug!(%worker, incarnation = incarnation.0, "worker's stream started");
    grant_again(core, present, announced);
    loop {
        let message = tokio::select! {
            biased;
            () = closed.cancelled() => break,
            () = term.over.cancelled() => break,
            message = inbound.message() => message,
        };
        let Ok(Some(message)) = message else { break };
        term.sessions
            .heard(worker, incarnation, core.env.clock.monotonic());
        if handle_worker_message(core, present, announced, message)
            .await
            .is_break()
        {
            break;
        }
        // A report may have waited for a queue slot, which must not count as the worker's silence.
        term.sessions
            .heard(worker, incarnation, core.env.clock.monotonic());
    }
    term.sessions.close(worker, id);
    tracing::debug!(%worker, incarnation = incarnation.0, "worker's stream ended");
}

fn welcome(core: &Core, announced: &WorkerHello) -> Down {
    let (cluster, current) = core.replica.read(|ledger| {
        let current: BTreeSet<Lease> = ledger
            .leases_of(&announced.worker)
            .map(|task| Lease {
                task: task.id,
                epoch: task.epoch,
            })
            .collect();
        (ledger.cluster(), current)
    });
    Down::Welcome(v1::Welcome {
        cluster_id: cluster.map_or_else(Vec::new, |id| id.0.to_vec()).into(),
        lease_ttl_ms: millis(core.lease_ttl()),
        heartbeat_ms: millis(core.heartbeat()),
        dropped: announced
            .held
            .difference(&current)
            .map(|lease| v1::HeldLease::from(*lease))
            .collect(),
        coordinators: core.replica.addresses(),
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Resends the grants of leases that a worker holds but does not know of. They were lost with an
/// earlier stream or leader.
fn grant_again(core: &Core, present: &TermHandle, announced: &WorkerHello) {
    let term = &present.term;
    let unknown: Vec<v1::TaskGrant> = core.replica.read(|ledger| {
        ledger
            .leases_of(&announced.worker)
            .filter(|task| {
                !announced.held.contains(&Lease {
                    task: task.id,
                    epoch: task.epoch,
                })
            })
            .filter_map(|task| task_grant(ledger, &term.specs, &core.config, &task))
            .collect()
    });
    for grant in unknown {
        term.sessions
            .send(&announced.worker, announced.incarnation, Down::Grant(grant));
    }
}

/// Handles one message. Returns `Break` if the stream must end.
async fn handle_worker_message(
    core: &Arc<Core>,
    present: &TermHandle,
    announced: &WorkerHello,
    message: v1::WorkerMessage,
) -> ControlFlow<()> {
    let term = &present.term;
    let worker = &announced.worker;
    let incarnation = announced.incarnation;
    match message.body {
        Some(Up::Heartbeat(heartbeat)) => {
            let received = core.env.clock.monotonic();
            core.replica.read(|ledger| {
                let clocks = &term.server_clocks;
                clocks.note_readings(ledger, &heartbeat.activities, received);
            });
            term.sessions.note_activities(worker, heartbeat.activities);
            term.sessions
                .note_keys(worker, heartbeat.key_file, heartbeat.task_keys);
            // Without a quorum, stay silent instead of failing. The worker's own clock decides when
            // it has waited too long.
            if core.replica.leads_for_sure() {
                let ack = v1::HeartbeatAck {
                    sequence: heartbeat.sequence,
                    disk_is_full: core.replica.cramped().is_some(),
                };
                term.sessions
                    .send(worker, incarnation, Down::HeartbeatAck(ack));
                remember_logins(core, &heartbeat.logins).await;
            }
            ControlFlow::Continue(())
        }
        Some(Up::Report(report)) => handle_task_report(core, present, announced, report).await,
        Some(Up::HoldDone(done)) => {
            match HoldAnswer::try_from(done) {
                Ok(answer) => term.answer_hold(answer),
                Err(fault) => tracing::warn!(%worker, %fault, "malformed report on a hold"),
            }
            ControlFlow::Continue(())
        }
        Some(Up::CheckDone(done)) => {
            // A job that follows the check then starts with them, and needs no restart.
            remember_logins(core, &done.logins).await;
            let answer = CheckAnswer::from(done);
            let checks = &term.checks;
            checks.answer(worker, answer.question, answer.outcome);
            ControlFlow::Continue(())
        }
        Some(Up::StoreCheckDone(mut done)) => {
            let question = done.question;
            let outcome = match done.fault.take() {
                None => Ok(done),
                Some(fault) => Err(wire_to_fault(fault)),
            };
            term.store_checks.answer(worker, question, outcome);
            ControlFlow::Continue(())
        }
        Some(Up::Goodbye(_)) => {
            say_goodbye(core, present, announced).await;
            ControlFlow::Break(())
        }
        Some(Up::Hello(_)) | None => {
            tracing::warn!(%worker, "worker violated the protocol, closing its stream");
            ControlFlow::Break(())
        }
    }
}

async fn handle_task_report(
    core: &Core,
    present: &TermHandle,
    announced: &WorkerHello,
    wire: v1::TaskReport,
) -> ControlFlow<()> {
    let bytes = wire.encoded_len();
    let named = v1::ReportAck {
        job: wire.job,
        task: wire.task,
        epoch: wire.epoch,
        sequence: wire.sequence,
        ..v1::ReportAck::default()
    };
    let report = if bytes > MAX_REPORT_BYTES {
        Err(Fault::invalid(format!(
            "a report of {bytes} bytes exceeds the limit of {MAX_REPORT_BYTES}: use smaller batches"
        )))
    } else {
        LeaseReport::try_from(wire).and_then(|report| {
            let worker = &announced.worker;
            let incarnation = announced.incarnation;
            let checked = core
                .replica
                .read(|ledger| check_holder(ledger, report.lease, worker, incarnation));
            checked
                .inspect_err(|fault| tracing::warn!(%worker, %fault, "report refused"))
                .map(|()| report)
        })
    };
    match report {
        Ok(mut report) => {
            retry_on_another_worker(core, &present.term, &announced.worker, &mut report);
            record_task_outcome(core, &present.term, &announced.worker, &report);
            let incoming = IncomingReport {
                worker: announced.worker.clone(),
                incarnation: announced.incarnation,
                sequence: report.sequence,
                report: into_ledger(report),
                bytes,
            };
            match present.reports.submit(incoming).await {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        }
        Err(fault) => {
            let ack = v1::ReportAck {
                fault: Some(fault_to_wire(&fault)),
                ..named
            };
            present.term.sessions.send(
                &announced.worker,
                announced.incarnation,
                Down::ReportAck(ack),
            );
            ControlFlow::Continue(())
        }
    }
}

/// Handles a worker's goodbye. The worker holds nothing any more, so its leases end immediately.
async fn say_goodbye(core: &Core, present: &TermHandle, announced: &WorkerHello) {
    let worker = &announced.worker;
    let incarnation = announced.incarnation;
    match note_missing(core, worker, incarnation, true).await {
        Ok(_) => {
            present.term.sessions.forget(worker, incarnation);
            tracing::info!("worker {worker} was stopped");
        }
        Err(fault) => {
            tracing::warn!(%worker, %fault, "cannot record the worker's shutdown; its lease will expire");
        }
    }
}

fn into_ledger(report: LeaseReport) -> Report {
    let body = match report.body {
        LeaseReportBody::Plan {
            batch,
            relations,
            spans,
            last,
        } => ReportBody::Plan {
            sequence: batch,
            relations,
            spans,
            last,
        },
        LeaseReportBody::Checkpoint {
            from,
            to,
            last,
            objects,
            read,
            written,
            rows,
            settled,
            findings,
        } => {
            let checkpoint = Checkpoint {
                from,
                to,
                last,
                objects,
                read,
                written,
                rows,
                settled,
            };
            if findings.is_empty() {
                ReportBody::Checkpoint(checkpoint)
            } else {
                ReportBody::Findings {
                    checkpoint,
                    findings,
                }
            }
        }
        LeaseReportBody::Done { rows, fingerprint } => ReportBody::Done { rows, fingerprint },
        LeaseReportBody::Notes {
            notes,
            problems,
            kinds,
        } => ReportBody::Notes {
            notes,
            problems,
            kinds,
        },
        LeaseReportBody::Held { relations } => ReportBody::Held { relations },
        LeaseReportBody::Collected(report) => ReportBody::Collected(report),
        LeaseReportBody::CommitsLost(commits) => ReportBody::CommitsLost(commits),
        LeaseReportBody::Released => ReportBody::Released,
        LeaseReportBody::Failed { fault } => ReportBody::FailedBy {
            party: fault.party,
            fault,
        },
    };
    Report {
        task: report.lease.task,
        epoch: report.lease.epoch,
        body,
    }
}
