//! Jobs wait for unreachable, slow or full parties.

use holdfast_ledger::{Action, Job, Ledger, Outage, Outcome, ReportBody};
use holdfast_types::{
    BackupOptions, BackupSpec, ControlVerb, ErrorCode, Fault, JobId, JobSpec, JobState, Millis,
    Party, TaskId,
};

use crate::specs;
use crate::world::{World, checkpoint, plan_of};

const MINUTE: Millis = Millis(60_000);
const HOUR: Millis = Millis(3_600_000);

fn failed(party: Party, code: ErrorCode) -> ReportBody {
    ReportBody::FailedBy {
        party: Some(party),
        fault: Fault::new(code, "something happened"),
    }
}

fn limited_to(limit: Millis) -> World {
    let mut world = World::new();
    world.done(Action::SetSetting {
        name: "outage_limit_ms".into(),
        value: limit.0,
    });
    world
}

fn first_task(world: &World, job: JobId) -> TaskId {
    let mut ready = world.ledger.ready_tasks(job);
    ready.next().expect("a task").task
}

/// Fails the task again, a minute later.
fn fail(world: &mut World, task: TaskId, body: ReportBody) {
    world.now = world.now.plus(MINUTE);
    world.lease(task, "eu").expect("a lease");
    let view = world.view(task);
    world.accepted(&view, body);
}

fn job(world: &World, id: JobId) -> &Job {
    world.ledger.job(id).expect("a job")
}

fn only_outage(world: &World, id: JobId) -> &Outage {
    let outages = job(world, id).outages();
    assert_eq!(outages.len(), 1, "{outages:?}");
    &outages[0]
}

#[test]
fn a_job_fails_when_somebody_was_away_for_longer_than_its_limit() {
    let mut world = limited_to(HOUR);
    let id = world.planned_backup();
    let task = first_task(&world, id);
    fail(
        &mut world,
        task,
        failed(Party::Member, ErrorCode::Unavailable),
    );
    let since = world.now;
    for _ in 0..59 {
        fail(
            &mut world,
            task,
            failed(Party::Member, ErrorCode::Unavailable),
        );
        assert_eq!(world.state(id), JobState::Running);
        let outage = only_outage(&world, id);
        assert_eq!((outage.since, outage.failed_at), (since, world.now));
        assert_eq!(outage.who(job(&world, id)), ("member", "eu".to_owned()));
    }
    fail(
        &mut world,
        task,
        failed(Party::Member, ErrorCode::Unavailable),
    );
    assert_eq!(world.state(id), JobState::Failed);
    let record = job(&world, id);
    let fault = record.fault().expect("a fault");
    assert_eq!(fault.code, ErrorCode::Unavailable);
    let waited = format!("waited for member eu since {since}, given up after 1h");
    assert!(fault.message.contains(&waited), "{fault}");
    assert_eq!(record.errors().len(), 2, "the first one and the last");
    assert_eq!(record.outages(), []);
    world.run_to_end();
}

#[test]
fn a_job_may_have_a_limit_of_its_own() {
    let mut world = limited_to(HOUR);
    let options = BackupOptions {
        give_up_after: Some(Millis(0)),
        ..BackupOptions::default()
    };
    let id = world.submit(JobSpec::Backup(BackupSpec {
        options,
        ..specs::full("app", &["eu"], 10)
    }));
    world.done(Action::StartJob { job: id });
    let task = first_task(&world, id);
    fail(
        &mut world,
        task,
        failed(Party::Store(0), ErrorCode::Unavailable),
    );
    assert_eq!(world.state(id), JobState::Failed);
    let fault = job(&world, id).fault().expect("a fault").to_string();
    let store = format!("waited for store {} since", specs::COLLECTION);
    assert!(fault.contains(&store), "{fault}");
    world.run_to_end();
}

#[test]
fn progress_ends_the_wait_of_its_member() {
    let mut world = limited_to(HOUR);
    let id = world.planned_backup();
    let tasks: Vec<_> = world.ledger.ready_tasks(id).collect();
    let of = |member| {
        let found = tasks.iter().find(|ready| ready.member == Some(member));
        found.expect("a task").task
    };
    let eu = of(0);
    let us = of(1);
    for _ in 0..59 {
        fail(
            &mut world,
            eu,
            failed(Party::Store(0), ErrorCode::StorageFull),
        );
    }
    world.lease(us, "us").expect("a lease");
    let view = world.view(us);
    world.accepted(&view, checkpoint(&view, Some("c"), 10, true));
    let waited = only_outage(&world, id).waited;
    assert!(
        waited > Millis(58 * MINUTE.0),
        "the other member's part waits"
    );

    world.lease(eu, "eu").expect("a lease");
    let view = world.view(eu);
    world.accepted(&view, checkpoint(&view, Some("c"), 10, true));
    assert_eq!(job(&world, id).outages(), []);
    let view = world.view(eu);
    world.accepted(&view, failed(Party::Store(0), ErrorCode::StorageFull));
    assert_eq!(only_outage(&world, id).waited, Millis(0), "a new outage");
    world.run_to_end();
    assert_eq!(world.state(id), JobState::Succeeded);
}

