//! Compresses a year of ordinary events into half an hour, and judges whether the cluster tells the
//! truth about them. `docs/internals/YEAR.md` describes the events and the figures.

mod alerts;
mod event;
mod figures;
mod isolation;
mod journal;
mod judge;
mod network;
mod nodes;
mod plan;
mod play;
mod recovery;
mod releases;
mod restores;
mod servers;
mod store;
mod world;

use std::time::Duration;

use figures::Figures;
use judge::Judge;
use plan::{Episode, draw_episodes, parse_episodes};
use releases::Releases;
use world::World;

/// The events of the gate.
const FEW_EVENTS: &str = "store-hangs,two-failovers+leader-restart";

const HALF_AN_HOUR: Duration = Duration::from_secs(30 * 60);

#[test]
fn health_and_alerts_are_true_through_a_few_events() {
    let episodes = parse_episodes(FEW_EVENTS);
    let releases = Releases::install(&episodes);
    let name = "year::health_and_alerts_are_true_through_a_few_events";
    isolation::run_in_own_network(name, || {
        let figures = run(1, &episodes, releases);
        assert!(
            figures.answers_while_unprotected > 0,
            "no coordinator was asked while a commit was overdue"
        );
    });
}

/// `HOLDFAST_YEAR_SEED` selects the events, and `HOLDFAST_YEAR_EVENTS` names them instead.
#[test]
#[ignore = "long: 30 min"]
fn health_and_alerts_are_true_through_a_year() {
    let seed = match std::env::var("HOLDFAST_YEAR_SEED") {
        Ok(text) => text.parse().expect("a number"),
        Err(_) => 1,
    };
    let episodes = match std::env::var("HOLDFAST_YEAR_EVENTS") {
        Ok(names) => parse_episodes(&names),
        Err(_) => draw_episodes(seed),
    };
    let releases = Releases::install(&episodes);
    let name = "year::health_and_alerts_are_true_through_a_year";
    isolation::run_in_own_network(name, || {
        run(seed, &episodes, releases);
    });
}

/// Plays episodes under the judge, and checks the figures. Repetitions end after half an hour.
fn run(seed: u64, episodes: &[Episode], releases: Releases) -> Figures {
    println!("seed {seed}");
    let mut world = World::start(releases);
    let judge = Judge::start(&world, seed);
    for episode in episodes {
        if episode.is_repetition && world.journal.now() > HALF_AN_HOUR {
            break;
        }
        let recovery = world.play(episode);
        let has_recovered = recovery.outcome.is_ok();
        world.journal.lock().recoveries.push(recovery);
        // Later events would be judged for this one's damage.
        if !has_recovered {
            break;
        }
    }
    drop(judge);
    let figures = Figures::count(&world.journal.lock());
    println!("{figures}");
    assert!(figures.meet_goals(), "seed {seed} misses a goal");
    world.servers.application.assert_undisturbed();
    figures
}
