//! Workers' reports about their tasks.
//!
//! Every report is checked by its epoch first. A checkpoint is then checked by where it starts.
//!
//! | report | outcome |
//! |---|---|
//! | its lease is not current | `Stale` |
//! | its lease was revoked because the job failed | `Stale`; `Released`, `Done`, `Failed` and `FailedBy` end the wait for that worker |
//! | repeats the report that finished the task (same epoch) | `Accepted`, no change; `Stale` once the task is forgotten |
//! | `Released`, after the lease ended under the same epoch | `Accepted`, no change |
//! | checkpoint: `from` is the frontier | `Accepted`: the frontier moves to `to` |
//! | checkpoint: `to` is the frontier, `from` is not, not `last` | `Accepted`, no change: a retry after a lost response |
//! | checkpoint: anything else | `Refused` |
//! | checkpoint: `last`, but `to` is not the span's end | `Refused` |
//! | checkpoint: not `last`, but `to` is the open end, or `to` is `from` | `Refused` |
//! | plan batch: the next in sequence, without gaps or overlaps | `Accepted` |
//! | plan batch: an earlier one of the same lease | `Accepted`, no change |
//! | plan batch: anything else | `Refused` |
//! | findings | as their checkpoint; `Refused` unless the job is a verification |
//! | collected log | `Accepted` if the job is a follow job; the log's end never moves back |
//! | lost commits | `Accepted` if the job is a backup |
//! | notes, problems | `Accepted`: new ones are kept, up to a limit |
//! | its kind does not fit the task | `Refused` |

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_types::{
    ControlVerb, Digest, Epoch, ErrorCode, Fault, Findings, JobEvent, JobId, JobKind, JobSpec,
    JobState, RelationId, RowCount, SettledDatabase, TaskId, fail_point,
};

use super::Apply;
use crate::command::{Checkpoint, Report, ReportBody};
use crate::file_list::ManifestEntry;
use crate::job::Job;
use crate::job_body::{BackupBody, FinishResult, JobBody};
use crate::job_note::JobNote;
use crate::outcome::{Outcome, ReportOutcome};
use crate::settings::Setting;
use crate::tasks::{TaskEntry, TaskIndex};

/// How a report's epoch relates to that of its task.
enum EpochStatus {
    /// The lease is current.
    Current,
    /// The task finished under this lease.
    Finished,
    /// The lease ended in another way, and no newer one was granted.
    Ended,
    /// The lease was revoked, and its worker has not confirmed that it stopped.
    Lingering,
    /// None of these.
    Stale,
}

