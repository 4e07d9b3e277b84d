//! Decides which chains of a collection expire, as a pure function of their facts and the rule.
//!
//! A chain is compared only with its own lineage: the same target of the same source and cluster.
//! The newest restorable chain of each lineage is always kept, regardless of the rule.
//! [`super::proof`] then keeps each chain that no other replaces.

use holdfast_types::{Digest, Fault, Timestamp};
use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::calendar::{self, Periods};
use super::rule::ExpiryRule;

/// The known facts about a chain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChainFacts {
    /// The directory of its full. A greater directory means a newer chain.
    pub(crate) full: String,
    /// The end of its last layer.
    pub(crate) end: Timestamp,
    /// The time that the chain's collected log reaches, if the chain has a log.
    pub(crate) log_until: Option<Timestamp>,
    /// The lineage, which identifies the chain's content. `None` if this cluster cannot determine
    /// the lineage.
    pub(crate) lineage: Option<Digest>,
    /// The periods in which its full ended.
    pub(crate) periods: Periods,
    /// The reason for which it is pinned.
    pub(crate) pin: Option<String>,
    /// Whether the chain has a log or incrementals. Always false unless the rule sheds them.
    pub(crate) can_shed: bool,
    /// Whether the chain's full is restorable according to its manifest.
    pub(crate) is_restorable: bool,
    /// Whether its full is missing, so that only incrementals or a log are left.
    pub(crate) is_remains: bool,
    /// Whether it is marked as expired, and may be partly removed.
    pub(crate) is_marked: bool,
    /// A description of what uses it, if anything.
    pub(crate) used: Option<String>,
    /// The time until which its objects are locked.
    pub(crate) locked_until: Option<Timestamp>,
    /// A description of any other obstacle to its removal.
    pub(crate) obstacle: Option<String>,
}

impl ChainFacts {
    /// Orders chains by their newest rows, because an older full may be the one that is still
    /// extended. The newest is the greatest.
    pub(crate) fn age_order(&self, other: &Self) -> Ordering {
        (self.reach(), &self.full).cmp(&(other.reach(), &other.full))
    }

    /// Returns the last time that it can restore.
    fn reach(&self) -> Timestamp {
        self.log_until.map_or(self.end, |until| until.max(self.end))
    }
}

/// The decision for one chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The chain expires.
    Expires,
    /// The chain was marked earlier, and its remains are removed.
    IsFinished,
    /// The chain's full is missing, and the rest is removed.
    IsRemains,
    /// The chain is removed because the request names it, although no other chain replaces it. The
    /// value says why the chain would otherwise be kept.
    IsLast(KeepReason),
    /// Only these rules of the calendar keep the chain, so it loses its log and incrementals.
    Sheds(String),
    /// The chain is kept.
    Stays(KeepReason),
}

/// The reason why a chain is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeepReason {
    /// The chain is the newest that is restorable.
    Newest,
    /// No newer chain backs up these objects.
    LastOf(String),
    /// The newer chain that would replace it has this damage.
    NewerIsDamaged(Fault),
    /// The chain ends at or after the instant from which everything must stay restorable.
    Within(Timestamp),
    /// The chain's full is among the fulls that are kept.
    Counted(u32),
    /// The chain is pinned for this reason.
    Pinned(String),
    /// These rules of the calendar keep it.
    Calendar(String),
    /// The chain is in use.
    Used(String),
    /// The chain's objects are locked.
    Locked(Timestamp),
    /// The chain's content is unknown to this cluster, so the chain may be the last backup of that
    /// content.
    Unknown,
    /// Another obstacle.
    Obstacle(String),
}

impl Decision {
    /// Returns whether the chain is to be removed.
    pub(crate) fn goes(&self) -> bool {
        !matches!(self, Self::Stays(_) | Self::Sheds(_))
    }

    pub(crate) fn sheds(&self) -> bool {
        matches!(self, Self::Sheds(_))
    }

    /// Returns whether any object is to be removed.
    pub(crate) fn needs_job(&self) -> bool {
        self.goes() || self.sheds()
    }

