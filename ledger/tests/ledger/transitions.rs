//! Tests every (state, event) pair: `JobState::next` as a table, and the ledger's response to every
//! request in every state.

use holdfast_ledger::{Action, Outcome, ReportBody};
use holdfast_types::{
    ControlVerb, ErrorCode, EventOutcome, Fault, JobEvent, JobId, JobSpec, JobState,
};

use crate::specs;
use crate::world::World;

const P: ControlVerb = ControlVerb::Pause;
const R: ControlVerb = ControlVerb::Resume;
const C: ControlVerb = ControlVerb::Cancel;

/// Returns the next state in CockroachDB's matrix: `Some(same)` for a no-op, `None` for a refusal.
fn matrix(state: JobState, verb: ControlVerb, cannot_succeed: bool) -> Option<JobState> {
    use JobState::{
        CancelRequested, Canceled, PauseRequested, Paused, Pending, Reverting, Running,
    };
    match (verb, state) {
        (P, Pending | Running | Reverting) => Some(PauseRequested),
        (P, Paused | PauseRequested) => Some(state),
        (R, Paused) => Some(if cannot_succeed { Reverting } else { Running }),
        (R, Running | Reverting) => Some(state),
        (C, Pending | Running) => Some(CancelRequested),
        (C, Paused) if !cannot_succeed => Some(CancelRequested),
        (C, Canceled | CancelRequested) => Some(state),
        _ => None,
    }
}

#[test]
fn requests_follow_the_matrix() {
    for state in JobState::ALL {
        for cannot_succeed in [false, true] {
            for verb in [P, R, C] {
                let event_outcome = state.next(JobEvent::Control(verb), cannot_succeed);
                let expected = matrix(state, verb, cannot_succeed);
                match event_outcome {
                    Ok(EventOutcome::Move(to)) => assert_eq!(Some(to), expected),
                    Ok(EventOutcome::NoOp) => assert_eq!(Some(state), expected),
                    Err(_) => assert_eq!(None, expected, "{state} {verb:?} {cannot_succeed}"),
                }
            }
        }
    }
}

#[test]
fn all_other_events_are_legal_in_few_places() {
    use JobState::{
        CancelRequested, Canceled, Failed, PauseRequested, Paused, Pending, RevertFailed,
        Reverting, Running, Succeeded,
    };
    let events = [
        JobEvent::Start,
        JobEvent::Quiesced,
        JobEvent::Complete,
        JobEvent::Fail,
        JobEvent::Reverted { canceled: false },
        JobEvent::Reverted { canceled: true },
        JobEvent::RevertFail,
    ];
    for state in JobState::ALL {
        for cannot_succeed in [false, true] {
            for event in events {
                let expected = match (event, state) {
                    (JobEvent::Start, Pending) => Some(Running),
                    (JobEvent::Quiesced, PauseRequested) => Some(Paused),
                    (JobEvent::Quiesced, CancelRequested) => Some(Reverting),
                    (JobEvent::Complete, Running) => Some(Succeeded),
                    (JobEvent::Complete, PauseRequested | Paused) if !cannot_succeed => {
                        Some(Succeeded)
                    }
                    (JobEvent::Fail, Pending | Running | PauseRequested) if !cannot_succeed => {
                        Some(Reverting)
                    }
                    (JobEvent::Reverted { canceled: false }, Reverting) => Some(Failed),
                    (JobEvent::Reverted { canceled: true }, Reverting) => Some(Canceled),
                    (JobEvent::RevertFail, Reverting) => Some(RevertFailed),
                    _ => None,
                };
                let found = match state.next(event, cannot_succeed) {
                    Ok(EventOutcome::Move(to)) => Some(to),
                    Ok(EventOutcome::NoOp) => panic!("{event:?} is never a no-op"),
                    Err(_) => None,
                };
                assert_eq!(found, expected, "{state} {event:?} {cannot_succeed}");
            }
        }
    }
}

