//! Refreshes: when they are due, and how they leave the restore tests of release 0.6.

use holdfast_ledger::{Action, Command, RefreshChange, RestoreTestChange};
use holdfast_types::{Cadence, Fault, Millis, Refresh, ScheduleChange, ScheduleId, SourceName};

use crate::specs;
use crate::world::World;

const FULL: ScheduleId = ScheduleId(7);
const DAY: Millis = Millis(24 * 3_600_000);

fn set_refresh(world: &mut World, refresh: Refresh) {
    let mut options = world
        .ledger
        .schedule(FULL)
        .expect("a schedule")
        .template
        .options
        .clone();
    options.refresh = refresh;
    let change = Box::new(ScheduleChange {
        options: Some(options),
        ..ScheduleChange::default()
    });
    world.done(Action::AlterSchedule {
        schedule: FULL,
        change,
    });
}

fn make_refresh(mask: &str) -> Refresh {
    Refresh {
        database: "nightly".to_owned(),
        mask: mask.to_owned(),
        ..Refresh::default()
    }
}

/// Returns an upgraded cluster, whose restore test was a refresh that had failed.
fn upgrade() -> World {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 5 });
    world.done(Action::RegisterSource {
        source: specs::source("staging", &["eu"]),
    });
    let next = world.now.plus(DAY);
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(FULL.0, None, next)),
        if_not_exists: false,
    });
    set_refresh(&mut world, make_refresh("old"));
    let set = RestoreTestChange::Set {
        cadence: Cadence {
            cron: "@daily".to_owned(),
            next,
        },
        into: Some("staging".parse().expect("a name")),
    };
    let failure = RestoreTestChange::Fire {
        due: next,
        next: next.plus(DAY),
        error: Some(Fault::precondition("the mask has no rule")),
    };
    for change in [set, failure] {
        world.done(Action::RestoreTest {
            schedule: FULL,
            change,
        });
    }
    assert_eq!(world.ledger.refresh(FULL), None);
    world.done(Action::RaiseLevel { level: 6 });
    world
}

/// Returns the commands of the fixture.
pub(crate) fn commands() -> Vec<Command> {
    let mut world = upgrade();
    set_refresh(
        &mut world,
        Refresh {
            into: "staging".to_owned(),
            same_masks: true,
            ..make_refresh("new")
        },
    );
    let due = world.ledger.refresh(FULL).expect("a refresh").next_run;
    let fire = RefreshChange::Fire {
        due,
        next: due.plus(DAY),
        error: Some(Fault::not_found("no chain")),
    };
    for change in [fire, RefreshChange::RunNow] {
        world.done(Action::Refresh {
            schedule: FULL,
            change,
        });
    }
    world.log.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn a_stored_refresh_takes_its_results_and_its_server_from_the_restore_test() {
    let world = upgrade();
    let ledger = &world.ledger;
    let test = ledger.restore_test(FULL).expect("a test");
    let refresh = ledger.refresh(FULL).expect("a refresh");
    assert_eq!(refresh.next_run, test.next_run);
    assert!(refresh.last.is_some() && test.last.is_none() && test.unstarted.is_empty());
    let staging: SourceName = "staging".parse().expect("a name");
    assert_eq!(ledger.find_refreshed_source(FULL), Some(staging));
    assert_eq!(ledger.find_scratch_source(test), None);
}

#[test]
fn a_changed_refresh_is_due_again_and_a_removed_one_is_forgotten() {
    let mut world = upgrade();
    let regular = world.ledger.refresh(FULL).expect("a refresh").next_run;
    set_refresh(&mut world, make_refresh("new"));
    assert!(world.ledger.refresh(FULL).expect("a refresh").next_run < regular);
    set_refresh(&mut world, Refresh::default());
    assert_eq!(world.ledger.refresh(FULL), None);
}
