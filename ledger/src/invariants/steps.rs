//! The invariants between one state and the next: J1, J3, J4, J5, J7, J8, J13.

use std::collections::BTreeMap;

use holdfast_types::{Epoch, JobId, JobState, RequestKey, SealedBytes, TaskId, Timestamp};

use super::{InvariantId, Violation, Violations};
use crate::command::{Action, Report, ReportBody};
use crate::job::{Counters, Job};
use crate::ledger::Ledger;
use crate::outcome::{Outcome, ReportOutcome};
use crate::progress::fraction_millionths;
use crate::tasks::TaskKind;

/// A summary of one state, for checking the next.
#[derive(Debug, Clone, Default)]
pub struct Witness {
    jobs: BTreeMap<JobId, JobWitness>,
    requests: BTreeMap<RequestKey, JobId>,
}

#[derive(Debug, Clone)]
struct JobWitness {
    state: JobState,
    fraction: u32,
    counters: Counters,
    cannot_succeed: bool,
    /// The start of its oldest outage.
    waits_since: Option<Timestamp>,
    /// Unfinished tasks that were ever leased.
    tasks: BTreeMap<u32, TaskWitness>,
}

#[derive(Debug, Clone)]
struct TaskWitness {
    epoch: Epoch,
    leased: bool,
    /// Frontier and end of a span.
    span: Option<(SealedBytes, SealedBytes)>,
}

impl Witness {
    /// Summarises a state. The cost is linear in the size of the state.
    #[must_use]
    pub fn of(ledger: &Ledger) -> Self {
        let jobs = ledger.jobs().map(|job| (job.id(), witness(job))).collect();
        Self {
            jobs,
            requests: ledger.requests.clone(),
        }
    }

    /// Checks the step from the summarised state to `after`, made by `action` with `outcome`.
    #[must_use]
    pub fn check_step(&self, action: &Action, outcome: &Outcome, after: &Ledger) -> Vec<Violation> {
        let mut findings = Violations::default();
        for (id, before) in &self.jobs {
            if let Some(job) = after.job(*id) {
                check_job(before, job, &mut findings);
                if !fails_otherwise(action, *id) {
                    check_waited_for_limit(before, job, after, &mut findings);
                }
            }
        }
        for (key, id) in &self.requests {
            let now = after.job_of_request(key);
            findings.expect(
                InvariantId::J8,
                now == Some(*id) || after.job(*id).is_none(),
                || format!("request key {key} mapped to job {id}, and now maps to {now:?}"),
            );
        }
        if let (Action::Reports { reports }, Outcome::Reports(outcomes)) = (action, outcome) {
            self.check_reports(reports, outcomes, after, &mut findings);
        }
        findings.0
    }

    fn check_reports(
        &self,
        reports: &[Report],
        outcomes: &[ReportOutcome],
        after: &Ledger,
        findings: &mut Violations,
    ) {
        // Frontiers as they move from report to report.
        let mut frontiers: BTreeMap<TaskId, SealedBytes> = BTreeMap::new();
        for (report, outcome) in reports.iter().zip(outcomes) {
            let task = report.task;
            let known = self
                .jobs
                .get(&task.job)
                .and_then(|job| job.tasks.get(&task.index));
            let (Some(known), ReportOutcome::Accepted) = (known, outcome) else {
                continue;
            };
            // The release of a revoked lease may be accepted, because it does not change the task.
            let harmless = report.body == ReportBody::Released && report.epoch < known.epoch;
            let current = known.epoch == report.epoch;
            findings.expect(InvariantId::J7, current || harmless, || {
                format!(
                    "a report of task {task} under epoch {} was accepted in epoch {}",
                    report.epoch, known.epoch
                )
            });
            let (Some(checkpoint), Some((frontier, end))) = (report.body.checkpoint(), &known.span)
            else {
                continue;
            };
            findings.expect(InvariantId::J7, known.leased, || {
                format!("a checkpoint of task {task} was accepted without a lease")
            });
            let frontier = frontiers.entry(task).or_insert_with(|| frontier.clone());
            findings.expect(
                InvariantId::J4,
                checkpoint.from == *frontier || checkpoint.to == *frontier,
                || format!("a checkpoint of task {task} was accepted and does not chain"),
            );
            if checkpoint.from == *frontier {
                *frontier = checkpoint.to.clone();
            }
            findings.expect(
                InvariantId::J5,
                !checkpoint.last || checkpoint.to == *end,
                || format!("task {task} was finished before its end"),
            );
        }
        for (task, frontier) in frontiers {
            let view = after.task(task);
            if let Some(TaskKind::Span { frontier: now, .. }) = view.map(|view| view.kind) {
                findings.expect(InvariantId::J4, now == frontier, || {
                    format!("the frontier of task {task} does not match its checkpoints")
                });
            }
        }
    }
}