impl Apply<'_> {
    pub(super) fn reports(&mut self, reports: &[Report]) -> Outcome {
        Outcome::Reports(reports.iter().map(|report| self.report(report)).collect())
    }

    fn report(&mut self, report: &Report) -> ReportOutcome {
        let task = report.task;
        let Some(job) = self.ledger.jobs.get(&task.job) else {
            return ReportOutcome::Stale;
        };
        match epoch_status(job, task.index, report.epoch) {
            EpochStatus::Current => match self.take(report) {
                Ok(()) => ReportOutcome::Accepted,
                Err(fault) => ReportOutcome::Refused(fault),
            },
            EpochStatus::Finished => match &report.body {
                ReportBody::Plan { .. } | ReportBody::Done { .. } | ReportBody::Released => {
                    ReportOutcome::Accepted
                }
                ReportBody::Checkpoint(checkpoint) | ReportBody::Findings { checkpoint, .. }
                    if checkpoint.last =>
                {
                    ReportOutcome::Accepted
                }
                ReportBody::Checkpoint(_)
                | ReportBody::Findings { .. }
                | ReportBody::Failed { .. }
                | ReportBody::FailedBy { .. }
                | ReportBody::Held { .. }
                | ReportBody::Collected(_)
                | ReportBody::CommitsLost(_)
                | ReportBody::Notes { .. } => ReportOutcome::Stale,
            },
            EpochStatus::Ended if report.body == ReportBody::Released => ReportOutcome::Accepted,
            EpochStatus::Lingering => match report.body {
                ReportBody::Released => {
                    self.stopped(task, report.epoch);
                    ReportOutcome::Accepted
                }
                ReportBody::Done { .. }
                | ReportBody::Failed { .. }
                | ReportBody::FailedBy { .. } => {
                    self.stopped(task, report.epoch);
                    ReportOutcome::Stale
                }
                ReportBody::Plan { .. }
                | ReportBody::Checkpoint(_)
                | ReportBody::Findings { .. }
                | ReportBody::Held { .. }
                | ReportBody::Collected(_)
                | ReportBody::CommitsLost(_)
                | ReportBody::Notes { .. } => ReportOutcome::Stale,
            },
            EpochStatus::Ended | EpochStatus::Stale => ReportOutcome::Stale,
        }
    }

    fn stopped(&mut self, task: TaskId, epoch: Epoch) {
        self.end_lingering(task, epoch);
        self.advance_job(task.job);
    }

    /// Applies a report under a current lease.
    fn take(&mut self, report: &Report) -> Result<(), Fault> {
        let task = report.task;
        let place = self.job(task.job)?.tasks.locate(task.index);
        match (&report.body, place) {
            (ReportBody::Released, _) => {
                self.end_lease(task, false);
                self.advance_job(task.job);
                Ok(())
            }
            (
                ReportBody::Notes {
                    notes,
                    problems,
                    kinds,
                },
                _,
            ) => {
                let job = self.job_mut(task.job)?;
                let member = job.tasks.member(task.index);
                for (index, text) in (0_u32..).zip(notes.iter().chain(problems)) {
                    let note = JobNote::new(member, text).with_kind(kinds.get(&index));
                    if (index as usize) < notes.len() {
                        job.add_note(note);
                    } else {
                        job.add_problem(note);
                    }
                }
                Ok(())
            }
            (ReportBody::CommitsLost(commits), _) => {
                self.job_mut(task.job)?.record_lost_commits(task, *commits)
            }
            (ReportBody::Failed { fault }, _) => {
                self.task_failed(task, fault);
                Ok(())
            }
            (ReportBody::FailedBy { party, fault }, _) => {
                self.task_failed_by(task, *party, fault);
                Ok(())
            }
            (
                ReportBody::Plan {
                    sequence,
                    relations,
                    spans,
                    last,
                },
                Some(TaskIndex::Plan(_)),
            ) if self.job(task.job)?.kind() != JobKind::Follow => {
                self.take_plan(task, *sequence, relations, spans, *last)
            }
            (ReportBody::Collected(report), Some(TaskIndex::Plan(_))) => {
                self.take_log_report(task, report)
            }
            (ReportBody::Checkpoint(checkpoint), Some(TaskIndex::Span { .. })) => {
                self.take_checkpoint(task, checkpoint, None)
            }
            (
                ReportBody::Findings {
                    checkpoint,
                    findings,
                },
                Some(TaskIndex::Span { .. }),
            ) if self.job(task.job)?.kind() == JobKind::Verify => {
                self.take_checkpoint(task, checkpoint, Some(findings))
            }
            (ReportBody::Held { relations }, Some(TaskIndex::Span { .. })) => {
                self.take_held(task, relations)
            }
            (
                ReportBody::Done { rows, fingerprint },
                Some(TaskIndex::Finish(_) | TaskIndex::Revert(_)),
            ) => {
                self.take_done(task, *rows, *fingerprint);
                Ok(())
            }
            (
                ReportBody::Plan { .. }
                | ReportBody::Checkpoint(_)
                | ReportBody::Findings { .. }
                | ReportBody::Held { .. }
                | ReportBody::Collected(_)
                | ReportBody::Done { .. },
                _,
            ) => Err(Fault::internal(format!(
                "the report does not fit task {task}"
            ))),
        }
    }

    fn take_plan(
        &mut self,
        task: TaskId,
        sequence: u32,
        relations: &[holdfast_types::Relation],
        spans: &[holdfast_types::PlannedSpan],
        last: bool,
    ) -> Result<(), Fault> {
        let at = self.at;
        let job = self.job_mut(task.job)?;
        let described = job.kind() == JobKind::Backup;
        let Some(step) = job.tasks.plan_mut(task.index) else {
            return Ok(());
        };
        let draft = step.draft.get_or_insert_default();
        if sequence < draft.next_sequence {
            return Ok(());
        }
        if sequence > draft.next_sequence {
            return Err(Fault::internal(format!(
                "batch {sequence} of the plan of task {task} came instead of batch {}",
                draft.next_sequence
            )));
        }
        draft
            .add(relations, spans, last, described)
            .map_err(|fault| fault.context(format_args!("task {task}")))?;
        step.work.progressed(at);
        if last {
            let member = job.tasks.member(task.index);
            job.goes_on(member);
            self.finish_step(task);
        }
        Ok(())
    }

    fn take_done(&mut self, task: TaskId, rows: RowCount, fingerprint: Option<Digest>) {
        if let Some(job) = self.existing_job(task.job) {
            let member = job.tasks.member(task.index);
            job.goes_on(member);
            let is_finish = matches!(job.tasks.locate(task.index), Some(TaskIndex::Finish(_)));
            if is_finish {
                job.counters.finishes_done += 1;
            }
            if let (JobBody::Restore(restore), true) = (&mut job.body, is_finish) {
                restore.finish_results.push(FinishResult {
                    member: member.unwrap_or_default(),
                    rows,
                    fingerprint,
                });
            }
        }
        self.finish_step(task);
    }

    fn finish_step(&mut self, task: TaskId) {
        if let Some(job) = self.existing_job(task.job)
            && let Some(lease) = job.tasks.finish_step(task.index)
        {
            self.forget_lease(task, &lease);
        }
        self.advance_job(task.job);
    }

    /// Removes a finished task's lease from its worker.
    fn forget_lease(&mut self, task: TaskId, lease: &crate::tasks::Lease) {
        self.ledger.take_from_worker(task, &lease.worker);
        self.dispatch = true;
    }

    fn take_checkpoint(
        &mut self,
        task: TaskId,
        checkpoint: &Checkpoint,
        findings: Option<&Findings>,
    ) -> Result<(), Fault> {
        let at = self.at;
        let job = self.job_mut(task.job)?;
        if !validate_checkpoint(job, task, checkpoint)? {
            return Ok(());
        }
        credit(job, task.index, checkpoint);
        if let (Some(findings), JobBody::Verify(verify)) = (findings, &mut job.body) {
            verify.findings.merge(findings);
        }
        let Some(active) = job.tasks.active_mut(task.index) else {
            return Ok(());
        };
        active.work.progressed(at);
        active.frontier = checkpoint.to.clone();
        active
            .entries
            .extend(checkpoint.objects.iter().map(|object| TaskEntry {
                from: checkpoint.from.clone(),
                to: checkpoint.to.clone(),
                object: object.clone(),
            }));
        if let Some(settled) = &checkpoint.settled {
            take_settled(job, task, settled);
        }
        let member = job.tasks.member(task.index);
        job.goes_on(member);
        if checkpoint.last {
            self.finish_span(task);
        }
        Ok(())
    }

    fn finish_span(&mut self, task: TaskId) {
        let threshold = self.ledger.settings.get(Setting::PartListThreshold);
        let Some(job) = self.existing_job(task.job) else {
            return;
        };
        let place = job.tasks.locate(task.index);
        let relation = place
            .and_then(|place| job.tasks.segment_of(place))
            .and_then(|(segment, slot)| segment.relation(slot));
        let member = job.tasks.member(task.index).unwrap_or_default();
        let (Some(relation), Some(active)) = (relation, job.tasks.finish_span(task.index)) else {
            return;
        };
        job.counters.spans_done += 1;
        if let Some(member_state) = job.member_states.get_mut(member as usize) {
            member_state.spans_done += 1;
        }
        let entries = active.entries.into_iter().map(|entry| ManifestEntry {
            member,
            relation,
            from: entry.from,
            to: entry.to,
            object: entry.object,
        });
        if let JobBody::Backup(BackupBody { list, .. }) = &mut job.body {
            list.add((member, relation, task.index), entries.collect());
            if list.seal(threshold, threshold, |member| job.spec.store_of(member)) {
                self.moved.insert(task.job);
            }
        }
        if let Some(lease) = active.work.lease {
            self.forget_lease(task, &lease);
        }
        self.advance_job(task.job);
    }

    /// Handles a task failure in a log of release 0.1.0. The task is retried a few
    /// times, and a full disk pauses the job.
    fn task_failed(&mut self, task: TaskId, fault: &Fault) {
        let at = self.at;
        let max_attempts = self.ledger.settings.get(Setting::MaxTaskAttempts);
        // A cancelled task is not a failure, whether the worker stopped on request or by itself.
        let cancelled = fault.code == ErrorCode::Cancelled;
        self.end_lease(task, true);
        if cancelled {
            return self.advance_job(task.job);
        }
        let Some(job) = self.existing_job(task.job) else {
            return;
        };
        let fault = with_task_context(job, task.index, fault);
        let full = fault.code == ErrorCode::StorageFull;
        let attempts = match job.tasks.work_mut(task.index) {
            Some(work) if !full => work.failed(at),
            _ => 0,
        };
        let state = job.state;
        let cannot_succeed = job.cannot_succeed();
        self.note_error(task.job, Some(task.index), fault.clone());
        let permanent = !fault.is_retryable() || u64::from(attempts) >= max_attempts;
        match state {
            JobState::Running | JobState::Reverting if full => self.pause_for(task, &fault),
            JobState::Running | JobState::PauseRequested if permanent && !cannot_succeed => {
                self.fail_after(task, fault, attempts);
            }
            JobState::Reverting if permanent => self.revert_failed(task.job),
            _ => {}
        }
        self.advance_job(task.job);
    }

    fn pause_for(&mut self, task: TaskId, fault: &Fault) {
        let paused = self.fire(task.job, JobEvent::Control(ControlVerb::Pause));
        if paused.is_ok()
            && let Some(job) = self.existing_job(task.job)
        {
            job.reason = Some(format!("{fault}; make room, then resume the job"));
        }
    }

    fn fail_after(&mut self, task: TaskId, fault: Fault, attempts: u32) {
        let fault = if fault.is_retryable() {
            Fault {
                message: format!("{} (given up after {attempts} attempts)", fault.message),
                ..fault
            }
        } else {
            fault
        };
        // Cannot be refused: the caller checked that the job is running or pausing, and can still
        // succeed.
        let _ = self.fail_job(task.job, fault);
    }

    pub(super) fn revert_failed(&mut self, id: JobId) {
        self.revoke_leases(id);
        if self.fire(id, JobEvent::RevertFail).is_ok() {
            self.end_job(id);
        }
    }
}

