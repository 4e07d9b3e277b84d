//! Chooses the chains that a calendar keeps, as restic chooses snapshots.

use holdfast_client::Zone;
use holdfast_types::{Calendar, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The day, week, month and year of a full.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Periods([String; 4]);

impl Periods {
    pub(crate) fn of(time: Timestamp, zone: &Zone) -> Self {
        Self(["%Y-%m-%d", "%G-W%V", "%Y-%m", "%Y"].map(|pattern| zone.format(time, pattern)))
    }

    /// Returns those for which a calendar keeps a full, given the periods of its whole lineage.
    pub(super) fn list_kept(&self, lineage: &[&Self], calendar: Calendar) -> Vec<&String> {
        let is_kept = |(rule, own): &(usize, &String)| {
            let later = lineage
                .iter()
                .map(|periods| &periods.0[*rule])
                .filter(|period| period > own);
            (later.collect::<BTreeSet<_>>().len() as u64) < u64::from(calendar.periods[*rule])
        };
        let kept = self.0.iter().enumerate().filter(is_kept);
        kept.map(|(_, period)| period).collect()
    }

    pub(super) fn has(&self, period: &String) -> bool {
        self.0.contains(period)
    }
}

/// Returns the chains of one lineage that are kept, each with the rules that keep it. A rule that has
/// periods to spare also keeps the oldest chain.
pub(super) fn choose<'a>(
    chains: impl Iterator<Item = (&'a str, &'a Periods)>,
    calendar: Calendar,
) -> BTreeMap<&'a str, String> {
    let chains: BTreeMap<_, _> = chains.collect();
    let mut kept: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (rule, (name, mut left)) in Calendar::RULES
        .into_iter()
        .zip(calendar.periods)
        .enumerate()
    {
        let mut last = None;
        for (older, (full, periods)) in chains.iter().enumerate().rev() {
            let period = &periods.0[rule];
            let is_newest = last.replace(period) != Some(period);
            if left > 0 && (is_newest || older == 0) {
                left -= 1;
                kept.entry(full).or_default().push(if is_newest {
                    format!("{name} {period}")
                } else {
                    format!("oldest {name}")
                });
            }
        }
    }
    kept.into_iter()
        .map(|(full, rules)| (full, rules.join(", ")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::decide::{ChainFacts, decide};
    use super::super::rule::ExpiryRule;
    use super::*;
    use holdfast_types::{Digest, Millis};

    #[test]
    fn a_full_has_the_periods_that_are_among_the_last_of_its_lineage() {
        let zone = Zone::of_schedule("UTC").expect("a zone");
        let periods = ["2026-11-30", "2026-12-30", "2026-12-31", "2027-01-01"].map(|day| {
            let time = format!("{day}T12:00:00Z").parse().expect("a time");
            Periods::of(time, &zone)
        });
        let calendar = Calendar {
            periods: [2, 0, 2, 0],
            sheds: false,
        };
        let list = |place: usize| periods[place].list_kept(&periods.each_ref(), calendar);
        assert!(list(0).is_empty());
        assert_eq!(list(1), ["2026-12"]);
        assert_eq!(list(2), ["2026-12-31", "2026-12"]);
    }

    /// Backups are taken and expire for ten years. At every step, the chains that are left must be
    /// those that the rules choose among all that were ever taken, apart from spare periods.
    #[test]
    fn ten_years_of_expiries_keep_what_a_single_one_would() {
        let zone = Zone::of_schedule("Pacific/Auckland").expect("a zone");
        let calendar = Calendar {
            periods: [7, 5, 14, 6],
            sheds: false,
        };
        let rule = ExpiryRule {
            calendar,
            ..ExpiryRule::default()
        };
        let mut now = Timestamp::from_millis(1_790_000_000_000);
        let mut stored = Vec::new();
        let mut random = 7_u64;
        // The newest chain of each period that ever had one.
        let mut newest: [BTreeMap<String, String>; 4] = Default::default();
        for _ in 0..2800 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            // Now and then, nothing is backed up for weeks.
            let hours = if random >> 58 == 0 {
                24 * 30
            } else {
                1 + (random >> 33) % 40
            };
            now = now.plus(Millis(hours * 3_600_000));
            let full = now.to_string();
            let periods = Periods::of(now, &zone);
            for (of_rule, period) in newest.iter_mut().zip(&periods.0) {
                of_rule.insert(period.clone(), full.clone());
            }
            stored.push(ChainFacts {
                full,
                periods,
                end: now,
                lineage: Some(Digest::default()),
                is_restorable: true,
                ..ChainFacts::default()
            });
            let mut decisions = decide(&stored, rule, now).into_iter();
            stored.retain(|_| !decisions.next().expect("a decision").goes());

            let last = newest
                .iter()
                .zip(calendar.periods)
                .flat_map(|(all, count)| all.values().rev().take(count as usize));
            let wanted: BTreeSet<_> = last.collect();
            let left: BTreeSet<_> = stored.iter().map(|chain| &chain.full).collect();
            let has_spare = newest[3].len() < 6;
            assert!(
                wanted.is_subset(&left) && left.len() <= wanted.len() + usize::from(has_spare),
                "{now}: {left:?}"
            );
        }
        assert!(newest[3].len() > 10, "{now}");
    }
}
