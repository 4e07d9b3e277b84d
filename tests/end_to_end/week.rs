//! Compresses a week of fleet incidents into an hour. Every party suffers an outage during every
//! kind of job, while schedules run each minute. The test does not repair anything that should
//! recover by itself. At the end the cluster must be healthy, and every restorable time must match
//! the source's state at that time.
//!
//! `cargo xtask week` runs for an hour. CI runs only a few events. A seed determines the events.

mod event;
mod fleet;
mod promise;
mod source;
mod store;

use holdfast_env::Env;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::time::{Duration, Instant};

use event::{Draws, FEW, SHORTEST};
use fleet::Fleet;
use promise::check;

/// The number of times restored per source at the end.
const TIMES: usize = 30;
/// The number of times restored per source in CI.
const FEW_TIMES: usize = 3;

/// Logs events with the time since the start.
struct Log(Instant);

impl Log {
    fn tell(&self, text: &str) {
        let seconds = self.0.elapsed().as_secs();
        println!("{:3}:{:02}  {text}", seconds / 60, seconds % 60);
    }
}

/// `HOLDFAST_WEEK_MINUTES` sets the duration, and `HOLDFAST_WEEK_SEED` selects the events.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: 5 min"]
async fn a_fleet_is_well_after_a_week_of_outages_and_every_promise_is_kept() {
    let number = |name: &str| -> Option<u64> {
        let text = std::env::var(name).ok()?;
        Some(text.parse().expect("a number"))
    };
    let seed = number("HOLDFAST_WEEK_SEED").unwrap_or(1);
    let minutes = number("HOLDFAST_WEEK_MINUTES");
    let log = Log(Instant::now());
    log.tell(&format!("seed {seed}"));
    let mut fleet = Box::pin(Fleet::start(minutes.is_some())).await;
    log.tell("every source has its first backup");

    // The time of the last intervention.
    let clock = Env::system().clock;
    let mut since = clock.now();
    match minutes {
        None => {
            for event in FEW {
                since = clock.now();
                log.tell(&Box::pin(fleet.play(event, 0, SHORTEST)).await);
            }
        }
        Some(minutes) => {
            let began = Instant::now();
            let whole = Duration::from_secs(minutes * 60);
            let random = StdRng::seed_from_u64(seed);
            let mut draws = Draws::new(random, fleet.sources.len(), whole);
            while began.elapsed() < whole {
                let (event, source, time) = draws.draw();
                log.tell(&Box::pin(fleet.play(event, source, time)).await);
            }
            since = clock.now();
        }
    }
    fleet.until_healthy(since).await;
    log.tell("all is well");

    fleet.rest().await;
    let times = minutes.map_or(FEW_TIMES, |_| TIMES);
    let mut random = StdRng::seed_from_u64(seed);
    for source in &fleet.sources {
        let restored = check(&fleet, source, times, &mut random).await;
        log.tell(&format!(
            "{}: {restored} times restored exactly",
            source.name
        ));
    }
}