fn witness(job: &Job) -> JobWitness {
    let tasks = job.tasks.started().into_iter().filter_map(|index| {
        let view = job.tasks.view(job.id, index)?;
        let span = match view.kind {
            TaskKind::Span { frontier, end, .. } => Some((frontier, end)),
            TaskKind::Plan | TaskKind::Finish | TaskKind::Revert => None,
        };
        let task = TaskWitness {
            epoch: view.epoch,
            leased: view.lease.is_some(),
            span,
        };
        Some((index, task))
    });
    JobWitness {
        state: job.state,
        fraction: fraction_millionths(job),
        counters: *job.counters(),
        cannot_succeed: job.cannot_succeed(),
        waits_since: job.outages().iter().map(|outage| outage.since).min(),
        tasks: tasks.collect(),
    }
}

/// Returns whether an action is exempt from J13: it fails the job explicitly, counts failures
/// instead of time, or may change the limit.
fn fails_otherwise(action: &Action, id: JobId) -> bool {
    let counts =
        |report: &Report| report.task.job == id && matches!(report.body, ReportBody::Failed { .. });
    match action {
        Action::Batch(actions) => actions.iter().any(|action| fails_otherwise(action, id)),
        Action::FailJob { job, .. } => *job == id,
        Action::Reports { reports } => reports.iter().any(counts),
        Action::SetSetting { .. } => true,
        _ => false,
    }
}

/// Checks that a job fails with a transient error only after waiting for its full limit.
fn check_waited_for_limit(
    before: &JobWitness,
    job: &Job,
    after: &Ledger,
    findings: &mut Violations,
) {
    let fault = if !before.cannot_succeed && job.fault().is_some() {
        job.fault()
    } else if before.state != job.state && job.state == JobState::RevertFailed {
        job.errors().last().map(|error| &error.fault)
    } else {
        None
    };
    let (Some(fault), Some(last)) = (fault, job.transitions().last()) else {
        return;
    };
    if !fault.is_retryable() {
        return;
    }
    let limit = after.outage_limit(job);
    let waited = before.waits_since.map(|since| last.at.since(since));
    findings.expect(
        InvariantId::J13,
        waited.unwrap_or_default() >= limit,
        || {
            format!(
                "job {} failed after it had waited for {waited:?}, and its limit is {limit:?}",
                job.id()
            )
        },
    );
}

fn check_job(before: &JobWitness, job: &Job, findings: &mut Violations) {
    let id = job.id();
    if before.state != job.state {
        let came_from = job
            .transitions()
            .iter()
            .any(|transition| transition.from == before.state);
        findings.expect(
            InvariantId::J1,
            came_from && !before.state.is_terminal(),
            || format!("job {id} was {} and is {}", before.state, job.state),
        );
    }
    let now = fraction_millionths(job);
    findings.expect(InvariantId::J4, now >= before.fraction, || {
        format!(
            "the progress of job {id} went from {} to {now}",
            before.fraction
        )
    });
    let a = &before.counters;
    let b = job.counters();
    let grows = a.bytes_read <= b.bytes_read
        && a.bytes_written <= b.bytes_written
        && a.bytes_redone <= b.bytes_redone
        && a.rows <= b.rows
        && a.objects <= b.objects
        && a.weight_total <= b.weight_total
        && a.weight_done <= b.weight_done
        && a.spans_done <= b.spans_done;
    findings.expect(InvariantId::J4, grows, || {
        format!("the counters of job {id} went from {a:?} to {b:?}")
    });
    for (&index, known) in &before.tasks {
        let Some(work) = job.tasks.work(index) else {
            continue;
        };
        let released = known.leased && work.lease.is_none();
        let kept = known.epoch == work.epoch && (known.leased || work.lease.is_none());
        findings.expect(
            InvariantId::J3,
            kept || released && known.epoch == work.epoch || work.epoch > known.epoch,
            || {
                format!(
                    "task {id}/{index} went from epoch {} to {}",
                    known.epoch, work.epoch
                )
            },
        );
    }
}
