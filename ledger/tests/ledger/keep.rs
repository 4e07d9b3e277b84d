//! The retention of schedules' chains: its settings, when an expiry is due, and who runs it.

use holdfast_ledger::{Action, LastExpiry, Ledger, Outcome};
use holdfast_types::{
    Calendar, CalendarChange, ErrorCode, JobId, JobSpec, Keep, KeepChange, Millis, RequestKey,
    RunResult, ScheduleChange, ScheduleId, ScheduleVerb, Target, Timestamp,
};

use crate::specs;
use crate::world::World;

const FULL: ScheduleId = ScheduleId(7);
const INCREMENTAL: ScheduleId = ScheduleId(8);
const HOUR: u64 = 3_600_000;

fn keep(schedule: ScheduleId, hours: Option<u64>, fulls: Option<u32>) -> Action {
    Action::KeepChains {
        schedule,
        change: KeepChange {
            calendar: CalendarChange::default(),
            age: hours.map(|hours| Millis(hours * HOUR)),
            fulls,
        },
    }
}

/// Builds a retention action for the fuzzer.
pub(crate) fn drawn(ledger: &Ledger, schedule: ScheduleId, next: Timestamp, b: u16) -> Action {
    if b.is_multiple_of(2) {
        let hours = (b.is_multiple_of(3)).then_some(u64::from(b / 6 % 3));
        let fulls = (b.is_multiple_of(4)).then_some(u32::from(b / 8 % 3));
        return keep(schedule, hours, fulls);
    }
    let due = ledger
        .keeps()
        .find_map(|keep| Some((keep.schedule, keep.due?)));
    let (schedule, due) = due.unwrap_or((schedule, next));
    Action::ExpiryBegun {
        schedule,
        due,
        result: LastExpiry::Nothing,
    }
}

/// Sometimes gives an expiry a schedule's request key, which may repeat an earlier one.
pub(crate) fn give_key(action: &mut Action, a: u16, b: u16) {
    if let (Action::SubmitJob { request, .. }, true) = (action, a.is_multiple_of(2)) {
        let due = Timestamp::from_millis(u64::from(b % 4));
        *request = Some(RequestKey::of_expiry(ScheduleId(u64::from(a % 4)), due));
    }
}

fn create(world: &mut World, full: u64, incremental: Option<u64>) {
    let next = world.now;
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(full, incremental, next)),
        if_not_exists: false,
    });
}

fn pair() -> World {
    let mut world = World::new();
    world.now = Timestamp::from_millis(1_000 * HOUR);
    create(&mut world, FULL.0, Some(INCREMENTAL.0));
    world
}

fn due(world: &World) -> Option<Timestamp> {
    world.ledger.keep(FULL).expect("something is said").due
}

/// Completes a full as the schedule's due run.
fn run_full(world: &mut World, second: u64) {
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu", "us"], second)));
    let record = world.ledger.schedule(FULL).expect("a schedule");
    let due = record.next_run.expect("it runs");
    world.done(Action::FireSchedule {
        schedule: FULL,
        due,
        next: world.now.plus(Millis(HOUR)),
        result: Box::new(RunResult::Job(job)),
        opened_by: None,
    });
    world.run_to_end();
}

#[test]
fn what_is_said_is_that_of_the_pair_and_goes_with_it() {
    let mut world = pair();
    assert_eq!(world.ledger.keep(FULL), None);
    world.done(keep(INCREMENTAL, Some(30), None));
    world.done(keep(FULL, None, Some(8)));
    let expected = Keep {
        calendar: Calendar::default(),
        age: Some(Millis(30 * HOUR)),
        fulls: Some(8),
    };
    for half in [FULL, INCREMENTAL] {
        assert_eq!(world.ledger.keep(half).expect("said").keep, expected);
    }
    assert_eq!(world.apply(keep(FULL, None, Some(8))), Outcome::NoOp);
    world.done(keep(FULL, Some(0), Some(0)));
    assert_eq!(world.ledger.keep(INCREMENTAL), None);

    world.done(keep(FULL, None, Some(8)));
    world.done(Action::ControlSchedule {
        schedule: FULL,
        verb: ScheduleVerb::Drop,
    });
    assert_eq!(world.ledger.keeps().count(), 0);
    let fault = world.refused(keep(FULL, None, Some(8)));
    assert_eq!(fault.code, ErrorCode::NotFound);
}