/// Brings a restore, which has something to revert, to a state, with or without a failure reason.
fn bring(state: JobState, cannot_succeed: bool) -> Option<(World, JobId)> {
    let mut world = World::new();
    let job = world.submit(specs::restore("app", &["eu"]));
    let fail = Action::FailJob {
        job,
        fault: Fault::internal("a reason"),
    };
    if state == JobState::Pending {
        return (!cannot_succeed).then_some((world, job));
    }
    world.done(Action::StartJob { job });
    let plan = world.lease_all(job).pop().expect("a plan");
    match (state, cannot_succeed) {
        (JobState::Running, false) => {}
        (JobState::PauseRequested, false) => {
            world.control(job, P);
        }
        (JobState::PauseRequested | JobState::Paused | JobState::Reverting, true)
        | (JobState::Failed | JobState::RevertFailed, true) => {
            world.apply(fail);
            world.accepted(&plan, ReportBody::Released);
            let revert = world.lease_all(job).pop().expect("a revert");
            if matches!(state, JobState::PauseRequested | JobState::Paused) {
                world.control(job, P);
            }
            match state {
                JobState::Paused => world.accepted(&revert, ReportBody::Released),
                JobState::Failed => world.accepted(
                    &revert,
                    ReportBody::Done {
                        rows: Default::default(),
                        fingerprint: None,
                    },
                ),
                JobState::RevertFailed => world.accepted(
                    &revert,
                    ReportBody::Failed {
                        fault: Fault::internal("it does not go"),
                    },
                ),
                _ => {}
            }
        }
        (JobState::Paused, false) => {
            world.control(job, P);
            world.accepted(&plan, ReportBody::Released);
        }
        (JobState::CancelRequested | JobState::Canceled, true) => {
            world.control(job, C);
            if state == JobState::Canceled {
                world.accepted(&plan, ReportBody::Released);
                world.run_to_end();
            }
        }
        (JobState::Succeeded, false) => world.run_to_end(),
        _ => return None,
    }
    assert_eq!(world.state(job), state);
    Some((world, job))
}

#[test]
fn the_ledger_answers_every_request_in_every_state() {
    let mut reached = 0;
    for state in JobState::ALL {
        for cannot_succeed in [false, true] {
            for verb in [P, R, C] {
                let Some((mut world, job)) = bring(state, cannot_succeed) else {
                    continue;
                };
                reached += 1;
                let outcome = world.control(job, verb);
                match matrix(state, verb, cannot_succeed) {
                    None => {
                        let Outcome::Refused(fault) = outcome else {
                            panic!("{state} {verb:?}: {outcome:?}");
                        };
                        assert_eq!(fault.code, ErrorCode::FailedPrecondition);
                        let words = match verb {
                            P => "cannot pause",
                            R => "cannot resume",
                            C => "cannot cancel",
                        };
                        let expected = format!("job {job}: {words} a job in state {state}");
                        assert_eq!(fault.message, expected);
                        assert_eq!(world.state(job), state);
                    }
                    Some(expected) => {
                        let now = world.state(job);
                        assert_eq!(outcome, Outcome::State(now));
                        // A request that waits for leases completes at once if there are none.
                        let settled = match expected {
                            JobState::PauseRequested if now != expected => JobState::Paused,
                            JobState::CancelRequested if now == JobState::Canceled => now,
                            JobState::CancelRequested if now == JobState::Reverting => now,
                            other => other,
                        };
                        assert_eq!(now, settled, "{state} {verb:?}");
                    }
                }
                world.run_to_end();
            }
        }
    }
    assert_eq!(reached, 12 * 3, "states that can be reached, doomed or not");
}

#[test]
fn a_job_that_was_never_started_can_be_paused_resumed_and_canceled() {
    let mut world = World::new();
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 10)));
    assert_eq!(world.control(job, P), Outcome::State(JobState::Paused));
    assert_eq!(world.control(job, R), Outcome::State(JobState::Running));
    assert_eq!(
        world.ledger.ready_tasks(job).count(),
        1,
        "it is planned now"
    );
    let other = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 11)));
    assert_eq!(world.control(other, C), Outcome::State(JobState::Canceled));
    world.run_to_end();
}
