//! Chooses the next coordinator to try.

use std::time::Duration;

use crate::bounds::{FIRST_RECONNECT_BACKOFF, MAX_RECONNECT_BACKOFF, REDIRECTS};
use crate::config::is_address;

/// The maximum number of coordinators to remember. A cluster has three or five.
const MAX_COORDINATORS: usize = 32;

/// Decides where to look for the leader. It is pure, and the caller connects and waits.
#[derive(Debug)]
pub(crate) struct LeaderFinder {
    configured: Vec<String>,
    learned: Vec<String>,
    /// The leader's address according to the last redirect.
    hint: Option<String>,
    redirects: u32,
    /// The index into the list of all addresses.
    next: usize,
    /// Addresses tried since the last pause.
    tried: usize,
    /// The number of unsuccessful rounds.
    rounds: u32,
}

/// The next step in finding the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NextTry {
    /// Connect to this address.
    Address(String),
    /// Wait this long, then ask again.
    Pause(Duration),
}

impl LeaderFinder {
    /// Creates a finder that starts at a random configured coordinator, so that workers do not all
    /// ask the same one.
    pub(crate) fn new(configured: Vec<String>, random: u64) -> Self {
        let count = configured.len().max(1) as u64;
        Self {
            configured,
            learned: Vec::new(),
            hint: None,
            redirects: 0,
            next: usize::try_from(random % count).unwrap_or(0),
            tried: 0,
            rounds: 0,
        }
    }

    fn addresses(&self) -> Vec<&String> {
        let mut addresses = Vec::new();
        for address in self.configured.iter().chain(&self.learned) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Returns the next step. `random` adds jitter to a pause.
    pub(crate) fn next(&mut self, random: u64) -> NextTry {
        if let Some(hint) = self.hint.take() {
            return NextTry::Address(hint);
        }
        let addresses = self.addresses();
        let count = addresses.len().max(1);
        if self.tried >= count {
            let pause = pause(self.rounds, random);
            self.tried = 0;
            self.redirects = 0;
            self.rounds = self.rounds.saturating_add(1);
            return NextTry::Pause(pause);
        }
        let chosen = addresses.get(self.next % count).map(ToString::to_string);
        self.tried += 1;
        self.next = self.next.wrapping_add(1);
        // `WorkerConfig::check` guarantees that the list is not empty.
        NextTry::Address(chosen.unwrap_or_default())
    }

    /// Records that a coordinator is not the leader, and which one may be.
    pub(crate) fn redirected(&mut self, leader: &str, coordinators: &[String]) {
        self.learn(coordinators);
        if is_address(leader) && self.redirects < REDIRECTS {
            self.redirects += 1;
            self.hint = Some(leader.to_owned());
        }
    }

    /// Records that a leader has accepted the worker.
    pub(crate) fn welcomed(&mut self, coordinators: &[String]) {
        self.learn(coordinators);
    }

    /// Records that the stream to the leader ended after `lasted`. The next attempt is immediate,
    /// unless the stream was short-lived.
    pub(crate) fn lost(&mut self, lasted: Duration) {
        if lasted >= MAX_RECONNECT_BACKOFF {
            self.redirects = 0;
            self.tried = 0;
            self.rounds = 0;
        }
    }

    fn learn(&mut self, coordinators: &[String]) {
        let legal: Vec<String> = coordinators
            .iter()
            .filter(|address| is_address(address))
            .take(MAX_COORDINATORS)
            .cloned()
            .collect();
        if !legal.is_empty() {
            self.learned = legal;
        }
    }
}

/// Returns a backoff between half and all of a duration that doubles with every round.
fn pause(rounds: u32, random: u64) -> Duration {
    let whole = FIRST_RECONNECT_BACKOFF
        .saturating_mul(1 << rounds.min(8))
        .min(MAX_RECONNECT_BACKOFF);
    let half = whole / 2;
    let span = u64::try_from(half.as_micros())
        .unwrap_or(u64::MAX)
        .saturating_add(1);
    half + Duration::from_micros(random % span)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn finder(names: &[&str]) -> LeaderFinder {
        LeaderFinder::new(names.iter().map(ToString::to_string).collect(), 0)
    }

    fn address(finder: &mut LeaderFinder) -> String {
        match finder.next(0) {
            NextTry::Address(address) => address,
            NextTry::Pause(pause) => panic!("a pause of {pause:?}"),
        }
    }

    #[test]
    fn every_coordinator_is_tried_once_between_two_pauses() {
        let mut finder = finder(&["a:1", "b:1", "c:1"]);
        for round in 0..5 {
            let tried: BTreeSet<String> = (0..3).map(|_| address(&mut finder)).collect();
            assert_eq!(tried.len(), 3, "round {round}");
            assert!(matches!(finder.next(0), NextTry::Pause(_)));
        }
    }

    #[test]
    fn pauses_start_short_and_stay_bounded() {
        for random in [0, 1, u64::MAX, 1 << 40] {
            assert!(pause(0, random) <= Duration::from_millis(500));
            assert!(pause(0, random) >= FIRST_RECONNECT_BACKOFF / 2);
            for rounds in [1, 7, 100, u32::MAX] {
                assert!(pause(rounds, random) <= MAX_RECONNECT_BACKOFF);
            }
        }
        assert_ne!(pause(3, 17), pause(3, 170_000), "jitter");
    }

    #[test]
    fn a_redirect_is_followed_but_not_for_ever() {
        let mut finder = finder(&["a:1", "b:1"]);
        let mut pauses = 0;
        for _ in 0..100 {
            match finder.next(0) {
                NextTry::Address(address) => {
                    let other = if address == "a:1" { "b:1" } else { "a:1" };
                    finder.redirected(other, &[]);
                }
                NextTry::Pause(_) => pauses += 1,
            }
        }
        assert!(
            pauses >= 10,
            "two coordinators that name each other: {pauses} pauses"
        );
    }

    #[test]
    fn a_leader_that_drops_every_stream_is_not_asked_without_pause() {
        let mut finder = finder(&["a:1", "b:1", "c:1"]);
        let mut pauses = 0;
        for _ in 0..100 {
            match finder.next(0) {
                NextTry::Address(_) => {
                    finder.welcomed(&[]);
                    finder.lost(Duration::from_millis(10));
                }
                NextTry::Pause(_) => pauses += 1,
            }
        }
        assert!(pauses >= 24, "{pauses} pauses");
        for _ in 0..100 {
            assert!(matches!(finder.next(0), NextTry::Address(_)));
            finder.lost(Duration::from_secs(60));
        }
    }

    #[test]
    fn what_the_leader_tells_is_learned_and_what_was_configured_stays() {
        let mut finder = finder(&["a:1"]);
        assert_eq!(address(&mut finder), "a:1");
        finder.redirected("nonsense", &["b:1".to_owned(), "c:1".to_owned()]);
        let rest: BTreeSet<String> = (0..2).map(|_| address(&mut finder)).collect();
        assert_eq!(rest, BTreeSet::from(["b:1".to_owned(), "c:1".to_owned()]));
        finder.welcomed(&["garbage".to_owned()]);
        finder.lost(Duration::from_secs(60));
        let all: BTreeSet<String> = (0..3).map(|_| address(&mut finder)).collect();
        assert_eq!(all.len(), 3);
    }
}
