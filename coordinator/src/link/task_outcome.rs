//! Learns from the reports of tasks which workers can do a job, so that the tasks go to those workers.

use holdfast_proto::{LeaseReport, LeaseReportBody};
use holdfast_types::{ErrorCode, JobSpec, Party, WorkerId};

use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::plan::may_run;

/// Keeps a backup from failing because the store refuses one worker, whose mount may be read-only. The refusal counts
/// as an outage while another worker has not failed. The refusal of the last worker ends the job.
pub(super) fn retry_on_another_worker(
    core: &Core,
    term: &LeaderTerm,
    worker: &WorkerId,
    report: &mut LeaseReport,
) {
    let LeaseReportBody::Failed { fault } = &mut report.body else {
        return;
    };
    if fault.code != ErrorCode::FailedPrecondition || !matches!(fault.party, Some(Party::Store(_)))
    {
        return;
    }
    let task = report.lease.task;
    let has_another_worker = core.replica.read(|ledger| {
        let job = ledger.job(task.job)?.spec();
        let JobSpec::Backup(spec) = job.as_ref() else {
            return None;
        };
        let index = ledger.task(task)?.member?;
        let member = &spec.members.get(index as usize)?.member;
        let failed = term
            .worker_backoffs
            .of((task.job, Some(index)), core.env.clock.monotonic());
        let connected = term.sessions.connected();
        let mut others = connected
            .keys()
            .filter(|other| *other != worker && !failed.contains_key(other))
            .filter_map(|other| ledger.worker(other));
        Some(
            others
                .any(|other| may_run(&other.locality, &member.locality, job.execution_locality())),
        )
    });
    if has_another_worker == Some(true) {
        tracing::warn!(job = %task.job, %fault, "the store refuses worker {worker}, trying another worker");
        fault.code = ErrorCode::Unavailable;
    }
}

fn shows_progress(body: &LeaseReportBody) -> bool {
    match body {
        LeaseReportBody::Plan { last, .. } => *last,
        LeaseReportBody::Checkpoint { .. } | LeaseReportBody::Done { .. } => true,
        // A follower's task is never done, so its failures of a whole year would count as one row.
        LeaseReportBody::Collected(report) => report.error.is_none(),
        _ => false,
    }
}

/// Records whether a worker's tasks for a member fail or make progress.
pub(super) fn record_task_outcome(
    core: &Core,
    term: &LeaderTerm,
    worker: &WorkerId,
    report: &LeaseReport,
) {
    let task = report.lease.task;
    let failure = match &report.body {
        LeaseReportBody::Failed { fault } => Some(fault),
        body if shows_progress(body) => None,
        _ => return,
    };
    let backoffs = &term.worker_backoffs;
    if failure.is_none() && !backoffs.knows(task.job) {
        return;
    }
    let now = core.env.clock.monotonic();
    core.replica.read(|ledger| {
        let Some(view) = ledger.task(task) else {
            return;
        };
        let part = (task.job, view.member);
        match failure {
            Some(fault) if fault.is_retryable() => {
                backoffs.failed(part, worker, now, ledger.settings())
            }
            Some(_) => backoffs.refused(part, worker),
            None => backoffs.went_on(part, worker),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{ByteCount, Hlc, LogReport, Timestamp};

    #[test]
    fn a_follower_that_collects_the_log_has_ended_its_row_of_failures() {
        let collect = |error: Option<&str>| {
            LeaseReportBody::Collected(Box::new(LogReport {
                database: "shop".to_owned(),
                base: Hlc::at(Timestamp::default()),
                end: 1,
                until: Timestamp::default(),
                written: ByteCount(0),
                gaps: Vec::new(),
                gaps_total: 0,
                needs_layer: false,
                error: error.map(str::to_owned),
                error_kind: None,
                complete_until: None,
                hindrance: None,
                large_changes: Vec::new(),
                open_transaction: None,
            }))
        };
        assert!(shows_progress(&collect(None)));
        assert!(!shows_progress(&collect(Some("the store is full"))));
    }
}
