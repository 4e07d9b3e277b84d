//! Daily figures, and acknowledged warnings.

use holdfast_ledger::{Action, Command, TREND_DAYS, TrendDay};
use holdfast_types::{ByteCount, Millis, Timestamp};

use crate::world::World;

fn record(day: u64, figure: u64) -> Action {
    let day = TrendDay {
        source: "app".parse().expect("a name"),
        day: Timestamp::from_millis(day * 86_400_000),
        stored: ByteCount(figure),
        full: Millis(figure),
        incremental: Millis(1),
        lag: Millis(2),
        restore_test: Millis(3),
    };
    Action::RecordTrends { days: vec![day] }
}

fn acknowledge(until: Timestamp) -> Action {
    Action::Acknowledge {
        warning: "0123456789ab".to_owned(),
        until,
    }
}

/// The commands of the fixture.
pub(crate) fn commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(record(1, 7));
    world.done(acknowledge(Timestamp::MAX));
    world.log.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn a_day_keeps_its_last_size_and_its_longest_times_for_a_quarter() {
    let mut world = World::new();
    for day in 0..100 {
        world.done(record(day, 9));
        world.done(record(day, 5));
    }
    let days: Vec<_> = world
        .ledger
        .trend(&"app".parse().expect("a name"))
        .collect();
    assert_eq!(days.len(), TREND_DAYS);
    assert_eq!(
        (days[0].day.as_millis(), days[0].stored, days[0].full),
        (9 * 86_400_000, ByteCount(5), Millis(9))
    );
}

#[test]
fn a_time_in_the_past_withdraws_an_acknowledgement() {
    let mut world = World::new();
    world.done(acknowledge(Timestamp::MAX));
    assert_eq!(world.ledger.acknowledgements().count(), 1);
    world.done(acknowledge(Timestamp::default()));
    assert_eq!(world.ledger.acknowledgements().count(), 0);
}
