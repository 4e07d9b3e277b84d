//! J1 (within one state), J8, J9, J10, B2.

use holdfast_types::{
    ControlVerb, EventOutcome, JobEvent, JobKind, JobState, MAX_NOTE_BYTES, Phase,
};

use super::{InvariantId, Violations};
use crate::file_list::FileList;
use crate::job::{Job, MAX_JOB_ERRORS, MAX_TRANSITIONS, Transition};
use crate::job_note::{MAX_JOB_NOTES, MAX_JOB_PROBLEMS};
use crate::ledger::Ledger;
use crate::progress::member_spans;

/// All job events.
const EVENTS: [JobEvent; 10] = [
    JobEvent::Start,
    JobEvent::Control(ControlVerb::Pause),
    JobEvent::Control(ControlVerb::Resume),
    JobEvent::Control(ControlVerb::Cancel),
    JobEvent::Quiesced,
    JobEvent::Complete,
    JobEvent::Fail,
    JobEvent::Reverted { canceled: false },
    JobEvent::Reverted { canceled: true },
    JobEvent::RevertFail,
];

/// Returns whether any event moves a job from `from` to `to`.
pub(super) fn is_legal(from: JobState, to: JobState) -> bool {
    EVENTS.into_iter().any(|event| {
        [false, true]
            .into_iter()
            .any(|cannot_succeed| from.next(event, cannot_succeed) == Ok(EventOutcome::Move(to)))
    })
}

pub(super) fn check(ledger: &Ledger, job: &Job, findings: &mut Violations) {
    check_transitions(job, findings);
    check_idle_job_leases(job, findings);
    check_counters(job, findings);
    let id = job.id;
    findings.expect(
        InvariantId::B2,
        job.errors.len() <= MAX_JOB_ERRORS && job.transitions.len() <= MAX_TRANSITIONS,
        || format!("job {id} stores too many errors or transitions"),
    );
    findings.expect(
        InvariantId::B2,
        job.notes.len() <= MAX_JOB_NOTES
            && job
                .notes
                .iter()
                .all(|note| note.text.len() <= MAX_NOTE_BYTES),
        || format!("job {id} stores too many notes, or notes that are too long"),
    );
    let problems = &job.problems.named;
    findings.expect(
        InvariantId::B2,
        problems.len() <= MAX_JOB_PROBLEMS
            && problems
                .iter()
                .all(|problem| problem.text.len() <= MAX_NOTE_BYTES),
        || format!("job {id} stores too many problems, or problems that are too long"),
    );
    findings.expect(
        InvariantId::K1,
        ledger.attention.contains(&id) == job.needs_attention(),
        || {
            format!(
                "job {id} is wrongly included in, or missing from, the jobs that need attention"
            )
        },
    );
}

fn check_transitions(job: &Job, findings: &mut Violations) {
    let id = job.id;
    for Transition { from, to, .. } in &job.transitions {
        findings.expect(InvariantId::J1, is_legal(*from, *to), || {
            format!("job {id} went from {from} to {to}")
        });
    }
    for pair in job.transitions.windows(2) {
        if let [first, second] = pair {
            findings.expect(InvariantId::J1, first.to == second.from, || {
                format!("job {id} left {} after entering {}", second.from, first.to)
            });
        }
    }
    let last = job.transitions.last().map(|transition| transition.to);
    findings.expect(
        InvariantId::J1,
        last.unwrap_or(JobState::Pending) == job.state,
        || format!("job {id} is {} without having entered it", job.state),
    );
    let terminal = job.state.is_terminal();
    findings.expect(
        InvariantId::J1,
        terminal == job.finished_at.is_some(),
        || {
            format!(
                "job {id} is {} and its end is {:?}",
                job.state, job.finished_at
            )
        },
    );
    let undone = matches!(
        job.state,
        JobState::Reverting
            | JobState::Failed
            | JobState::Canceled
            | JobState::RevertFailed
            | JobState::CancelRequested
    );
    let forward = matches!(
        job.state,
        JobState::Pending | JobState::Running | JobState::Succeeded
    );
    findings.expect(
        InvariantId::J1,
        if job.cannot_succeed() {
            !forward
        } else {
            !undone
        },
        || {
            format!(
                "job {id} is {}, and must fail: {}",
                job.state,
                job.cannot_succeed()
            )
        },
    );
}

