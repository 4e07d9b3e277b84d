//! A verification counts all damage exactly once, despite retries and pauses.

use holdfast_ledger::{Ledger, ReportBody, ReportOutcome, TaskView};
use holdfast_types::{ControlVerb, ErrorCode, Findings, JobId, JobState};

use crate::specs;
use crate::world::{World, checkpoint};

fn findings(objects: u64) -> Findings {
    let mut findings = Findings::default();
    (0..objects).for_each(|number| findings.add(&format!("object {number} is missing")));
    findings
}

/// Adds findings to a checkpoint.
pub(crate) fn with_findings(body: ReportBody, objects: u64) -> ReportBody {
    match body {
        ReportBody::Checkpoint(checkpoint) => ReportBody::Findings {
            checkpoint,
            findings: findings(objects),
        },
        other => other,
    }
}

fn damaged(view: &TaskView, to: Option<&str>, objects: u64) -> ReportBody {
    with_findings(checkpoint(view, to, 10, false), objects)
}

/// A verification of three spans that was paused in the middle of its second one, with 15 damaged
/// objects so far.
pub(crate) fn half_done() -> (World, JobId) {
    let mut world = World::new();
    let job = world.submit(specs::verify());
    world.done(holdfast_ledger::Action::StartJob { job });
    world.plan(job);
    let spans = world.lease_all(job);
    world.accepted(&spans[0], damaged(&spans[0], None, 12));
    let part = damaged(&spans[1], Some("k"), 3);
    world.accepted(&spans[1], part.clone());
    // The response was lost, so repeat the report.
    world.accepted(&spans[1], part);
    world.control(job, ControlVerb::Pause);
    for span in &spans[1..] {
        world.accepted(span, ReportBody::Released);
    }
    assert_eq!(world.state(job), JobState::Paused);
    (world, job)
}

#[test]
fn a_verification_looks_at_everything_and_fails_with_the_total() {
    let (mut world, job) = half_done();
    let mut snapshot = Vec::new();
    (world.ledger.write_snapshot(&mut snapshot)).expect("written");
    world.ledger = Ledger::read_snapshot(snapshot.as_slice()).expect("read");
    assert_eq!(world.ledger.job(job).expect("kept").findings().objects, 15);
    world.control(job, ControlVerb::Resume);
    let rest = world.lease_all(job);
    assert_eq!(rest.len(), 2);
    world.accepted(&rest[0], damaged(&rest[0], None, 1));
    assert_eq!(world.state(job), JobState::Running);
    world.accepted(&rest[1], checkpoint(&rest[1], None, 10, false));
    assert_eq!(world.state(job), JobState::Failed);
    let fault = world.ledger.job(job).and_then(|job| job.fault().cloned());
    let fault = fault.expect("why");
    assert_eq!(fault.code, ErrorCode::Corrupted);
    assert!(
        fault.message.starts_with("16 damaged objects: object 0 ")
            && fault.message.ends_with("object 9 is missing; and 6 more"),
        "{fault}"
    );
}

#[test]
fn only_a_verification_finds_damage() {
    let mut world = World::new();
    let job = world.planned_backup();
    let spans = world.lease_all(job);
    let outcome = world.report(spans[0].id, spans[0].epoch, damaged(&spans[0], None, 1));
    assert!(matches!(outcome, ReportOutcome::Refused(_)), "{outcome:?}");
}