    /// Describes the decision. Returns an empty string for a chain that expires by the rule.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Expires => String::new(),
            Self::IsFinished => "it expired earlier, but was not fully removed".to_owned(),
            Self::IsRemains => {
                "its full backup is missing, so the rest cannot be restored".to_owned()
            }
            Self::IsLast(KeepReason::Newest) => {
                "it is the newest restorable chain of its data".to_owned()
            }
            Self::Sheds(rules) => format!("only its full is kept, as {rules}"),
            Self::IsLast(why) | Self::Stays(why) => why.describe(),
        }
    }
}

impl KeepReason {
    fn describe(&self) -> String {
        match self {
            Self::Newest => "it is the newest restorable chain".to_owned(),
            Self::LastOf(objects) => format!("it is the last backup of {objects}"),
            Self::NewerIsDamaged(damage) => damage.message.clone(),
            Self::Within(before) => format!("it ends at or after {before}"),
            Self::Counted(keep) => format!("it is among the last {keep} fulls"),
            Self::Pinned(reason) => format!("it is pinned: {reason}"),
            Self::Calendar(rules) => format!("it is kept as {rules}"),
            Self::Used(text) | Self::Obstacle(text) => text.clone(),
            Self::Locked(until) => format!("its objects are locked until {until}"),
            Self::Unknown => {
                let why = "another cluster wrote it, and it is encrypted or damaged";
                format!("{why}, so its contents are unknown")
            }
        }
    }
}

/// Returns a decision for every chain, in the given order.
pub(crate) fn decide<'a>(
    chains: &'a [ChainFacts],
    rule: ExpiryRule,
    now: Timestamp,
) -> Vec<Decision> {
    // A marked chain no longer counts as a backup.
    let mut whole: BTreeMap<Digest, Vec<&ChainFacts>> = BTreeMap::new();
    for chain in chains
        .iter()
        .filter(|chain| !chain.is_marked && chain.is_restorable)
    {
        if let Some(lineage) = &chain.lineage {
            whole.entry(*lineage).or_default().push(chain);
        }
    }
    let choose = |chains: &Vec<&'a ChainFacts>| {
        calendar::choose(
            chains
                .iter()
                .map(|chain| (chain.full.as_str(), &chain.periods)),
            rule.calendar,
        )
    };
    let by_calendar: BTreeMap<_, _> = whole.values().flat_map(choose).collect();
    let decision = |chain: &ChainFacts| {
        if chain.is_marked {
            return match (&chain.used, &chain.obstacle) {
                (Some(who), _) => Decision::Stays(KeepReason::Used(who.clone())),
                (None, Some(what)) => Decision::Stays(KeepReason::Obstacle(what.clone())),
                (None, None) => Decision::IsFinished,
            };
        }
        if chain.is_remains && chain.lineage.is_none() {
            // The full may yet come back from a copy, so the rest stays as long as the rule would keep it.
            let others: Vec<&ChainFacts> = whole.values().flatten().copied().collect();
            let reason = why_wanted(chain, &others, rule).or(find_obstacle(chain, now));
            return reason.map_or(Decision::IsRemains, Decision::Stays);
        }
        let Some(lineage) = &chain.lineage else {
            return Decision::Stays(KeepReason::Unknown);
        };
        let others = whole.get(lineage).map_or(&[][..], Vec::as_slice);
        if let Some(why) = why_wanted(chain, others, rule) {
            return Decision::Stays(why);
        }
        match (
            by_calendar.get(chain.full.as_str()),
            find_obstacle(chain, now),
        ) {
            (Some(rules), None) if chain.can_shed => Decision::Sheds(rules.clone()),
            (Some(rules), _) => Decision::Stays(KeepReason::Calendar(rules.clone())),
            (None, Some(why)) => Decision::Stays(why),
            (None, None) => Decision::Expires,
        }
    };
    chains.iter().map(decision).collect()
}

/// Returns the place of a chain that the user has named for removal. No rule keeps it.
///
/// # Errors
/// `NotFound` if there is no such chain, and `FailedPrecondition` if it cannot be removed.
pub(crate) fn find_named(
    chains: &[ChainFacts],
    full: &str,
    now: Timestamp,
) -> Result<usize, Fault> {
    let Some((place, chain)) = chains
        .iter()
        .enumerate()
        .find(|(_, chain)| chain.full == full)
    else {
        let message = format!("there is no chain \"{}\"", full.escape_debug());
        return Err(
            Fault::not_found(message).hint("name a chain that `holdfast backups list` shows")
        );
    };
    if let Some(why) = chain
        .pin
        .clone()
        .map(KeepReason::Pinned)
        .or(find_obstacle(chain, now))
    {
        let hint = if chain.pin.is_some() {
            "unpin it first"
        } else {
            "try again when that no longer holds"
        };
        return Err(Fault::precondition(format!(
            "the chain {full} cannot be removed: {}",
            why.describe()
        ))
        .hint(hint));
    }
    Ok(place)
}