/// Adds a description of the task to its error.
pub(super) fn with_task_context(job: &Job, index: u32, fault: &Fault) -> Fault {
    let place = job.describe_task(index);
    // Most worker errors already name the member and the operation.
    let member = place.split(',').next().unwrap_or(&place);
    if fault.message.contains(member) {
        fault.clone()
    } else {
        fault.clone().context(place)
    }
}

fn epoch_status(job: &Job, index: u32, epoch: Epoch) -> EpochStatus {
    if job.lingering.contains_key(&(index, epoch)) {
        return EpochStatus::Lingering;
    }
    if let Some(finished) = job.tasks.finished(index) {
        return if finished.epoch == Some(epoch) {
            EpochStatus::Finished
        } else {
            EpochStatus::Stale
        };
    }
    match job.tasks.work(index) {
        Some(work) if work.epoch == epoch && work.lease.is_some() => EpochStatus::Current,
        Some(_) if fail_point::is_active("accepts-stale") => EpochStatus::Current,
        Some(work) if work.epoch == epoch => EpochStatus::Ended,
        Some(_) | None => EpochStatus::Stale,
    }
}

/// Validates a checkpoint by the rules in the module's table. Returns `false` for a repeated one.
fn validate_checkpoint(job: &Job, task: TaskId, checkpoint: &Checkpoint) -> Result<bool, Fault> {
    let refuse = |what: &str| {
        Err(Fault::internal(format!(
            "checkpoint of task {task} is refused: {what}"
        )))
    };
    let place = job.tasks.locate(task.index);
    let end = place
        .and_then(|place| job.tasks.segment_of(place))
        .and_then(|(segment, slot)| segment.end(slot));
    let (Some(active), Some(end)) = (job.tasks.active(task.index), end) else {
        return refuse("the task is not under way");
    };
    if checkpoint.last && checkpoint.to != end {
        return refuse("it is the last one and does not reach the end of the span");
    }
    if !checkpoint.last && checkpoint.to.is_open_end() {
        return refuse("it reaches the open end and is not the last one");
    }
    if checkpoint.from != active.frontier {
        // A repeated last checkpoint never gets here, because its task is finished.
        if checkpoint.to == active.frontier && !checkpoint.last {
            return Ok(false);
        }
        return refuse("it does not start where the last one ended");
    }
    if !checkpoint.last && checkpoint.to == checkpoint.from {
        return refuse("it makes no progress");
    }
    if checkpoint.settled.is_some() != (job.settles(task.index) && checkpoint.last) {
        return refuse("only the last one of a settling span says where its member ended");
    }
    if let Some(settled) = &checkpoint.settled
        && let Err(why) = check_settled(job, task, settled)
    {
        return refuse(why);
    }
    if job.kind() != JobKind::Backup && !checkpoint.objects.is_empty() {
        return refuse("only a backup makes objects");
    }
    Ok(true)
}