fn check_idle_job_leases(job: &Job, findings: &mut Violations) {
    let resting =
        job.state.is_terminal() || matches!(job.state, JobState::Pending | JobState::Paused);
    findings.expect(
        InvariantId::J9,
        !resting || job.tasks.leased().is_empty(),
        || {
            format!(
                "job {} is {} and has {} leases",
                job.id,
                job.state,
                job.tasks.leased().len()
            )
        },
    );
    findings.expect(
        InvariantId::J9,
        job.state != JobState::Paused || job.lingering.is_empty(),
        || {
            format!(
                "job {} is paused while a worker may still work on it",
                job.id
            )
        },
    );
}

fn check_counters(job: &Job, findings: &mut Violations) {
    let id = job.id;
    let counters = &job.counters;
    let member_states = |value: fn(&crate::member_state::MemberState) -> u64| {
        job.member_states.iter().map(value).sum::<u64>()
    };
    findings.expect(
        InvariantId::J10,
        member_states(|member_state| member_state.weight_total) == counters.weight_total
            && member_states(|member_state| member_state.weight_done) == counters.weight_done
            && member_states(|member_state| u64::from(member_state.spans_total))
                == u64::from(counters.spans_total)
            && member_states(|member_state| u64::from(member_state.spans_done))
                == u64::from(counters.spans_done)
            && counters.weight_done <= counters.weight_total
            && counters.spans_done <= counters.spans_total,
        || format!("job {id}: {counters:?} is not the sum of its members"),
    );
    if job.state == JobState::Succeeded || job.phase == Phase::Finishing {
        findings.expect(
            InvariantId::J10,
            counters.weight_done == counters.weight_total
                && counters.spans_done == counters.spans_total,
            || format!("job {id} left the transfer phase with work remaining"),
        );
    }
    if job.cannot_succeed() || job.state.is_terminal() || job.phase == Phase::Planning {
        return;
    }
    let (spans, done) = job.tasks.spans();
    findings.expect(
        InvariantId::J10,
        (spans, done) == (counters.spans_total, counters.spans_done),
        || format!("job {id} has {done} of {spans} spans done, but its counter differs"),
    );
    for (member, member_state) in job.members().into_iter().zip(&job.member_states) {
        findings.expect(
            InvariantId::J10,
            member_spans(job, member) == Some((member_state.spans_total, member_state.spans_done)),
            || format!("job {id} miscounts the spans of member {member:?}"),
        );
    }
    let unfinished: u64 = job.tasks.open_entries();
    let list = job.backup().map(|backup| &backup.list);
    let (unsealed, sealed, written) = list.map(FileList::counts).unwrap_or_default();
    findings.expect(
        InvariantId::J10,
        unsealed == list.map_or(0, FileList::recount)
            && unfinished + unsealed + sealed + written == counters.objects,
        || {
            format!(
                "job {id} has {} objects, but tracks {unfinished} + {unsealed} + {sealed} + {written}",
                counters.objects
            )
        },
    );
    findings.expect(
        InvariantId::J10,
        job.kind() == JobKind::Backup || counters.objects == 0,
        || format!("job {id} is not a backup but has objects"),
    );
}

pub(super) fn check_requests(ledger: &Ledger, findings: &mut Violations) {
    for (key, id) in &ledger.requests {
        let own = ledger.job(*id).and_then(Job::request);
        findings.expect(InvariantId::J8, own == Some(key), || {
            format!("request key {key} maps to job {id}, which does not have that key")
        });
    }
    for job in ledger.jobs() {
        let known = job
            .request
            .as_ref()
            .is_none_or(|key| ledger.requests.get(key) == Some(&job.id));
        findings.expect(InvariantId::J8, known, || {
            format!("job {} has a request key that maps to another job", job.id)
        });
    }
}