/// Limits the removals to the first `max_chains` chains, and leaves the others for the next expiry.
pub(crate) fn limit(decisions: &mut [Decision], max_chains: usize) {
    let too_many = decisions
        .iter_mut()
        .filter(|decision| decision.needs_job())
        .skip(max_chains);
    for decision in too_many {
        let what = format!("one expiry removes at most {max_chains} chains: run it again");
        *decision = Decision::Stays(KeepReason::Obstacle(what));
    }
}

/// Returns why all of a chain is to be kept, given the restorable chains of its lineage.
fn why_wanted(chain: &ChainFacts, others: &[&ChainFacts], rule: ExpiryRule) -> Option<KeepReason> {
    if let Some(reason) = &chain.pin {
        return Some(KeepReason::Pinned(reason.clone()));
    }
    let newest = others.iter().max_by(|one, other| one.age_order(other));
    // A chain's last incremental ends after the next full, but only that full's chain grows.
    let last_full = others.iter().map(|other| &other.full).max();
    if newest.is_none_or(|newest| newest.full == chain.full) || last_full == Some(&chain.full) {
        return Some(KeepReason::Newest);
    }
    if let Some(before) = rule.before.filter(|before| chain.reach() >= *before) {
        return Some(KeepReason::Within(before));
    }
    let newer = others.iter().filter(|other| other.full > chain.full);
    let newer = u32::try_from(newer.count()).unwrap_or(u32::MAX);
    rule.keep_fulls
        .filter(|keep| newer < *keep)
        .map(KeepReason::Counted)
}

