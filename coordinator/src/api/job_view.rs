//! The client view of a job: the ledger's state, plus the current leader's volatile information.

use holdfast_ledger::{
    ExpiredChain, Job, JobNote, JobProgress, Ledger, MemberProgress, RunningTask,
};
use holdfast_proto::{fault_to_wire, v1};
use holdfast_types::{
    Fault, JobKind, JobPurpose, JobSpec, JobState, Millis, NEXT_STEP, NoteKind, OPEN_EARLY,
    RestoreJob, RestoreSpec, Target, Timestamp, reword_member,
};

use super::follow_view::{followed, following_status};
use super::job_waits::{WAITING_FOR, job_waits, task_wait_lines, waiting_lines};
use super::standbys::{describe_standby, standby_view};
use super::view_context::ViewContext;
use crate::notes::Rate;

/// The maximum number of problems per job in a listing.
const LISTED_PROBLEMS: usize = 3;

/// The maximum number of restored objects that are listed by name.
const RESTORED: usize = 100;

/// Returns the view of a job for a listing, which includes only its first problems.
pub(crate) fn listed_view(ledger: &Ledger, job: &Job, context: ViewContext<'_>) -> v1::Job {
    let mut view = job_view(ledger, job, context);
    let kept = view.problems.len().min(LISTED_PROBLEMS);
    let left_out = view.problems.split_off(kept).len();
    // The notes begin with the problems.
    view.notes.drain(kept..kept + left_out);
    view.typed_notes
        .retain(|typed| view.notes.contains(&typed.text));
    view.problems_left_out |= left_out > 0;
    view.restored.clear();
    view
}

pub(crate) fn job_view(ledger: &Ledger, job: &Job, context: ViewContext<'_>) -> v1::Job {
    let counters = job.counters();
    let progress = ledger.progress(job.id());
    let rate = rate_of(job, context);
    let waiting = progress
        .as_ref()
        .map(|progress| waiting_reasons(ledger, job, progress, context))
        .unwrap_or_default();
    let mut waits = progress
        .as_ref()
        .map(|progress| job_waits(ledger, job, progress, context))
        .unwrap_or_default();
    for wait in &mut waits {
        wait.error = reword_members(job, &wait.error);
    }
    let spec = job.spec();
    let hold = job.hold().and_then(|hold| ledger.hold(hold));
    let members = progress.iter().flat_map(|progress| &progress.members);
    let leased = members.map(|member| member.running.len() as u64).sum();
    let standby = standby_view(ledger, job, context);
    v1::Job {
        id: job.id().0,
        owner: job.owner().to_string(),
        kind: job.kind().to_string(),
        purpose: JobPurpose::of(spec).as_str().to_owned(),
        description: spec.describe(),
        state: job.state().to_string(),
        running_status: standby
            .as_ref()
            .and_then(describe_standby)
            .unwrap_or_else(|| running_status(job, &waiting)),
        standby,
        created: job.created_at().to_string(),
        started: show_time(job.started_at()),
        finished: show_time(job.finished_at()),
        fraction_completed: progress.as_ref().map_or(0.0, JobProgress::fraction),
        error: job.fault().map(|fault| {
            fault_to_wire(&Fault {
                message: reword_members(job, &fault.message),
                ..fault.clone()
            })
        }),
        execution_errors: execution_errors(job, context),
        pause_reason: job.reason().unwrap_or_default().to_owned(),
        bytes_read: counters.bytes_read.0,
        bytes_written: counters.bytes_written.0,
        bytes_redone: counters.bytes_redone.0,
        rows: rows(job),
        total_weight: counters.weight_total,
        done_weight: counters.weight_done,
        rate: rate.bytes,
        eta_seconds: eta(counters.weight_total, counters.weight_done, rate),
        members: progress
            .iter()
            .flat_map(|progress| &progress.members)
            .map(|member| member_view(ledger, job, member, context))
            .collect(),
        waiting,
        hold: hold.map_or(0, |hold| hold.id.0),
        hold_age_seconds: hold.map_or(0.0, |hold| seconds(context.now.since(hold.created_at))),
        path: spec.main_path(),
        collection: spec.collection().to_owned(),
        source: spec.source().map(ToString::to_string).unwrap_or_default(),
        as_of: match spec.as_ref() {
            JobSpec::Backup(spec) => job.end(spec).to_string(),
            JobSpec::Restore(spec) => spec.as_of.to_string(),
            _ => String::new(),
        },
        tasks_total: u64::from(counters.spans_total),
        tasks_done: u64::from(counters.spans_done),
        tasks_leased: leased,
        applied_index: ledger.applied().index,
        notes: texts(job, job.problems().named.iter().chain(job.notes())),
        typed_notes: list_typed_notes(job),
        notes_left_out: job.notes_left_out(),
        hold_standings: hold
            .zip(context.term)
            .map(|(hold, term)| term.hold_statuses.of(hold.id))
            .unwrap_or_default(),
        schedule: job.scheduled().map_or(0, |run| run.schedule.0),
        schedule_due: show_time(job.scheduled().map(|run| run.due)),
        restore_test_of: job.restore_test_of().map_or(0, |id| id.0),
        expired: job.expired().iter().map(expired_view).collect(),
        damaged_objects: job.findings().objects,
        problems: texts(job, job.problems().named.iter()),
        problems_left_out: job.problems().are_more,
        waits,
        followed: followed(job, context),
        restored: match spec.as_ref() {
            JobSpec::Restore(spec) => restored(spec),
            _ => Vec::new(),
        },
        restored_total: match spec.as_ref() {
            JobSpec::Restore(spec) => restored_total(&spec.target),
            _ => 0,
        },
    }
}