/// Checks that a settling span's result is valid in the job's layer. A manifest that cannot be
/// encoded would be retried for ever.
fn check_settled(job: &Job, task: TaskId, settled: &SettledDatabase) -> Result<(), &'static str> {
    let JobSpec::Backup(spec) = job.spec.as_ref() else {
        return Ok(());
    };
    let kind = spec.kind.position_kind();
    let relations = settled.relations.iter();
    let positions = relations.flat_map(|relation| [Some(relation.created_at), relation.dropped_at]);
    let mut positions = positions.flatten().chain([settled.end.position]);
    if positions.any(|position| position.kind() != kind) {
        return Err("its positions are not of the source's kind");
    }
    let member = job.tasks.member(task.index).unwrap_or_default();
    let mut known: BTreeSet<RelationId> = (job.member_states.get(member as usize).iter())
        .flat_map(|member_state| member_state.settled_relations.iter())
        .map(|relation| relation.id)
        .collect();
    if !settled.relations.iter().all(|held| known.insert(held.id)) {
        return Err("it names a relation twice");
    }
    Ok(())
}

/// Records a settling span's result. The layer also holds the span's own relation, the database,
/// whose objects the span wrote.
fn take_settled(job: &mut Job, task: TaskId, settled: &SettledDatabase) {
    let member = job.tasks.member(task.index).unwrap_or_default();
    let own = job.relation_of_task(task).cloned();
    let Some(member_state) = job.member_states.get_mut(member as usize) else {
        return;
    };
    let end = settled.end;
    member_state.settled = Some(member_state.settled.map_or(end, |other| other.and(end)));
    member_state.complete_until = Some(
        member_state
            .complete_until
            .map_or(end.at, |other| other.min(end.at)),
    );
    member_state.is_loose |= !settled.keeps_history;
    let held = Arc::make_mut(&mut member_state.settled_relations);
    held.extend(settled.relations.iter().cloned());
    if let Some(own) = own
        && !held.iter().any(|relation| relation.id == own.id)
    {
        held.push(own);
    }
}