/// Returns why nothing of a chain can be removed now.
fn find_obstacle(chain: &ChainFacts, now: Timestamp) -> Option<KeepReason> {
    if let Some(who) = &chain.used {
        return Some(KeepReason::Used(who.clone()));
    }
    if let Some(what) = &chain.obstacle {
        return Some(KeepReason::Obstacle(what.clone()));
    }
    chain
        .locked_until
        .filter(|until| *until > now)
        .map(KeepReason::Locked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Calendar;
    use proptest::prelude::*;

    const DAY: u64 = 24 * 3600 * 1000;

    fn day(number: u64) -> Timestamp {
        Timestamp::from_millis(number * DAY)
    }

    /// Returns a chain whose full is on day `start` and whose last layer is on day `end`.
    fn chain(start: u64, end: u64) -> ChainFacts {
        ChainFacts {
            is_remains: false,
            periods: Periods::default(),
            pin: None,
            can_shed: false,
            full: format!("{start:05}"),
            end: day(end),
            log_until: None,
            lineage: Some(Digest::of(b"shop")),
            is_restorable: true,
            is_marked: false,
            used: None,
            locked_until: None,
            obstacle: None,
        }
    }

    fn older_than(number: u64) -> ExpiryRule {
        ExpiryRule {
            calendar: Calendar::default(),
            before: Some(day(number)),
            keep_fulls: None,
        }
    }

    fn reasons(chains: &[ChainFacts], rule: ExpiryRule) -> Vec<String> {
        let decisions = decide(chains, rule, day(100));
        let show = |decision: Decision| {
            if decision.goes() {
                "goes".to_owned()
            } else {
                decision.reason()
            }
        };
        decisions.into_iter().map(show).collect()
    }

    #[test]
    fn a_chain_stays_while_its_log_reaches_the_cutoff() {
        let followed = ChainFacts {
            log_until: Some(day(20)),
            ..chain(10, 10)
        };
        let chains = [followed, chain(20, 20)];
        let beyond = "it ends at or after 1970-01-16T00:00:00Z";
        assert_eq!(reasons(&chains, older_than(15))[0], beyond);
        assert_eq!(reasons(&chains, older_than(21))[0], "goes");
    }

    #[test]
    fn the_last_incremental_of_a_chain_does_not_make_the_next_chain_expire() {
        let newest = "it is the newest restorable chain";
        let mut chains = [chain(10, 21), chain(20, 20)];
        assert_eq!(reasons(&chains, older_than(90)), [newest, newest]);
        chains[1].log_until = Some(day(22));
        assert_eq!(reasons(&chains, older_than(90)), ["goes", newest]);
    }

    #[test]
    fn a_chain_goes_when_all_that_it_can_restore_is_old_enough() {
        let chains = [chain(1, 10), chain(10, 20), chain(20, 30), chain(30, 40)];
        let newest = "it is the newest restorable chain";
        let beyond = "it ends at or after 1970-01-21T00:00:00Z";
        assert_eq!(
            reasons(&chains, older_than(20)),
            ["goes", beyond, beyond, newest]
        );
        // The cutoff falls within the second chain, which is kept whole.
        assert_eq!(
            reasons(&chains, older_than(15))[..2],
            ["goes", "it ends at or after 1970-01-16T00:00:00Z"]
        );
        assert_eq!(
            reasons(&chains, older_than(90)),
            ["goes", "goes", "goes", newest]
        );
    }

    #[test]
    fn only_so_many_go_at_once() {
        let chains = [chain(1, 1), chain(2, 2), chain(3, 3), chain(4, 4)];
        let mut decisions = decide(&chains, older_than(90), day(100));
        limit(&mut decisions, 2);
        assert!(decisions[0].goes() && decisions[1].goes());
        assert_eq!(
            decisions[2].reason(),
            "one expiry removes at most 2 chains: run it again"
        );
        assert_eq!(decisions[3], Decision::Stays(KeepReason::Newest));
    }

    #[test]
    fn both_rules_must_allow_it() {
        let chains = [chain(1, 1), chain(2, 2), chain(3, 3), chain(4, 4)];
        let rule = |before: Option<u64>, keep| ExpiryRule {
            calendar: Calendar::default(),
            before: before.map(day),
            keep_fulls: Some(keep),
        };
        let counted = "it is among the last 3 fulls";
        let newest = "it is the newest restorable chain";
        assert_eq!(
            reasons(&chains, rule(None, 3)),
            ["goes", counted, counted, newest]
        );
        assert_eq!(
            reasons(&chains, rule(Some(90), 3)),
            ["goes", counted, counted, newest]
        );
        let beyond = "it ends at or after 1970-01-02T00:00:00Z";
        assert_eq!(
            reasons(&chains, rule(Some(1), 1)),
            [beyond, beyond, beyond, newest]
        );
    }

    #[test]
    fn what_cannot_be_restored_saves_no_other() {
        let damaged = ChainFacts {
            is_restorable: false,
            ..chain(4, 4)
        };
        let marked = ChainFacts {
            is_marked: true,
            ..chain(5, 5)
        };
        let chains = [chain(1, 1), chain(2, 2), damaged, marked];
        assert_eq!(
            reasons(&chains, older_than(90)),
            ["goes", "it is the newest restorable chain", "goes", "goes"]
        );
        let decisions = decide(&chains, older_than(90), day(100));
        assert_eq!(decisions[3], Decision::IsFinished);
        // If all chains are damaged, none is removed, because some data may be salvageable.
        let damaged = ChainFacts {
            is_restorable: false,
            ..chain(1, 1)
        };
        assert_eq!(
            decide(&[damaged], older_than(90), day(100)),
            [Decision::Stays(KeepReason::Newest)]
        );
    }

    #[test]
    fn chains_of_other_things_are_counted_by_themselves() {
        let other = ChainFacts {
            lineage: Some(Digest::of(b"bank")),
            ..chain(9, 9)
        };
        let unknown = ChainFacts {
            lineage: None,
            ..chain(1, 1)
        };
        let chains = [chain(1, 1), chain(2, 2), other, unknown];
        let newest = Decision::Stays(KeepReason::Newest);
        assert_eq!(
            decide(&chains, older_than(90), day(100)),
            [
                Decision::Expires,
                newest.clone(),
                newest,
                Decision::Stays(KeepReason::Unknown)
            ]
        );
    }

    #[test]
    fn what_is_needed_locked_or_in_the_way_keeps_a_chain() {
        let used = ChainFacts {
            used: Some("job 7 (RESTORE) needs it".to_owned()),
            ..chain(1, 1)
        };
        let locked = |until| ChainFacts {
            locked_until: Some(day(until)),
            ..chain(2, 2)
        };
        let stuck = ChainFacts {
            obstacle: Some("give all stores".to_owned()),
            ..chain(3, 3)
        };
        let chains = [used, locked(101), locked(100), stuck, chain(50, 50)];
        assert_eq!(
            reasons(&chains, older_than(90)),
            [
                "job 7 (RESTORE) needs it",
                "its objects are locked until 1970-04-12T00:00:00Z",
                "goes",
                "give all stores",
                "it is the newest restorable chain"
            ]
        );
    }

    fn any_chain() -> impl Strategy<Value = ChainFacts> {
        let flags = (any::<bool>(), any::<bool>(), 0u8..8, 0u8..4);
        (0u64..60, 0u64..20, 0u8..3, flags).prop_map(|(start, length, lineage, flags)| {
            let (is_restorable, is_locked, marked, used) = flags;
            ChainFacts {
                lineage: (lineage > 0).then(|| Digest::of(lineage.to_string().as_bytes())),
                is_restorable: is_restorable || lineage == 1,
                is_marked: marked == 0,
                used: (used == 0).then(|| "somebody".to_owned()),
                locked_until: is_locked.then(|| day(start + length + 30)),
                ..chain(start, start + length)
            }
        })
    }

    fn any_chains() -> impl Strategy<Value = Vec<ChainFacts>> {
        proptest::collection::vec(any_chain(), 0..12).prop_map(|mut chains| {
            chains.sort_by(|left, right| left.full.cmp(&right.full));
            chains.dedup_by(|left, right| left.full == right.full);
            chains
        })
    }

    fn any_rule() -> impl Strategy<Value = ExpiryRule> {
        let parts = (
            proptest::option::of(0u64..100),
            proptest::option::of(1u32..6),
        );
        parts.prop_map(|(before, keep_fulls)| ExpiryRule {
            calendar: Calendar::default(),
            before: before.map(day),
            keep_fulls,
        })
    }

    fn restorable<'a>(chains: impl Iterator<Item = &'a ChainFacts>) -> Vec<Digest> {
        let whole = chains.filter(|chain| chain.is_restorable && !chain.is_marked);
        let mut found: Vec<Digest> = whole.filter_map(|chain| chain.lineage).collect();
        found.sort_unstable();
        found.dedup();
        found
    }

    proptest! {
        #[test]
        fn of_everything_something_can_still_be_restored(chains in any_chains(), rule in any_rule()) {
            let decisions = decide(&chains, rule, day(100));
            let left = chains.iter().zip(&decisions).filter(|(_, decision)| !decision.goes());
            prop_assert_eq!(
                restorable(left.map(|(chain, _)| chain)),
                restorable(chains.iter())
            );
        }

        #[test]
        fn what_could_be_restored_since_the_instant_still_can(chains in any_chains(), before in 0u64..100) {
            let decisions = decide(&chains, older_than(before), day(100));
            for (chain, decision) in chains.iter().zip(&decisions) {
                prop_assert!(*decision != Decision::Expires || chain.end < day(before));
            }
        }

        #[test]
        fn what_goes_today_goes_tomorrow(chains in any_chains(), before in 0u64..100, later in 0u64..50) {
            let today = decide(&chains, older_than(before), day(100));
            let tomorrow = decide(&chains, older_than(before + later), day(100 + later));
            for (today, tomorrow) in today.iter().zip(&tomorrow) {
                prop_assert!(!today.goes() || tomorrow.goes());
            }
        }

        /// The same chains expire, regardless of which were marked and which of those are already
        /// gone.
        #[test]
        fn a_removal_that_was_cut_off_is_finished_and_takes_nothing_more(
            chains in any_chains(), rule in any_rule(), cut in 0usize..12, gone in 0usize..12
        ) {
            let decisions = decide(&chains, rule, day(100));
            let mut left = Vec::new();
            let mut expected = Vec::new();
            let mut seen = 0;
            for (chain, decision) in chains.iter().zip(&decisions) {
                let mut chain = chain.clone();
                if decision.goes() {
                    seen += 1;
                    if seen <= gone.min(cut) {
                        continue;
                    }
                    chain.is_marked |= seen <= cut;
                }
                expected.push(decision.goes());
                left.push(chain);
            }
            let again: Vec<bool> = decide(&left, rule, day(100)).iter().map(Decision::goes).collect();
            prop_assert_eq!(again, expected);
        }
    }
}