/// Returns a job's number of rows. A restore may load more rows while it finishes, and its
/// checkpoints do not count those.
fn rows(job: &Job) -> u64 {
    let finished = job.finish_results().iter().map(|result| result.rows.0);
    job.counters().rows.0.max(finished.sum())
}

fn restored_total(target: &Target) -> u64 {
    match target {
        Target::Source => 0,
        Target::Databases(names) => names.len() as u64,
        Target::Tables(names) => names.len() as u64,
    }
}

/// Returns the named objects of a restore, with their new names.
pub(super) fn restored(spec: &RestoreSpec) -> Vec<v1::RestoredObject> {
    let object = |name: String, new_name: String| v1::RestoredObject { name, new_name };
    if matches!(
        spec.job,
        RestoreJob::Undo { .. } | RestoreJob::Standby { .. }
    ) {
        return Vec::new();
    }
    match &spec.target {
        Target::Source => Vec::new(),
        Target::Databases(names) => names
            .iter()
            .take(RESTORED)
            .map(|name| object(name.clone(), spec.renamed.get(name).unwrap_or(name).clone()))
            .collect(),
        Target::Tables(names) => names
            .iter()
            .take(RESTORED)
            .map(|name| object(name.to_string(), spec.new_name(name).to_string()))
            .collect(),
    }
}

fn expired_view((subdir, removed): (&String, &ExpiredChain)) -> v1::ExpiredChain {
    v1::ExpiredChain {
        subdir: subdir.clone(),
        objects: removed.objects,
        bytes: removed.bytes.0,
        refused: removed.refused,
    }
}

/// Formats a protocol time: RFC 3339, or empty for `None`.
pub(super) fn show_time(time: Option<Timestamp>) -> String {
    time.map(|time| time.to_string()).unwrap_or_default()
}

fn seconds(millis: Millis) -> f64 {
    millis.0 as f64 / 1000.0
}

fn rate_of(job: &Job, context: ViewContext<'_>) -> Rate {
    match context.term {
        Some(term) if job.state() == JobState::Running => {
            term.notes.rate(job.id(), context.monotonic)
        }
        _ => Rate::default(),
    }
}

/// Returns the seconds until all weight is done at this rate, or a negative number if unknown.
fn eta(total: u64, done: u64, rate: Rate) -> f64 {
    let left = total.saturating_sub(done) as f64;
    if total > 0 && rate.weight > 0.0 {
        left / rate.weight
    } else {
        -1.0
    }
}

/// Describes what a job is doing, or why it is waiting.
fn running_status(job: &Job, waiting: &[String]) -> String {
    match (job.state(), waiting.first()) {
        (state, _) if state.is_terminal() => String::new(),
        (_, Some(reason)) => reason.clone(),
        (JobState::Pending, None) => "waiting to start".to_owned(),
        (_, None) if job.expiring().is_some() => "removing".to_owned(),
        (JobState::Running, None) if job.kind() == JobKind::Follow => following_status(job),
        (JobState::Running, None) => job.phase().to_string(),
        (JobState::Reverting, None) => "rolling back".to_owned(),
        (_, None) => String::new(),
    }
}

fn execution_errors(job: &Job, context: ViewContext<'_>) -> Vec<String> {
    let past = job.errors().iter().map(|error| {
        let place = error
            .task
            .map(|task| format!("{}: ", job.task_name(task)))
            .unwrap_or_default();
        format!("{} {place}{}", error.at, error.fault)
    });
    let present = context.term.map(|term| term.notes.errors(job.id()));
    let present = present
        .into_iter()
        .flatten()
        .map(|(_, fault)| fault.to_string());
    past.chain(present)
        .map(|error| reword_members(job, &error))
        .collect()
}

/// Calls the job's members servers, in a message from the ledger or from a worker.
fn reword_members(job: &Job, message: &str) -> String {
    let mut message = message.to_owned();
    for member in job.spec().members() {
        message = reword_member(&message, member.name.as_str());
    }
    message
}

fn texts<'a>(job: &Job, notes: impl Iterator<Item = &'a JobNote>) -> Vec<String> {
    notes.map(|note| show_note(job, note)).collect()
}