/// Adds an accepted checkpoint to the job's counters.
fn credit(job: &mut Job, index: u32, checkpoint: &Checkpoint) {
    let place = job.tasks.locate(index);
    let weight = place
        .and_then(|place| job.tasks.segment_of(place))
        .and_then(|(segment, slot)| segment.span_weight(slot))
        .unwrap_or_default();
    let Some(active) = job.tasks.active_mut(index) else {
        return;
    };
    let left = weight.saturating_sub(active.credited);
    let gained = if checkpoint.last {
        left
    } else {
        left.min(checkpoint.read.0)
    };
    active.credited += gained;
    let redone = std::mem::take(&mut active.redo_pending);
    let counters = &mut job.counters;
    counters.weight_done += gained;
    counters.bytes_read += checkpoint.read;
    counters.bytes_written += checkpoint.written;
    counters.rows += checkpoint.rows;
    if redone {
        counters.bytes_redone += checkpoint.read;
    }
    for object in &checkpoint.objects {
        counters.objects += 1;
        counters.object_rows += object.rows;
        counters.stored += object.length;
        counters.logical += object.logical;
    }
    let member_state = job.tasks.member(index).unwrap_or_default();
    if let Some(member_state) = job.member_states.get_mut(member_state as usize) {
        member_state.weight_done += gained;
    }
}