#[test]
fn a_plan_that_is_not_whole_is_no_progress() {
    let mut world = limited_to(HOUR);
    let id = world.started_backup();
    let task = first_task(&world, id);
    let ReportBody::Plan {
        sequence,
        relations,
        spans,
        ..
    } = plan_of(1)
    else {
        panic!("no plan");
    };
    for _ in 0..=60 {
        assert_eq!(world.state(id), JobState::Running);
        world.lease(task, "eu").expect("a lease");
        let view = world.view(task);
        let part = ReportBody::Plan {
            sequence,
            relations: relations.clone(),
            spans: spans.clone(),
            last: false,
        };
        world.accepted(&view, part);
        world.now = world.now.plus(MINUTE);
        world.accepted(&view, failed(Party::Member, ErrorCode::Unavailable));
    }
    assert_eq!(world.state(id), JobState::Failed);
}

#[test]
fn a_permanent_error_ends_the_job_at_once() {
    let mut world = World::new();
    let id = world.planned_backup();
    let task = first_task(&world, id);
    fail(
        &mut world,
        task,
        failed(Party::Member, ErrorCode::HistoryGone),
    );
    assert_eq!(world.state(id), JobState::Failed);
    let fault = job(&world, id).fault().expect("a fault").to_string();
    assert!(!fault.contains("given up"), "{fault}");
}

#[test]
fn a_worker_that_stops_has_not_failed() {
    let mut world = limited_to(Millis(0));
    let id = world.planned_backup();
    let task = first_task(&world, id);
    fail(
        &mut world,
        task,
        failed(Party::Worker, ErrorCode::Cancelled),
    );
    assert_eq!(world.state(id), JobState::Running);
    assert_eq!(job(&world, id).outages(), []);
}

#[test]
fn an_absence_of_the_coordinators_is_no_wait() {
    let mut world = limited_to(HOUR);
    let id = world.planned_backup();
    let task = first_task(&world, id);
    fail(
        &mut world,
        task,
        failed(Party::Member, ErrorCode::Unavailable),
    );
    world.now = world.now.plus(Millis(24 * HOUR.0));
    fail(
        &mut world,
        task,
        failed(Party::Member, ErrorCode::Unavailable),
    );
    assert_eq!(world.state(id), JobState::Running);
    assert!(only_outage(&world, id).waited < HOUR);
    // A party that has not failed for this long, while another one has, has recovered.
    world.now = world.now.plus(HOUR);
    fail(
        &mut world,
        task,
        failed(Party::Worker, ErrorCode::StorageFull),
    );
    let outage = only_outage(&world, id);
    assert_eq!(
        outage.who(job(&world, id)),
        ("worker", "worker-eu".to_owned())
    );
}

#[test]
fn a_job_that_is_resumed_waits_afresh() {
    let mut world = limited_to(HOUR);
    let id = world.planned_backup();
    let task = first_task(&world, id);
    for _ in 0..59 {
        fail(
            &mut world,
            task,
            failed(Party::Member, ErrorCode::Unavailable),
        );
    }
    world.control(id, ControlVerb::Pause);
    assert_eq!(world.state(id), JobState::Paused);
    world.control(id, ControlVerb::Resume);
    assert_eq!(job(&world, id).outages(), []);
    for _ in 0..59 {
        fail(
            &mut world,
            task,
            failed(Party::Member, ErrorCode::Unavailable),
        );
    }
    assert_eq!(world.state(id), JobState::Running);
    world.control(id, ControlVerb::Cancel);
    assert_eq!(world.state(id), JobState::Canceled, "nothing is waited for");
}

