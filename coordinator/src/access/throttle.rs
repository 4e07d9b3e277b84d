//! Slows password guessing down.
//!
//! After a few wrong passwords, the attempts for one user from one host get their answers in
//! turns. So do all attempts from a host with many failures, except for users who have logged in
//! from there. A right password waits for its turn too, or a quick answer would give it away.
//! Nothing counts against a user alone, so guessing from one host never locks out another.

use holdfast_types::Digest;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Failures for one user from one host before attempts take turns.
const FREE_PER_USER: u32 = 3;
/// Failures from one host before attempts take turns.
const FREE_PER_HOST: u32 = 20;
/// The time between two turns. It doubles with each failure, up to [`LONGEST_TURN`].
const FIRST_TURN: Duration = Duration::from_millis(500);
const LONGEST_TURN: Duration = Duration::from_secs(4);
/// An attempt whose turn is further away is refused.
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// Failures are forgotten after this long without a new failure.
const FORGET_AFTER: Duration = Duration::from_secs(15 * 60);
/// The maximum number of records. A further record replaces the least recently used.
const MAX_RECORDS: usize = 8_192;

/// A host, and the digest of a user's name if the record is about one user.
type ThrottleKey = (String, Option<Digest>);

#[derive(Debug, Clone, Copy, Default)]
struct FailureRecord {
    failures: u32,
    next_turn: Duration,
    used: Duration,
    has_logged_in: bool,
}

/// Recent failures. All times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Throttle(BTreeMap<ThrottleKey, FailureRecord>);

impl Throttle {
    /// How long an attempt would wait for its turn. `None` means that it is refused.
    pub(super) fn wait(&self, user: &str, host: &str, now: Duration) -> Option<Duration> {
        let [of_user, of_host] = keys(user, host).map(|key| self.get(&key, now));
        let turn = if of_user.has_logged_in {
            of_user.next_turn
        } else {
            of_user.next_turn.max(of_host.next_turn)
        };
        Some(turn.saturating_sub(now)).filter(|wait| *wait <= LONGEST_WAIT)
    }

    /// Takes the next turn for an attempt, and returns how long its answer must wait.
    pub(super) fn take_turn(
        &mut self,
        user: &str,
        host: &str,
        is_right: bool,
        now: Duration,
    ) -> Option<Duration> {
        let wait = self.wait(user, host, now)?;
        let [of_user, of_host] = keys(user, host);
        if is_right {
            let record = self.touch(of_user, now);
            (record.failures, record.has_logged_in) = (0, true);
            return Some(wait);
        }
        for (key, free) in [(of_user, FREE_PER_USER), (of_host, FREE_PER_HOST)] {
            let record = self.touch(key, now);
            record.failures = record.failures.saturating_add(1);
            if let Some(doublings) = record.failures.checked_sub(free) {
                let turn = FIRST_TURN.saturating_mul(2u32.saturating_pow(doublings));
                record.next_turn = record.next_turn.max(now + wait + turn.min(LONGEST_TURN));
            }
        }
        Some(wait)
    }

    fn get(&self, key: &ThrottleKey, now: Duration) -> FailureRecord {
        let mut record = self.0.get(key).copied().unwrap_or_default();
        if now.saturating_sub(record.used) > FORGET_AFTER {
            record.failures = 0;
        }
        record
    }

    fn touch(&mut self, key: ThrottleKey, now: Duration) -> &mut FailureRecord {
        let current = self.get(&key, now);
        if self.0.len() >= MAX_RECORDS && !self.0.contains_key(&key) {
            let records = self.0.iter();
            let oldest = records.min_by_key(|(_, record)| (record.has_logged_in, record.used));
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.0.remove(&oldest);
            }
        }
        let record = self.0.entry(key).or_default();
        *record = FailureRecord {
            used: now,
            ..current
        };
        record
    }
}

fn keys(user: &str, host: &str) -> [ThrottleKey; 2] {
    let host = network(host);
    let user = Digest::of(user.as_bytes());
    [(host.clone(), Some(user)), (host, None)]
}

/// Returns what counts as one client address. One machine can have a whole /64 of IPv6 addresses.
pub(super) fn network(host: &str) -> String {
    match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(IpAddr::V6(ip)) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).to_string(),
        _ => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);
    const AT_ONCE: Option<Duration> = Some(Duration::ZERO);

    /// How many of 1000 simultaneous wrong guesses get an answer.
    fn flood(throttle: &mut Throttle, who: impl Fn(u32) -> (String, String)) -> usize {
        let answers = (0..1000).map(who);
        answers
            .filter_map(|(user, host)| throttle.take_turn(&user, &host, false, NOW))
            .count()
    }

    #[test]
    fn guesses_take_turns_and_a_right_one_is_no_quicker() {
        let mut throttle = Throttle::default();
        assert_eq!(flood(&mut throttle, |_| ("ann".into(), "a".into())), 6);
        assert_eq!(throttle.take_turn("ann", "a", true, NOW), None);
        let later = NOW + LONGEST_TURN;
        let wait = throttle.wait("ann", "a", later);
        assert!(wait.is_some_and(|wait| wait > Duration::ZERO));
        assert_eq!(throttle.take_turn("ann", "a", true, later), wait);
    }

    #[test]
    fn the_real_user_is_not_locked_out() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.take_turn("bob", "a", true, NOW), AT_ONCE);
        flood(&mut throttle, |_| ("ann".into(), "a".into()));
        assert_eq!(throttle.take_turn("ann", "b", true, NOW), AT_ONCE);
        assert!(flood(&mut throttle, |n| (format!("user{n}"), "a".into())) < 25);
        assert_eq!(throttle.take_turn("cid", "a", true, NOW), None);
        assert_eq!(throttle.take_turn("bob", "a", true, NOW), AT_ONCE);
    }

    #[test]
    fn an_ipv6_network_counts_as_one_host() {
        let who = |n| ("ann".to_owned(), format!("2001:db8::{n:x}"));
        assert_eq!(flood(&mut Throttle::default(), who), 6);
    }

    #[test]
    fn failures_are_forgotten_and_memory_is_bounded() {
        let mut throttle = Throttle::default();
        flood(&mut throttle, |_| ("ann".into(), "a".into()));
        let later = NOW + 2 * FORGET_AFTER;
        for _ in 0..FREE_PER_USER {
            assert_eq!(throttle.take_turn("ann", "a", false, later), AT_ONCE);
        }
        for host in 0..MAX_RECORDS / 2 + 10 {
            throttle.take_turn("ann", &host.to_string(), false, later);
        }
        assert_eq!(throttle.0.len(), MAX_RECORDS);
    }
}
