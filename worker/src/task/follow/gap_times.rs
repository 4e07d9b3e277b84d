//! Tracks when each gap of a database began.

use holdfast_source::LogRound;
use holdfast_types::{LogGap, Timestamp};
use std::collections::BTreeMap;

/// The last time that is known to restore each object with a gap.
#[derive(Debug)]
pub(super) struct GapTimes {
    known: BTreeMap<String, Timestamp>,
    /// Those of `known` that are new databases.
    new_databases: BTreeMap<String, Timestamp>,
    /// The time until which the newest layer is complete.
    layer: Timestamp,
    /// The time of the previous segment, if it covers every object that is not in `known`.
    others: Option<Timestamp>,
    /// Whether the previous segment had a gap that a layer closes.
    has_changed_schema: bool,
}

impl GapTimes {
    pub(super) fn new(layer: Timestamp) -> Self {
        Self {
            known: BTreeMap::new(),
            new_databases: BTreeMap::new(),
            layer,
            others: None,
            has_changed_schema: false,
        }
    }

    /// Continues from a newer layer, which covers everything.
    pub(super) fn rebase(&mut self, layer: Timestamp) {
        self.layer = layer;
        // After a schema change, the layer may know an object under another name.
        if self.has_changed_schema {
            self.others = None;
        }
    }

    /// Returns the gaps of a round that is about to be stored.
    pub(super) fn gaps(&self, round: &LogRound) -> Vec<LogGap> {
        let dropped: BTreeMap<&String, Timestamp> = round
            .dropped
            .iter()
            .map(|(name, until)| (name, *until))
            .collect();
        // A new database that is gone may only have been renamed.
        let is_gone = |name: &String| round.gaps.iter().all(|(object, _)| object != name);
        let gone = self.new_databases.iter().filter(|(name, _)| is_gone(name));
        let renamed = gone.map(|(_, until)| *until).min();
        let gap = |(object, reason): &(String, String)| {
            let mut gap = LogGap {
                object: object.clone(),
                reason: reason.clone(),
                until: self.layer,
            };
            let last_change = dropped.get(object).copied();
            let new = match renamed {
                Some(until) if gap.is_new_database() => Some(until),
                _ => self
                    .others
                    .map(|other| last_change.map_or(other, |at| at.max(other))),
            };
            if let Some(until) = self.known.get(object).copied().or(new) {
                gap.until = until.max(self.layer);
            }
            gap
        };
        round.gaps.iter().map(gap).collect()
    }

    /// Records that a round is stored with these gaps, in a segment of the time `until`.
    pub(super) fn record(&mut self, round: &LogRound, gaps: &[LogGap], until: Timestamp) {
        let read_time = |gap: &LogGap| (gap.object.clone(), gap.until);
        self.known = gaps.iter().map(read_time).collect();
        let new_databases = gaps.iter().filter(|gap| gap.is_new_database());
        self.new_databases = new_databases.map(read_time).collect();
        self.others = Some(until);
        self.has_changed_schema = round.needs_layer;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores a round that ends at `until`, and returns when each of its gaps began.
    fn store(times: &mut GapTimes, until: u64, objects: &str, last_change: u64) -> Vec<u64> {
        let gap = |name: &str| (name.to_owned(), String::new());
        let round = LogRound {
            gaps: objects.split(' ').map(gap).collect(),
            dropped: vec![("dropped".to_owned(), Timestamp::from_micros(last_change))],
            needs_layer: objects != "keyless",
            ..LogRound::default()
        };
        let gaps = times.gaps(&round);
        times.record(&round, &gaps, Timestamp::from_micros(until));
        gaps.iter().map(|gap| gap.until.as_micros()).collect()
    }

    #[test]
    fn a_gap_begins_after_the_last_segment_or_change_that_covers_its_object() {
        let mut times = GapTimes::new(Timestamp::from_micros(10));
        assert_eq!(store(&mut times, 20, "keyless", 0), [10]);
        assert_eq!(store(&mut times, 30, "altered keyless", 0), [20, 10]);
        let all = "altered dropped keyless";
        assert_eq!(store(&mut times, 40, all, 35), [20, 35, 10]);
        assert_eq!(store(&mut times, 50, all, 0), [20, 35, 10]);
    }

    #[test]
    fn a_new_database_keeps_its_time_when_it_is_renamed() {
        let mut times = GapTimes::new(Timestamp::from_micros(10));
        store(&mut times, 20, "keyless", 0);
        for (until, name) in [(30, "extra"), (40, "extra"), (50, "renamed")] {
            let round = LogRound {
                gaps: vec![(LogGap::name_database(name), LogGap::NEW.to_owned())],
                ..LogRound::default()
            };
            let gaps = times.gaps(&round);
            assert_eq!(gaps[0].until.as_micros(), 20, "{name}");
            times.record(&round, &gaps, Timestamp::from_micros(until));
        }
    }

    #[test]
    fn the_first_round_proves_nothing_about_the_time_since_the_layer() {
        let mut times = GapTimes::new(Timestamp::from_micros(10));
        assert_eq!(store(&mut times, 40, "altered dropped", 35), [10, 10]);
    }

    #[test]
    fn a_new_layer_moves_the_gaps_that_began_before_it() {
        let mut times = GapTimes::new(Timestamp::from_micros(10));
        store(&mut times, 30, "keyless", 0);
        times.rebase(Timestamp::from_micros(25));
        assert_eq!(store(&mut times, 40, "altered keyless", 0), [30, 25]);
        times.rebase(Timestamp::from_micros(28));
        assert_eq!(store(&mut times, 50, "altered other", 0), [30, 28]);
    }
}