#[test]
fn undoing_waits_too_and_needs_care_in_the_end() {
    let mut world = limited_to(HOUR);
    let id = world.submit(specs::restore("app", &["eu"]));
    world.done(Action::StartJob { job: id });
    world.plan(id);
    world.control(id, ControlVerb::Cancel);
    let task = first_task(&world, id);
    for _ in 0..=59 {
        fail(
            &mut world,
            task,
            failed(Party::Member, ErrorCode::Unavailable),
        );
        assert_eq!(world.state(id), JobState::Reverting);
    }
    fail(
        &mut world,
        task,
        failed(Party::Member, ErrorCode::Unavailable),
    );
    assert_eq!(world.state(id), JobState::RevertFailed);
}

#[test]
fn a_job_without_a_worker_waits_for_one() {
    let mut world = limited_to(HOUR);
    let id = world.planned_backup();
    let none = |member| Action::JobWaits {
        job: id,
        member,
        party: Party::Worker,
        fault: Fault::unavailable("no live worker"),
    };
    world.expire("eu", 1, false);
    world.apply(none(Some(0)));
    let outage = only_outage(&world, id);
    assert_eq!(outage.who(job(&world, id)), ("worker", String::new()));
    let task = first_task(&world, id);
    world.register("eu", 2);
    world.lease(task, "eu").expect("a lease");
    assert_eq!(job(&world, id).outages(), []);

    world.expire("eu", 2, false);
    for _ in 0..=60 {
        assert_eq!(world.state(id), JobState::Running);
        world.apply(none(Some(0)));
        world.now = world.now.plus(MINUTE);
    }
    assert_eq!(world.state(id), JobState::Failed);
    let fault = job(&world, id).fault().expect("a fault").to_string();
    assert!(fault.contains("waited for a worker since"), "{fault}");
}

#[test]
fn a_job_that_cannot_be_taken_up_waits_too() {
    let mut world = limited_to(HOUR);
    let id = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 10)));
    for _ in 0..=60 {
        assert_eq!(world.state(id), JobState::Pending);
        world.apply(Action::JobWaits {
            job: id,
            member: None,
            party: Party::Store(0),
            fault: Fault::unavailable("no answer"),
        });
        world.now = world.now.plus(MINUTE);
    }
    assert_eq!(world.state(id), JobState::Failed);
}

#[test]
fn a_job_that_rests_waits_for_nobody() {
    let mut world = limited_to(Millis(0));
    let id = world.planned_backup();
    assert!(job(&world, id).may_wait());
    world.control(id, ControlVerb::Pause);
    let away = Action::JobWaits {
        job: id,
        member: None,
        party: Party::Store(0),
        fault: Fault::unavailable("no answer"),
    };
    assert_eq!(world.apply(away), Outcome::State(JobState::Paused));
    assert!(!job(&world, id).may_wait());
    assert_eq!(job(&world, id).outages(), []);
}

#[test]
fn a_party_is_found_by_whatever_name_it_was_blamed() {
    let mut world = World::new();
    let id = world.planned_backup();
    world.apply(Action::JobWaits {
        job: id,
        member: None,
        // The collection has only one store.
        party: Party::Store(7),
        fault: Fault::unavailable("no answer"),
    });
    let record = job(&world, id);
    for party in [Party::Store(7), Party::Store(0), Party::Member] {
        assert!(record.outage(None, party).is_some(), "{party:?}");
    }
    assert_eq!(record.outage(Some(0), Party::Store(0)), None);
    assert_eq!(record.outage(None, Party::Worker), None);
}

#[test]
fn the_level_of_commands_only_grows_and_is_kept() {
    let mut world = World::new();
    assert_eq!(world.ledger.command_level(), 0);
    world.done(Action::RaiseLevel { level: 2 });
    for level in [1, 2] {
        assert_eq!(world.apply(Action::RaiseLevel { level }), Outcome::NoOp);
    }
    let mut bytes = Vec::new();
    world.ledger.write_snapshot(&mut bytes).expect("written");
    let read = Ledger::read_snapshot(bytes.as_slice()).expect("read");
    assert_eq!(read.command_level(), 2);
}

#[test]
fn a_snapshot_says_for_whom_a_job_waits() {
    let mut world = World::new();
    let id = world.planned_backup();
    let task = first_task(&world, id);
    fail(
        &mut world,
        task,
        failed(Party::Store(0), ErrorCode::StorageFull),
    );
    let mut bytes = Vec::new();
    world.ledger.write_snapshot(&mut bytes).expect("written");
    let read = Ledger::read_snapshot(bytes.as_slice()).expect("read");
    let again = read.job(id).expect("a job");
    assert_eq!(again.outages(), job(&world, id).outages());
}