#[test]
fn a_success_makes_it_due_and_each_time_is_told_once() {
    let mut world = pair();
    run_full(&mut world, 100);
    world.done(keep(FULL, Some(1), None));
    assert_eq!(
        due(&world),
        None,
        "a slip can be put right until the next run"
    );
    run_full(&mut world, 200);
    let since = due(&world).expect("it is due");
    let told = Action::ExpiryBegun {
        schedule: FULL,
        due: since,
        result: LastExpiry::Job(JobId(5)),
    };
    world.done(told.clone());
    assert_eq!(due(&world), None);
    assert_eq!(world.refused(told).code, ErrorCode::FailedPrecondition);
    run_full(&mut world, 300);
    assert!(due(&world).expect("it is due again") > since);
    // A changed retention also waits for the next successful run.
    world.done(keep(FULL, Some(2), None));
    assert_eq!(due(&world), None);
}

#[test]
fn schedules_remove_chains_of_a_collection_one_after_the_other() {
    let mut world = pair();
    let mut expiry = |schedule, chain| {
        let mut action = world.submission(specs::expire(&[chain]));
        if let Action::SubmitJob { request, .. } = &mut action {
            *request = Some(RequestKey::of_expiry(schedule, Timestamp::from_millis(1)));
        }
        world.apply(action)
    };
    let Outcome::Job { job, existed } = expiry(FULL, "one") else {
        panic!("accepted");
    };
    assert!(!existed);
    let again = expiry(FULL, "one");
    assert_eq!(again, Outcome::Job { job, existed: true });
    let Outcome::Refused(fault) = expiry(ScheduleId(9), "two") else {
        panic!("one is under way");
    };
    assert_eq!(fault.code, ErrorCode::FailedPrecondition);
    assert!(fault.message.contains(&format!("job {job}")), "{fault}");
    // A scheduled expiry does not block a manual one.
    let by_hand = world.submission(specs::expire(&["two"]));
    assert!(matches!(world.apply(by_hand), Outcome::Job { .. }));
    world.run_to_end();
    let mut next = world.submission(specs::expire(&["three"]));
    if let Action::SubmitJob { request, .. } = &mut next {
        *request = Some(RequestKey::of_expiry(
            ScheduleId(9),
            Timestamp::from_millis(1),
        ));
    }
    assert!(matches!(world.apply(next), Outcome::Job { .. }));
}

#[test]
fn who_keeps_the_same_longest_decides() {
    let mut world = pair();
    create(&mut world, 9, None);
    let common = |world: &World| {
        let record = world.ledger.schedule(FULL).expect("a schedule");
        world.ledger.common_keep(record)
    };
    world.done(keep(FULL, Some(30), None));
    assert_eq!(common(&world), Err(ScheduleId(9)), "it keeps all for ever");
    world.done(keep(ScheduleId(9), Some(50), Some(3)));
    let both = Keep {
        calendar: Calendar::default(),
        age: Some(Millis(50 * HOUR)),
        fulls: Some(3),
    };
    assert_eq!(common(&world), Ok(both));
    // A schedule with another collection does not count.
    world.done(Action::AlterSchedule {
        schedule: ScheduleId(9),
        change: Box::new(ScheduleChange {
            collection: Some(("file:///elsewhere".to_owned(), Default::default())),
            ..ScheduleChange::default()
        }),
    });
    assert_eq!(common(&world).map(|keep| keep.fulls), Ok(None));
    let tables = |names: &[&str]| {
        let names = names.iter().map(|name| name.parse().expect("a table"));
        Target::Tables(names.collect()).normal()
    };
    assert_eq!(tables(&["a.b", "a.c"]), tables(&["a.c", "a.b"]));
}