fn list_typed_notes(job: &Job) -> Vec<v1::TypedNote> {
    let notes = job.problems().named.iter().chain(job.notes());
    let typed =
        notes.filter_map(|note| Some(v1::TypedNote::new(show_note(job, note), &note.find_kind()?)));
    typed.collect()
}

/// Formats a note for display. If the job has several members, the note names its member.
fn show_note(job: &Job, note: &JobNote) -> String {
    let members = job.spec().members();
    let member = note.member.and_then(|index| members.get(index as usize));
    let Some(member) = member.filter(|_| members.len() > 1) else {
        return note.text.clone();
    };
    // These labels stay at the start of the line.
    let label = match note.find_kind() {
        Some(NoteKind::OpenEarly) => OPEN_EARLY,
        Some(NoteKind::NextStep) => NEXT_STEP,
        _ => "",
    };
    let text = note.text.strip_prefix(label).unwrap_or(&note.text);
    format!("{label}member {}: {text}", member.name)
}

fn member_view(
    ledger: &Ledger,
    job: &Job,
    member: &MemberProgress,
    context: ViewContext<'_>,
) -> v1::JobMember {
    let locality = job
        .spec()
        .members()
        .into_iter()
        .find(|record| Some(&record.name) == member.member.as_ref())
        .map(|record| record.locality.to_string())
        .unwrap_or_default();
    v1::JobMember {
        name: member
            .member
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        locality,
        total_weight: member.weight_total,
        done_weight: member.weight_done,
        tasks_total: u64::from(member.spans_total),
        tasks_done: u64::from(member.spans_done),
        running: member
            .running
            .iter()
            .map(|task| running_view(ledger, task, context))
            .collect(),
    }
}

fn running_view(ledger: &Ledger, task: &RunningTask, context: ViewContext<'_>) -> v1::RunningTask {
    let epoch = ledger
        .task(task.task)
        .map(|view| view.epoch)
        .unwrap_or_default();
    let activity = context
        .term
        .and_then(|term| term.sessions.activity(&task.worker, task.task, epoch));
    let idle_ms = activity.as_ref().map_or_else(
        || context.now.since(task.moved_at).0,
        |activity_report| activity_report.idle_ms,
    );
    v1::RunningTask {
        task: task.task.index,
        worker: task.worker.to_string(),
        epoch: epoch.0,
        relation: task.name.clone(),
        idle_ms,
        step: activity
            .as_ref()
            .and_then(|activity_report| activity_report.step.clone()),
        doing: activity
            .map(|activity_report| activity_report.doing)
            .unwrap_or_default(),
    }
}

/// Returns why a job, or a part of it, is stalled. Waiting for its turn does not count.
pub(crate) fn standstill(ledger: &Ledger, job: &Job, context: ViewContext<'_>) -> Option<String> {
    let progress = ledger.progress(job.id())?;
    let lines = waiting_lines(ledger, job, context).into_iter();
    let line = lines
        .chain(task_wait_lines(ledger, job, &progress, context))
        .next()?;
    Some(line.strip_prefix(WAITING_FOR).unwrap_or(&line).to_owned())
}

/// Returns the reasons why the job, or a part of it, makes no progress.
fn waiting_reasons(
    ledger: &Ledger,
    job: &Job,
    progress: &JobProgress,
    context: ViewContext<'_>,
) -> Vec<String> {
    if job.state().is_terminal() {
        return Vec::new();
    }
    let mut reasons = waiting_lines(ledger, job, context);
    let running: usize = progress
        .members
        .iter()
        .map(|member| member.running.len())
        .sum();
    let ready = progress.members.iter().any(|member| member.ready > 0);
    if reasons.is_empty() && ready && running == 0 && job.state().may_dispatch() {
        reasons.push("waiting for a worker to take the next step".to_owned());
    }
    if matches!(
        job.state(),
        JobState::PauseRequested | JobState::CancelRequested
    ) {
        reasons.extend(progress.members.iter().flat_map(|member| {
            member.running.iter().map(|task| {
                format!(
                    "waiting for worker {} to release {}",
                    task.worker, task.name
                )
            })
        }));
    }
    let lingering = job.lingering().map(|(task, _, lease)| {
        format!(
            "waiting for worker {} to release {}",
            lease.worker,
            job.task_name(task)
        )
    });
    reasons.extend(lingering);
    if job.state() == JobState::PauseRequested && job.lone_followers().next().is_some() {
        reasons.push("a silent worker may still follow the log: waiting until it has been told to stop, through the store".to_owned());
    }
    reasons.extend(task_wait_lines(ledger, job, progress, context));
    reasons
        .iter()
        .map(|reason| reword_members(job, reason))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eta_is_said_only_when_it_is_known() {
        let rate = |weight| Rate { bytes: 1.0, weight };
        assert!((eta(100, 40, rate(20.0)) - 3.0).abs() < 1e-9);
        assert!(eta(100, 40, rate(0.0)) < 0.0);
        assert!(eta(0, 0, rate(20.0)) < 0.0);
    }
}
