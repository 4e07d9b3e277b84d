//! Gives the source of a script a replica to read from.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::script::{Event, ReplicaEvent, Script, Step};

/// Most events leave the replica usable, because Holdfast avoids a failed one for a while.
const EVENTS: [(ReplicaEvent, u32); 5] = [
    (ReplicaEvent::Follow, 3),
    (ReplicaEvent::Lag, 6),
    (ReplicaEvent::Stall, 1),
    (ReplicaEvent::Crash, 1),
    (ReplicaEvent::Promote, 1),
];

/// Starts with a replica that lags. Adds an event after each job, or during it if the script does not wait.
pub(super) fn add_events(script: &Script, seed: u64) -> Script {
    let mut random = StdRng::seed_from_u64(seed);
    let mut steps = vec![Step::Event(Event::Replica(ReplicaEvent::Lag))];
    for step in &script.steps {
        steps.push(step.clone());
        if matches!(step, Step::Run(..) | Step::Start(..))
            && let Ok((event, _)) = EVENTS.choose_weighted(&mut random, |(_, weight)| *weight)
        {
            steps.push(Step::Event(Event::Replica(*event)));
        }
    }
    let mut script = script.with_steps(steps);
    // The primary serves all small tables.
    script.setup.small_bytes = Some("0".to_owned());
    script
}
