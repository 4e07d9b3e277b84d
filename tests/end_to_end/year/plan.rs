//! Orders and overlaps the events.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::time::Duration;

use super::event::{EVENTS, Event, Party};

/// How often each event is planned. The time ends before the last round does.
const ROUNDS: usize = 3;
/// The share of episodes in which a second event is drawn.
const OVERLAP_SHARE: f64 = 0.5;
/// The duration of an event that is named, and not drawn.
const NAMED_LENGTH: Duration = Duration::from_secs(10);

/// Events that overlap. The next episode begins when protection has returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Episode {
    /// The events in the order of their beginning.
    pub(super) events: Vec<Event>,
    /// The time without any event before the episode, and between the beginnings of its events.
    pub(super) pause: Duration,
    /// The least time for which the causes last, if they do not end at once.
    pub(super) length: Duration,
    /// Whether an earlier episode began with the same event.
    pub(super) is_repetition: bool,
}

impl Episode {
    pub(super) fn name(&self) -> String {
        let names: Vec<_> = self.events.iter().map(|event| event.name()).collect();
        names.join("+")
    }
}

/// Parses episodes such as `reboot,store-hangs+failover`.
pub(super) fn parse_episodes(text: &str) -> Vec<Episode> {
    let parse = |episode: &str| {
        let (names, length) = match episode.split_once(':') {
            Some((names, seconds)) => (
                names,
                Duration::from_secs(seconds.parse().expect("seconds")),
            ),
            None => (episode, NAMED_LENGTH),
        };
        Episode {
            events: names.split('+').map(Event::parse).collect(),
            pause: Duration::ZERO,
            length,
            is_repetition: false,
        }
    };
    text.split(',').map(parse).collect()
}

/// Draws rounds in which each event begins one episode. Only the first round has an upgrade.
pub(super) fn draw_episodes(seed: u64) -> Vec<Episode> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut events = EVENTS.map(|(event, ..)| event).to_vec();
    let mut episodes = Vec::new();
    for round in 0..ROUNDS {
        events.shuffle(&mut random);
        for first in &events {
            episodes.push(draw_episode(*first, round > 0, &mut random));
        }
        events.retain(|event| *event != Event::Upgrade);
    }
    episodes
}

fn draw_episode(first: Event, is_repetition: bool, random: &mut StdRng) -> Episode {
    let mut events = vec![first];
    if random.random_bool(OVERLAP_SHARE) {
        let mut candidates = EVENTS.map(|(event, ..)| event).to_vec();
        candidates.retain(|later| first.can_overlap(*later));
        events.extend(candidates.choose(random));
    }
    let longest = match first.party() {
        Some(Party::Store) => 180,
        _ => 60,
    };
    Episode {
        events,
        pause: Duration::from_secs(random.random_range(1..=10)),
        length: Duration::from_secs(random.random_range(5..=longest)),
        is_repetition,
    }
}

#[test]
fn a_seed_plans_every_event_and_some_overlaps() {
    let episodes = draw_episodes(1);
    assert_eq!(episodes, draw_episodes(1));
    assert_ne!(episodes, draw_episodes(2));
    let first_round = &episodes[..EVENTS.len()];
    for (event, ..) in EVENTS {
        assert!(first_round.iter().any(|episode| episode.events[0] == event));
    }
    assert!(first_round.iter().any(|episode| episode.events.len() > 1));
}
